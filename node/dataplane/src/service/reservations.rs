//! What requests hold: places, permits, bytes. While none is under way, all of it must be free.

use super::Service;

impl Service {
    /// Each kind of reservation, and how much of it is taken now.
    pub fn reservations(&self) -> Vec<(&'static str, u64)> {
        let mut all = vec![
            ("waiting readers", self.waiters.count() as u64),
            ("slots of waiting readers", self.waiters.slots.held() as u64),
            ("streams with waiting readers", self.waiters.topics() as u64),
            ("bytes of shared events", self.waiters.shared_bytes() as u64),
            ("out-of-order producer appends", self.writer.early_appends()),
            ("quota reservations", self.quotas.reserved()),
            ("read index requests", self.leaders.read_index_requests()),
            ("queries of remote replicas", self.views.calls_in_flight()),
            ("live readers of accounts", self.access.accounts.readers()),
            ("readers with large pieces", self.reader.large_pieces.readers()),
            ("open object names", self.names.open_count()),
        ];
        all.extend(self.reader.reservations());
        all.extend(self.groups.reservations());
        all.extend(self.groups.journal().reservations());
        all.extend(self.peers.reservations());
        if let Some(cold) = &self.cold {
            all.extend(cold.reservations());
        }
        all
    }
}
