//! Downtimes of nodes, whether a fault, an operator or the node itself has caused them.

use super::Cluster;
use crate::engine::Down;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It transfers its leadership, and drains.
    Shutdown,
    /// At once. Its host closes its connections.
    Crash,
    /// At once, with its host.
    PowerLoss,
}

/// A period in which a node shuts down or does not run. Times are simulated nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downtime {
    /// The id of the node.
    pub node: u32,
    /// How it began.
    pub exit: Exit,
    /// When it began.
    pub from_ns: u64,
    /// When the process ended; `None` if a shutdown has not finished.
    pub exited_ns: Option<u64>,
    /// When the next process started; `u64::MAX` if none has.
    pub until_ns: u64,
}

impl Cluster {
    pub(super) fn begin_downtime(&self, node: u32, exit: Exit) {
        let from_ns = self.now_ns();
        self.state().health.downtimes.push(Downtime {
            node,
            exit,
            from_ns,
            exited_ns: (exit != Exit::Shutdown).then_some(from_ns),
            until_ns: u64::MAX,
        });
    }

    fn each_open_downtime(&self, node: u32, visit: impl FnMut(&mut Downtime)) {
        let downtimes = &mut self.state().health.downtimes;
        let is_open = |it: &&mut Downtime| it.node == node && it.until_ns == u64::MAX;
        downtimes.iter_mut().filter(is_open).for_each(visit);
    }

    pub(crate) fn has_downtime_since(&self, node: u32, since_ns: u64) -> bool {
        let downtimes = &self.state().health.downtimes;
        downtimes.iter().any(|it| it.node == node && it.until_ns > since_ns)
    }

    pub(super) fn record_end_of_shutdown(&self, node: u32) {
        let now_ns = self.now_ns();
        self.each_open_downtime(node, |it| it.exited_ns = it.exited_ns.or(Some(now_ns)));
    }

    /// Ignores a crash of a process that has ended already.
    pub(super) fn record_kill(&self, node: u32, how: Down) {
        let mut has_exited = false;
        self.each_open_downtime(node, |it| has_exited |= it.exited_ns.is_some());
        match how {
            Down::Crash if has_exited => {}
            Down::Crash => self.begin_downtime(node, Exit::Crash),
            Down::PowerLoss => self.begin_downtime(node, Exit::PowerLoss),
        }
    }

    pub(super) fn record_start(&self, node: u32) {
        let now_ns = self.now_ns();
        self.each_open_downtime(node, |it| it.until_ns = now_ns);
    }
}
