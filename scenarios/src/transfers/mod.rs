//! The copier: an operator who copies, mirrors, exports, imports and undeletes streams with the code of the commands.
//!
//! | property | meaning |
//! |---|---|
//! | `transfer-fidelity` | after a successful command, a copy equals its source, except for reported omissions |
//! | `transfer-isolation` | the source, its TTLs, unselected streams, and what only a copy has are unchanged |
//! | `transfer-job-continuity` | after an undeletion, no acknowledged job is repeated, and no other is skipped |
//! | `transfer-completion` | a command fails only during faults; afterwards it succeeds, and the remaining jobs run |

mod client;
mod commands;
mod outdated;
mod round;
mod streams;
mod worker;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{TryFutureExt, future::try_join};
use jepsen::transport::Transport;
use net::rt;
use node::access::{NewToken, Right};
use node::stream::LOG_FORMAT;
use sim::actor::{Actor, Violation};
use sim::cluster::{Exemption, access};

use self::client::Client;
use self::round::{Kind, Round};
use crate::execution::Feature;
use crate::liveness::Needs;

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
const KEPT_UNIQUE_DATA: &str = "outdated copy kept for its data";
const RESUMED: &str = "jobs resumed after an undeletion";

/// The token of a faithful copy, with every permission.
const COPIER: &str = "of the copier";

pub(crate) static FEATURE: Feature = Feature {
    finishes_within: FINISHES_WITHIN,
    tokens,
    connections: 40,
    forks: true,
    rare_events: &[INTERRUPTED, COMPARED, UNDONE, RESUMED, KEPT_UNIQUE_DATA],
    ..Feature::new("copier", |context| {
        Box::new(Copier {
            client: Rc::new(Client::new(context, "copier")),
            subscribed: Vec::new(),
        })
    })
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

struct Copier {
    client: Rc<Client>,
    /// The rounds that may have created a subscription.
    subscribed: Vec<u64>,
}

#[async_trait(?Send)]
impl Actor for Copier {
    /// Runs rounds until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let client = &self.client;
        let is_excused = Cell::new(false);
        let overdue = async || {
            // Some streams cannot be copied before the upgrade is complete. The other checks apply until then, too.
            is_excused.set(client.context.excuses(Needs::SERVICE.with_log_format(LOG_FORMAT)));
            let because = format!("the last round does not end: {:?}", client.notices.borrow());
            Violation::new(COMPLETION, because)
        };
        // These rounds mostly wait for a timeout, so they run beside the others.
        let (second, mut none) = (
            Rc::new(Client::new(client.context.clone(), "second copier")),
            Vec::new(),
        );
        let outdating = run_rounds(&second, &[Kind::Outdated], &mut none);
        let rounds = try_join(run_rounds(client, &KINDS, &mut self.subscribed), outdating).map_ok(drop);
        let completing = client
            .context
            .complete(Needs::SERVICE, FINISHES_WITHIN, rounds, overdue);
        let result = completing.await;
        if is_excused.get() { Ok(()) } else { result }
    }

    /// Unclaimed wakes would keep the cluster busy. Only now, because a rollback may bring a subscription back.
    async fn finish(&mut self) -> Result<(), Violation> {
        for url in self.subscribed.drain(..).map(worker::subscription) {
            self.client.send(&format!("DELETE {url}"), &[], "").await;
        }
        Ok(())
    }
}

async fn run_rounds(client: &Rc<Client>, kinds: &[Kind], subscribed: &mut Vec<u64>) -> Result<(), Violation> {
    let (context, cluster, first) = (&client.context, &client.cluster, client.draw(0..5) as usize);
    for (number, &kind) in (0..).zip(kinds.iter().cycle().skip(first)) {
        // Long runs have longer pauses, which bounds their cost.
        client.pause(0..100 + 60 * number * number).await;
        if client.context.state.is_stopped() {
            break;
        }
        let began_ms = client.transport.wall_clock_ms();
        let has_jumped = || client.transport.wall_clock_ms() > began_ms + JUMP_MAX_MS;
        let watch = async {
            while !has_jumped() {
                client.pause(100..200).await;
            }
            Ok(())
        };
        subscribed.extend((kind == Kind::Undelete && cluster.log_format() == LOG_FORMAT).then_some(number));
        let round = Round::new(client.clone(), number, kind);
        let result = context
            .within_era(context.era(), rt::race(watch, round.run(number)))
            .await;
        if let Some(result) = result.filter(|_| !cluster.exempt_if(has_jumped(), Exemption::RequestNeedsClocks)) {
            result.into_inner().map_err(|found| Violation {
                because: format!("{kind:?}: {}; {:?}", found.because, client.notices.borrow()),
                ..found
            })?;
        }
    }
    Ok(())
}
