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

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jepsen::{transport::Transport, workload::RunState};
use net::rt;
use node::stream::LOG_FORMAT;
use sim::cluster::{Cluster, Exemption};

use self::client::Client;
use self::round::{Kind, Round};
use crate::ledger::Failure;
use crate::transport::SimTransport;

const FIDELITY: &str = "transfer-fidelity";
const ISOLATION: &str = "transfer-isolation";
const COMPLETION: &str = "transfer-completion";

/// How long the last round may take after the faults have ended. A failed job backs off for up to a minute.
pub(crate) const FINISHES_WITHIN: Duration = Duration::from_secs(150);
/// A larger jump of the clocks may end the streams of a round, which last a year.
const JUMP_MAX_MS: u64 = 300 * 86_400_000;
const KINDS: [Kind; 5] = [Kind::Undelete, Kind::Copy, Kind::Mirror, Kind::Undelete, Kind::Archive];

/// How often the checks were reached. They are [rare events](crate::rare_events).
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) interrupted: u64,
    pub(crate) faithful: u64,
    pub(crate) undone: u64,
    pub(crate) resumed: u64,
}

/// Runs rounds until the run is stopped.
pub(crate) async fn run(cluster: Cluster, transport: Arc<SimTransport>, state: RunState) -> Result<Counts, Failure> {
    let client = Rc::new(Client {
        rng: RefCell::new(cluster.random_stream("copier")),
        cluster,
        transport,
        counts: RefCell::default(),
        appends: Cell::default(),
        in_doubt: RefCell::default(),
        notices: RefCell::default(),
    });
    let give_up = async {
        while !state.is_stopped() {
            client.pause(200..400).await;
        }
        client.cluster.sleep(FINISHES_WITHIN).await;
        Err((
            COMPLETION,
            format!("the last round does not end: {:?}", client.notices.borrow()),
        ))
    };
    rt::race(Box::pin(run_rounds(&client, &state)), give_up)
        .await
        .into_inner()
}

async fn run_rounds(client: &Rc<Client>, state: &RunState) -> Result<Counts, Failure> {
    let (cluster, first, mut subscribed) = (&client.cluster, client.draw(0..5) as usize, Vec::new());
    for (number, &kind) in (0..).zip(KINDS.iter().cycle().skip(first)) {
        // Long runs have longer pauses, which bounds their cost.
        client.pause(0..100 + 60 * number * number).await;
        if state.is_stopped() {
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
            result.map_err(|(property, because)| {
                (property, format!("{kind:?}: {because}; {:?}", client.notices.borrow()))
            })?;
        }
    }
    // Unclaimed wakes would keep the cluster busy. Only now, because a rollback may bring a subscription back.
    for url in subscribed.into_iter().map(worker::subscription) {
        client.send(&format!("DELETE {url}"), &[], "").await;
    }
    Ok(client.counts.take())
}
