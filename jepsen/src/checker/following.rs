//! Guarantees for followers: the six that etcd gives for a watch, in terms of streams.
//!
//! A follower is a reader that stays at the tail, by long-polls or events, and continues behind the last offset it received, on any node.
//! What it receives is recorded as reads, so other properties cover all six. The tests of this module check the table, with a valid and an
//! invalid follower for each row.
//!
//! | guarantee | meaning | covered by |
//! |---|---|---|
//! | ordered | records come in the order of the stream, which is the same for all readers | [`offset_monotonicity`](super::offset_monotonicity), [`log_order`](super::log_order) |
//! | unique | no record comes twice | [`append_durability`](super::append_durability), [`offset_monotonicity`](super::offset_monotonicity) |
//! | atomic | an append comes as a whole or not at all | [`read_integrity`](super::read_integrity); for several records at once [`fork_isolation`](super::fork_isolation) |
//! | reliable | no record is left out, and each comes in time | [`offset_monotonicity`](super::offset_monotonicity), [`live_read_delivery`](super::live_read_delivery) |
//! | resumable | reading from an offset continues behind it, on every node, after every failure | [`offset_monotonicity`](super::offset_monotonicity), [`linear`](crate::linear) |
//! | end | the end of a stream is reported, and no record comes after it | [`live_read_delivery`](super::live_read_delivery), [`close_finality`](super::close_finality) |
//!
//! With `consistency=local` a follower receives a prefix of the stream, which never shrinks while the node runs:
//! [`consistent_prefix_reads`](super::consistent_prefix_reads).

#[cfg(test)]
mod tests {
    use crate::checker::PROPERTIES;
    use crate::checker::history_builder::{
        HistoryBuilder, append, closing, new_log, read_behind, returned_behind, returned_with,
    };
    use crate::history::{Append, Ending, Live, Refusal};
    use crate::verdict::{Verdict, check};

    impl HistoryBuilder {
        /// Asserts that at least these properties are violated, or that none is if the list is empty.
        #[track_caller]
        fn is_found_by(&mut self, properties: &[&str]) -> &mut Self {
            let results = PROPERTIES.iter().zip(check(&PROPERTIES, &self.history()));
            let broken = results.filter(|(_, result)| matches!(result.verdict, Verdict::Violated { .. }));
            let mut broken: Vec<String> = broken.map(|(property, _)| property.to_string()).collect();
            broken.retain(|name| name != "minimum-activity");
            let has_all = properties.iter().all(|name| broken.iter().any(|found| found == name));
            assert!(has_all && broken.is_empty() == properties.is_empty(), "{broken:?}");
            self
        }
    }

    /// A stream with three records, which were read, and which a follower receives as these.
    fn three_as(numbers: &[u32]) -> HistoryBuilder {
        let mut run = new_log();
        run.stored_up_to(3).reads(&[1, 2, 3]).follows(50, &[], numbers);
        run
    }

    /// The follower with the session 50 has received the first record, and the second is stored.
    fn behind() -> HistoryBuilder {
        let mut run = new_log();
        run.stored(1).follows(50, &[], &[1]).stored(2);
        run
    }

    /// In the recovery phase, a follower waits behind the first record during an append, and then receives these.
    fn waits_for(append: Append, numbers: &[u32], closed: bool) -> HistoryBuilder {
        let mut run = new_log();
        run.stored(1).begin_recovery().pass(2000);
        let waiting = run.begin(read_behind(1, Some(Live::Sse)));
        run.stores(append).pass(5000);
        run.end(waiting, returned_behind(1, numbers, closed));
        run
    }

    #[test]
    fn ordered() {
        three_as(&[1, 2, 3]).is_found_by(&[]);
        three_as(&[2, 1, 3]).is_found_by(&["offset-monotonicity", "log-order"]);
    }

    #[test]
    fn unique() {
        behind().follows(50, &[1], &[2]).is_found_by(&[]);
        let mut run = behind();
        run.follows(50, &[1], &[1]).is_found_by(&["append-durability"]);
        run.reads(&[1, 2]).is_found_by(&["offset-monotonicity"]);
    }

    #[test]
    fn atomic() {
        new_log().stored(1).reads(&[1]).is_found_by(&[]);
        let torn = returned_with(&[1], |it| it.inside_a_record = true);
        new_log().stored(1).read_ends(torn).is_found_by(&["read-integrity"]);
    }

    #[test]
    fn reliable() {
        three_as(&[1, 3]).is_found_by(&["offset-monotonicity"]);
        waits_for(append(2), &[2], false).is_found_by(&[]);
        waits_for(append(2), &[], false).is_found_by(&["live-read-delivery"]);
    }

    #[test]
    fn resumable() {
        behind().stored(3).follows(50, &[1], &[2, 3]).is_found_by(&[]);
        let mut run = behind();
        run.stored(3).follows(50, &[1], &[3]).reads(&[1, 2, 3]);
        run.is_found_by(&["offset-monotonicity"]);
        let (read, refused) = (read_behind(3, Some(Live::Sse)), Ending::Refused(Refusal::BeyondTail));
        behind().stored(3).call(read, refused).is_found_by(&["linearizability"]);
    }

    #[test]
    fn end() {
        waits_for(closing(), &[], true).is_found_by(&[]);
        waits_for(closing(), &[], false).is_found_by(&["live-read-delivery"]);
        let (read, ended) = (read_behind(1, Some(Live::Sse)), returned_behind(1, &[], true));
        let mut run = new_log();
        run.stored(1).call(read, ended).stored(2);
        run.is_found_by(&["close-finality"]);
    }
}
