//! The copier: an operator who copies, mirrors, exports, imports and undeletes streams with the code of the commands.
//!
//! | property | meaning |
//! |---|---|
//! | `transfer-fidelity` | after a successful command, a copy equals its source, except for reported omissions |
//! | `transfer-isolation` | the source, its TTLs, unselected or occupied streams, and what only a copy has are unchanged |
//! | `transfer-job-continuity` | after an undeletion or a move, no acknowledged job is repeated, and none is skipped |
//! | `transfer-completion` | a command fails only during faults; afterwards it succeeds, and the remaining jobs run |

mod archives;
mod client;
mod commands;
mod connection;
mod occupied;
mod outdated;
mod round;
mod streams;
mod worker;

use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{TryFutureExt, future::try_join};
use node::access::{NewToken, Right};
use sim::actor::{Actor, Violation};
use sim::cluster::access;

use self::client::Client;
use self::round::Kind::{self, Archive, Copy, Mirror, Occupied, Undelete};
use self::round::Round;
use crate::execution::Feature;
use crate::liveness::Needs;

const FIDELITY: &str = "transfer-fidelity";
const ISOLATION: &str = "transfer-isolation";
const COMPLETION: &str = "transfer-completion";

/// How long the last round may take after the faults have ended. A failed job backs off for up to a minute.
const FINISHES_WITHIN: Duration = Duration::from_secs(150);
const KINDS: [Kind; 6] = [Undelete, Copy, Mirror, Undelete, Archive, Occupied];

const INTERRUPTED: &str = "copy interrupted";
const COMPARED: &str = "faithful copy compared";
const UNDONE: &str = "deletion undone from the backup";
const KEPT_UNIQUE_DATA: &str = "outdated copy kept for its data";
const RESUMED: &str = "jobs resumed after an undeletion";
const MOVED: &str = "subscription moved to another cluster";
const DAMAGED: &str = "damaged archive read";
const OCCUPIED: &str = "name in use left alone";

/// The token of a faithful copy, with every permission.
const COPIER: &str = "of the copier";

pub(crate) static FEATURE: Feature = Feature {
    finishes_within: FINISHES_WITHIN,
    tokens,
    connections: 40,
    forks: true,
    rare_events: &[
        INTERRUPTED,
        COMPARED,
        UNDONE,
        RESUMED,
        KEPT_UNIQUE_DATA,
        MOVED,
        DAMAGED,
        OCCUPIED,
    ],
    ..Feature::new("copier", |context| {
        Box::new(Copier {
            client: Rc::new(Client::new(context, "copier")),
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
}

#[async_trait(?Send)]
impl Actor for Copier {
    /// Runs rounds until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let client = &self.client;
        let overdue = async || {
            let because = format!("the last round does not end: {:?}", client.notices.borrow());
            Violation::new(COMPLETION, because)
        };
        // These rounds mostly wait for a timeout, so they run beside the others.
        let second = Rc::new(Client::new(client.context.clone(), "second copier"));
        let rounds = try_join(run_rounds(client, &KINDS), run_rounds(&second, &[Kind::Outdated])).map_ok(drop);
        let context = &client.context;
        context.complete(Needs::SERVICE, FINISHES_WITHIN, rounds, overdue).await
    }

    /// Unclaimed wakes would keep the cluster busy. Only now, because a rollback may bring a subscription back.
    async fn finish(&mut self) -> Result<(), Violation> {
        for url in self.client.subscriptions.take() {
            self.client.send(&format!("DELETE {url}"), &[], "").await;
        }
        Ok(())
    }
}

async fn run_rounds(client: &Rc<Client>, kinds: &[Kind]) -> Result<(), Violation> {
    let (context, first) = (&client.context, client.draw(0..6) as usize);
    for (number, &kind) in (0..).zip(kinds.iter().cycle().skip(first)) {
        // Long runs have longer pauses, which bounds their cost.
        client.pause(0..100 + 60 * number * number).await;
        if client.context.state.is_stopped() {
            break;
        }
        let round = Round::new(client.clone(), number, kind);
        if let Some(result) = context.within_era(context.era(), round.run()).await {
            result.map_err(|found| Violation {
                because: format!("{}: {}; {:?}", round.title, found.because, client.notices.borrow()),
                ..found
            })?;
        }
    }
    Ok(())
}
