//! The copier: an operator who copies, mirrors, exports, imports and undeletes streams with the code of the commands.
//!
//! | property | meaning |
//! |---|---|
//! | `transfer-fidelity` | after a successful command, a copy equals its source, except for reported omissions |
//! | `transfer-isolation` | the source, its TTLs, unselected streams and later writes to a copy are unchanged |
//! | `transfer-job-continuity` | after an undeletion, no acknowledged job is repeated, and no other is skipped |
//! | `transfer-completion` | a command fails only during faults; afterwards it succeeds, and the remaining jobs run |

mod client;
mod commands;
mod round;
mod streams;
mod worker;

use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use jepsen::transport::Transport;
use net::rt;
use node::access::{NewToken, Right};
use node::stream::LOG_FORMAT;
use sim::actor::{Actor, Violation};
use sim::cluster::{Exemption, access};

use self::client::Client;
use self::round::{Kind, Round};
use crate::actor::Feature;
use crate::execution::DEADLINE;

const FIDELITY: &str = "transfer-fidelity";
const ISOLATION: &str = "transfer-isolation";
const COMPLETION: &str = "transfer-completion";

/// How long the last round may take after the faults have ended. A failed job backs off for up to a minute.
const FINISHES_WITHIN: Duration = Duration::from_secs(150);
/// A larger jump of the clocks may end the streams of a round, which last a year.
const JUMP_MAX_MS: u64 = 300 * 86_400_000;
const KINDS: [Kind; 5] = [Kind::Undelete, Kind::Copy, Kind::Mirror, Kind::Undelete, Kind::Archive];

const INTERRUPTED: &str = "copy interrupted";
const COMPARED: &str = "faithful copy compared";
const UNDONE: &str = "deletion undone from the backup";
const RESUMED: &str = "jobs resumed after an undeletion";

/// The token of a faithful copy, with every permission.
const COPIER: &str = "of the copier";

pub(crate) static FEATURE: Feature = Feature {
    finishes_within: FINISHES_WITHIN.saturating_add(DEADLINE),
    tokens,
    connections: 25,
    forks: true,
    rare_events: &[INTERRUPTED, COMPARED, UNDONE, RESUMED],
    ..Feature::new("copier", |context| Box::new(Copier(Rc::new(Client::new(context)))))
};

/// Only runs with a copier have its token, so that in the others the operator is the last admin, whose revocation must
/// be rejected.
fn tokens() -> String {
    let token = NewToken {
        name: "copier",
        token: COPIER,
        rights: &[&access::USER_RIGHTS[..], &[Right::Metrics, Right::Operate]].concat(),
        on: &[],
        expires_ms: None,
    };
    token.to_toml()
}

struct Copier(Rc<Client>);

#[async_trait(?Send)]
impl Actor for Copier {
    /// Runs rounds until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let client = &self.0;
        let give_up = async {
            while !client.context.state.is_stopped() {
                client.pause(200..400).await;
            }
            client.cluster.sleep(FINISHES_WITHIN).await;
            let because = format!("the last round does not end: {:?}", client.notices.borrow());
            Err(Violation::new(COMPLETION, because))
        };
        rt::race(Box::pin(run_rounds(client)), give_up).await.into_inner()
    }
}

async fn run_rounds(client: &Rc<Client>) -> Result<(), Violation> {
    let (cluster, first, mut subscribed) = (&client.cluster, client.draw(0..5) as usize, Vec::new());
    for (number, &kind) in (0..).zip(KINDS.iter().cycle().skip(first)) {
        // Long runs have longer pauses, which bounds their cost.
        client.pause(0..100 + 60 * number * number).await;
        if client.context.state.is_stopped() {
            break;
        }
        let (era, began_ms) = (cluster.rollbacks().len(), client.transport.wall_clock_ms());
        let is_void = || {
            let has_jumped = client.transport.wall_clock_ms() > began_ms + JUMP_MAX_MS;
            cluster.is_restoring() || cluster.rollbacks().len() != era || has_jumped
        };
        let watch = async {
            while !is_void() {
                client.pause(100..200).await;
            }
            Ok(())
        };
        subscribed.extend((kind == Kind::Undelete && cluster.log_format() == LOG_FORMAT).then_some(number));
        let round = Round::new(client.clone(), number, kind);
        let result = rt::race(watch, round.run(number)).await.into_inner();
        if !cluster.exempt_if(is_void(), Exemption::TransferAcrossRollback) {
            result.map_err(|found| Violation {
                because: format!("{kind:?}: {}; {:?}", found.because, client.notices.borrow()),
                ..found
            })?;
        }
    }
    // Unclaimed wakes would keep the cluster busy. Only now, because a rollback may bring a subscription back.
    for url in subscribed.into_iter().map(worker::subscription) {
        client.send(&format!("DELETE {url}"), &[], "").await;
    }
    Ok(())
}
