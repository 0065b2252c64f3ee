//! Links between hosts, as the cluster injects faults into them: by [`Net`], or by the adapter of another engine.

use std::time::Duration;

use super::fault::Fault;
use crate::engine::HostId;
use crate::environment::delegate;
use crate::net::{Link, Net};

/// Links between hosts, and their faults. See the methods of [`Net`].
pub trait Links: Send + Sync {
    /// Cuts the link from one host to the other.
    fn cut_one_way(&self, from: HostId, to: HostId);

    /// Holds back packets from one host to the other; connections don't time out.
    fn clog(&self, from: HostId, to: HostId);

    /// The quality of the link from one host to the other.
    fn link(&self, from: HostId, to: HostId) -> Link;

    /// Sets the quality of the link from one host to the other.
    fn set_link_one_way(&self, from: HostId, to: HostId, link: Link);

    /// Delays connections to a host between the handshake and the program.
    fn accept_late(&self, host: HostId, by: Duration);

    /// Delays the name lookups of a host. An engine without this [lacks](Links::lacks) the faults that need it.
    fn delay_lookups(&self, host: HostId, _by: Duration) {
        unreachable!("{host:?}: left out, see `lacks`");
    }

    /// Limits the bandwidth of all connections of a host together. An engine without this [lacks](Links::lacks) the faults that need it.
    fn limit_bandwidth(&self, host: HostId, _per_second: u64) {
        unreachable!("{host:?}: left out, see `lacks`");
    }

    /// Resets the open connections of a host.
    fn reset_all_of(&self, host: HostId);

    /// Reopens every link, and resets its quality.
    fn heal_all(&self);

    /// How many messages and bytes all hosts have written, if that is counted.
    fn traffic(&self) -> Option<(u64, u64)> {
        None
    }

    /// Why the engine doesn't support a fault; `None` if it does. Such faults are skipped and counted.
    fn lacks(&self, fault: &Fault) -> Option<&'static str> {
        let _ = fault;
        None
    }

    /// Cuts the link between two hosts, in both directions.
    fn cut(&self, a: HostId, b: HostId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Sets the quality of the links between two hosts, in both directions.
    fn set_link(&self, a: HostId, b: HostId, link: Link) {
        self.set_link_one_way(a, b, link);
        self.set_link_one_way(b, a, link);
    }
}

delegate! { Links for Net {
    fn cut_one_way(&self, from: HostId, to: HostId);
    fn clog(&self, from: HostId, to: HostId);
    fn link(&self, from: HostId, to: HostId) -> Link;
    fn set_link_one_way(&self, from: HostId, to: HostId, link: Link);
    fn accept_late(&self, host: HostId, by: Duration);
    fn delay_lookups(&self, host: HostId, by: Duration);
    fn limit_bandwidth(&self, host: HostId, per_second: u64);
    fn reset_all_of(&self, host: HostId);
    fn heal_all(&self);
    fn traffic(&self) -> Option<(u64, u64)>;
} }
