//! Nemesis: injects faults and heals them, in an order that the seed chooses. Up to two at once, so that they meet.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use jepsen::history::node_name;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use tokio::sync::RwLock;
use tokio::time::sleep;

use super::cluster::Cluster;
use super::fault::Fault;
use super::layout::{ZONES, zone_name};
use super::placement::{PLACEMENT_CONVERGENCE, Placement};
use super::probe;

/// A node with an older copy of its data directory must refuse to serve.
pub(super) const OLD_DISK_IS_REFUSED: &str = "stale-disk-rejection";

/// While one zone is lost and nothing else has failed, the other zones must serve every group.
pub(super) const ZONE_LOSS_TOLERANCE: &str = "zone-loss-tolerance";

/// How long they may take for that: several elections on a busy machine.
const FAILS_OVER_WITHIN: Duration = Duration::from_secs(20);

/// How long a node may take to refuse an older copy.
const REFUSES_WITHIN: Duration = Duration::from_secs(30);

/// A run that ends sooner injects no older copy any more.
const OLD_DISK_TAKES: Duration = Duration::from_secs(20);

/// See the [module](self).
pub(super) struct Nemesis<'a> {
    cluster: &'a Cluster,
    placement: &'a Placement<'a>,
    faults: Vec<Fault>,
    /// The next ones. Each is injected once before any is injected again.
    deck: RefCell<Vec<Fault>>,
    /// Those present now: none is injected twice at once.
    present: RefCell<Vec<Fault>>,
    /// An older copy is recognised by the other nodes, and a lost zone is replaced by them, so these must be healthy.
    others_healthy: RwLock<()>,
    until_ns: u64,
}

impl<'a> Nemesis<'a> {
    /// Injects these faults until this time of the run. Moves are left to `placement`: they continue during all other faults.
    pub(super) fn new(
        cluster: &'a Cluster,
        placement: &'a Placement<'a>,
        mut faults: Vec<Fault>,
        until_ns: u64,
    ) -> Self {
        faults.retain(|fault| *fault != Fault::Move);
        Self {
            cluster,
            placement,
            faults,
            deck: RefCell::default(),
            present: RefCell::default(),
            others_healthy: RwLock::default(),
            until_ns,
        }
    }

    /// Injects one fault after the other. All are healed when it returns.
    ///
    /// # Errors
    /// If a fault can't be injected or healed.
    pub(super) async fn run(&self, mut rng: ChaCha8Rng) -> io::Result<()> {
        loop {
            let pause = Duration::from_millis(rng.random_range(300..3000));
            let left = Duration::from_nanos(self.until_ns.saturating_sub(self.cluster.now_ns()));
            sleep(pause.min(left)).await;
            if pause >= left {
                return Ok(());
            }
            let Some(fault) = self.draw(&mut rng) else { continue };
            self.present.borrow_mut().push(fault);
            if fault == Fault::OldDisk {
                let _alone = self.others_healthy.write().await;
                if self.until_ns.saturating_sub(self.cluster.now_ns()) > OLD_DISK_TAKES.as_nanos() as u64 {
                    self.old_disk(&mut rng).await?;
                }
            } else if fault == Fault::Zone {
                let _alone = self.others_healthy.write().await;
                self.lose_zone(&mut rng).await?;
            } else {
                let _shared = self.others_healthy.read().await;
                self.inject(fault, &mut rng).await?;
            }
            self.present.borrow_mut().retain(|present| *present != fault);
        }
    }

    fn draw(&self, rng: &mut ChaCha8Rng) -> Option<Fault> {
        let (mut deck, present) = (self.deck.borrow_mut(), self.present.borrow());
        if deck.is_empty() {
            deck.clone_from(&self.faults);
            deck.shuffle(rng);
        }
        let next = deck.iter().position(|fault| !present.contains(fault))?;
        Some(deck.remove(next))
    }

    /// Injects a fault, waits, and heals it.
    async fn inject(&self, fault: Fault, rng: &mut ChaCha8Rng) -> io::Result<()> {
        let cluster = self.cluster;
        let lasts = Duration::from_millis(rng.random_range(1000..8000));
        let chosen = self.some_nodes(rng);
        let one = &chosen[..1];
        match fault {
            Fault::Kill => {
                let mark = cluster.fault_begins(format!("kill {}", names(&chosen)), &chosen);
                for node in &chosen {
                    cluster.kill(&mut *cluster.nodes[*node].lock().await).await;
                }
                sleep(lasts).await;
                for node in &chosen {
                    cluster.start(&mut *cluster.nodes[*node].lock().await)?;
                }
                cluster.fault_ends(mark);
            }
            Fault::Pause => {
                let mark = cluster.fault_begins(format!("pause {}", names(&chosen)), &chosen);
                for node in &chosen {
                    cluster.nodes[*node].lock().await.server.signal(Signal::STOP);
                }
                sleep(lasts).await;
                for node in &chosen {
                    cluster.nodes[*node].lock().await.server.signal(Signal::CONT);
                }
                cluster.fault_ends(mark);
            }
            Fault::Partition => self.partition(&chosen, lasts, rng).await?,
            Fault::Clock => {
                let off_ms = *[-600_000, -3_000, 700, 3_000, 60_000, 3_600_000]
                    .choose(rng)
                    .unwrap_or(&3_000);
                let what = format!("shift the clock of {} by {:+.1} s", names(one), off_ms as f64 / 1e3);
                let mark = cluster.fault_begins(what, one);
                self.set_clock(one[0], off_ms).await?;
                sleep(lasts).await;
                self.set_clock(one[0], 0).await?;
                cluster.fault_ends(mark);
            }
            Fault::DiskFull => {
                // The second is less than the reserve, so that the node refuses appends before the disk is full.
                let leave_bytes = *[0, 100 << 20].choose(rng).unwrap_or(&0);
                let what = format!(
                    "fill the disk of {}, leaving {} MiB free",
                    names(one),
                    leave_bytes >> 20
                );
                let mark = cluster.fault_begins(what, one);
                cluster.nodes[one[0]].lock().await.disk.fill(leave_bytes)?;
                sleep(lasts).await;
                cluster.nodes[one[0]].lock().await.disk.free()?;
                cluster.fault_ends(mark);
            }
            Fault::DiskSlow => {
                let mark = cluster.fault_begins(format!("slow down the disk of {}", names(one)), one);
                let writer = cluster.nodes[one[0]].lock().await.disk.slow();
                sleep(lasts).await;
                writer.stop().await?;
                cluster.fault_ends(mark);
            }
            Fault::OldDisk | Fault::Zone | Fault::Move => {}
        }
        Ok(())
    }

    /// One node, a minority, a majority, or all of them.
    fn some_nodes(&self, rng: &mut ChaCha8Rng) -> Vec<usize> {
        let count = self.cluster.nodes.len();
        let mut nodes: Vec<usize> = (0..count).collect();
        nodes.shuffle(rng);
        let minority = (count - 1) / 2;
        let chosen = [1, 1, minority, minority, minority + 1, count].choose(rng).copied();
        nodes.truncate(chosen.unwrap_or(1).max(1));
        nodes
    }

    async fn partition(&self, chosen: &[usize], lasts: Duration, rng: &mut ChaCha8Rng) -> io::Result<()> {
        let cluster = self.cluster;
        let others: Vec<usize> = (0..cluster.nodes.len()).filter(|node| !chosen.contains(node)).collect();
        let bad_link = cluster.network.bad_link().filter(|_| rng.random_bool(0.25));
        let one_way = rng.random_bool(0.3);
        let mark = if let Some(what) = bad_link {
            let mark = cluster.fault_begins(
                format!("degrade the link of {}: {what}", names(&chosen[..1])),
                &chosen[..1],
            );
            cluster.network.spoil(chosen[0]).await?;
            mark
        } else {
            // All nodes on one side would be no partition: then each is cut from all others.
            let is_total = others.is_empty();
            let to = if is_total { chosen } else { &others };
            let what = match (is_total, one_way) {
                (true, _) => "partition all nodes from each other".into(),
                (_, true) => format!("drop packets from {} to {}", names(chosen), names(to)),
                (_, false) => format!("partition {} from {}", names(chosen), names(to)),
            };
            let mark = cluster.fault_begins(what, chosen);
            for (from, to) in chosen.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
                if from != to {
                    cluster.network.cut(from, to).await?;
                }
                if from != to && !one_way {
                    cluster.network.cut(to, from).await?;
                }
            }
            mark
        };
        sleep(lasts).await;
        cluster.network.heal().await?;
        cluster.fault_ends(mark);
        Ok(())
    }

    async fn set_clock(&self, node: usize, off_ms: i64) -> io::Result<()> {
        let node = self.cluster.nodes[node].lock().await;
        self.cluster
            .record
            .borrow_mut()
            .clock_set(&node.name, off_ms, self.cluster.now_ns());
        node.clock.set(off_ms)
    }

    /// Copies the data directory of a node, lets the node acknowledge more, and starts it with the copy. It must end with a reason.
    async fn old_disk(&self, rng: &mut ChaCha8Rng) -> io::Result<()> {
        let cluster = self.cluster;
        let chosen = &[rng.random_range(0..cluster.nodes.len())];
        let node = &cluster.nodes[chosen[0]];
        {
            let mut node = node.lock().await;
            cluster.kill(&mut node).await;
            node.disk.copy().await?;
            cluster.start(&mut node)?;
        }
        if cluster.becomes_ready().await.is_err() {
            // The end of the run reports it, if it stays so.
            return Ok(());
        }
        sleep(Duration::from_millis(rng.random_range(1000..5000))).await;

        let mark = cluster.fault_begins(
            format!("restart {} with a stale copy of its data directory", names(chosen)),
            chosen,
        );
        let mut node = node.lock().await;
        cluster.kill(&mut node).await;
        node.disk.set_back().await?;
        cluster.start(&mut node)?;
        let status = node.exits_within(REFUSES_WITHIN).await;
        let last_line = node.last_log_line();
        match status {
            Some(status) if !status.success() => {
                println!("           {} rejected the copy: {last_line:.110}…", node.name)
            }
            _ => {
                let because = format!(
                    "{} did not reject a stale copy of its data directory: {last_line}",
                    node.name
                );
                cluster.record.borrow_mut().violated(OLD_DISK_IS_REFUSED, because);
            }
        }
        cluster.kill(&mut node).await;
        node.disk.restore()?;
        cluster.start(&mut node)?;
        cluster.fault_ends(mark);
        Ok(())
    }

    /// Kills or isolates all nodes of a zone. The other nodes must continue to serve every group.
    async fn lose_zone(&self, rng: &mut ChaCha8Rng) -> io::Result<()> {
        let cluster = self.cluster;
        let zone = rng.random_range(0..ZONES);
        let is_partition = rng.random_bool(0.5) && cluster.network.has_faults();
        let lasts = Duration::from_millis(rng.random_range(1000..8000));
        // A node that could not start on a full disk is still stopped.
        cluster.start_all().await?;
        if cluster.becomes_ready().await.is_err() {
            // The end of the run reports it, if it stays so.
            return Ok(());
        }
        if let Err(error) = self.placement.spreads().await {
            let mut record = cluster.record.borrow_mut();
            record.violated(PLACEMENT_CONVERGENCE, error.to_string());
            return Ok(());
        }
        let (lost, others): (Vec<usize>, Vec<usize>) =
            (0..cluster.nodes.len()).partition(|node| cluster.layout.zone(*node) == Some(zone));
        let how = if is_partition { "isolate" } else { "kill" };
        let zone = zone_name(zone);
        let mark = cluster.fault_begins(format!("{how} zone {zone}: {}", names(&lost)), &lost);
        for &node in &lost {
            if is_partition {
                for &other in &others {
                    cluster.network.cut(node, other).await?;
                    cluster.network.cut(other, node).await?;
                }
            } else {
                cluster.kill(&mut *cluster.nodes[node].lock().await).await;
            }
        }
        match probe::serves(&*cluster.transport, &others, FAILS_OVER_WITHIN).await {
            Ok(took) => println!("           the other zones served after {:.1} s", took.as_secs_f64()),
            Err(error) => {
                let because = format!("the cluster is unavailable without zone {zone}: {error}");
                cluster.record.borrow_mut().violated(ZONE_LOSS_TOLERANCE, because);
            }
        }
        sleep(lasts).await;
        cluster.network.heal().await?;
        cluster.start_all().await?;
        cluster.fault_ends(mark);
        Ok(())
    }
}

fn names(nodes: &[usize]) -> String {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes.into_iter().map(node_name).collect::<Vec<_>>().join(", ")
}
