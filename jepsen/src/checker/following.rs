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
    use crate::checker::history_builder::{HistoryBuilder, append, closing, offset, seen, stored_at, tag};
    use crate::history::{Answer, Ending, Live, Op, Read, Refusal, Seen};
    use crate::names::PROPERTY_NAMES;
    use crate::record::LEN_MIN;
    use crate::verdict::{Verdict, check};

    /// The properties that are broken.
    fn broken(run: &HistoryBuilder) -> Vec<String> {
        let results = check(&PROPERTIES, &run.history()).into_iter();
        let broken = results.filter(|one| matches!(one.verdict, Verdict::Broken { .. }));
        broken
            .map(|one| PROPERTY_NAMES.current(&one.law).to_owned())
            .filter(|name| name != "minimum-activity")
            .collect()
    }

    fn is_lawful(run: &HistoryBuilder) {
        assert_eq!(broken(run), [""; 0]);
    }

    fn is_found_by(run: &HistoryBuilder, properties: &[&str]) {
        let broken = broken(run);
        for property in properties {
            assert!(broken.iter().any(|found| found == property), "{property} in {broken:?}");
        }
    }

    /// A stream with three records, which were read.
    fn three() -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stored(2).stored(3).reads(&[1, 2, 3]);
        run
    }

    fn waits(from: u64) -> Op {
        Op::Read(Read {
            from: offset(from),
            local: false,
            session: 99,
            before: None,
            bootstrap: false,
            live: Some(Live::Sse),
        })
    }

    /// The answer to a live read behind the first record, which returned these.
    fn shown(numbers: &[u32], closed: bool) -> Ending {
        Ending::Done(Answer::Read(Seen {
            next: offset(1 + numbers.len() as u64),
            up_to_date: true,
            closed,
            tags: numbers.iter().map(|number| tag(*number)).collect(),
            bytes: u64::from(LEN_MIN) * numbers.len() as u64,
            ..Seen::default()
        }))
    }

    #[test]
    fn ordered() {
        let mut run = three();
        is_lawful(run.follows(50, &[], &[1, 2, 3]));
        let mut run = three();
        is_found_by(run.follows(50, &[], &[2, 1, 3]), &["offset-monotonicity", "log-order"]);
    }

    #[test]
    fn unique() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).follows(50, &[], &[1]).stored(2);
        is_lawful(run.follows(50, &[1], &[2]));
        let mut run = HistoryBuilder::new();
        run.create().stored(1).follows(50, &[], &[1]).stored(2);
        is_found_by(run.follows(50, &[1], &[1]), &["append-durability"]);
        run.reads(&[1, 2]);
        is_found_by(&run, &["offset-monotonicity"]);
    }

    #[test]
    fn atomic() {
        for (torn, is_valid) in [(false, true), (true, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1);
            let read = run.begin_read();
            let seen = Seen {
                inside_a_record: torn,
                ..seen(&[1])
            };
            run.end(read, Ending::Done(Answer::Read(seen)));
            if is_valid {
                is_lawful(&run);
            } else {
                is_found_by(&run, &["read-integrity"]);
            }
        }
    }

    #[test]
    fn reliable() {
        let mut run = three();
        is_found_by(run.follows(50, &[], &[1, 3]), &["offset-monotonicity"]);
        for (numbers, is_valid) in [(&[2][..], true), (&[], false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().pass(2000);
            let waiting = run.begin(waits(1));
            run.call(Op::Append(append(2)), stored_at(2)).pass(5000);
            run.end(waiting, shown(numbers, false));
            if is_valid {
                is_lawful(&run);
            } else {
                is_found_by(&run, &["live-read-delivery"]);
            }
        }
    }

    #[test]
    fn resumable() {
        let broken_off = || {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).follows(50, &[], &[1]).stored(2).stored(3);
            run
        };
        let mut run = broken_off();
        is_lawful(run.follows(50, &[1], &[2, 3]));
        let mut run = broken_off();
        is_found_by(run.follows(50, &[1], &[3]).reads(&[1, 2, 3]), &["offset-monotonicity"]);
        let mut run = broken_off();
        run.call(waits(3), Ending::Refused(Refusal::BeyondTail));
        is_found_by(&run, &["linearizability"]);
    }

    #[test]
    fn end() {
        for (returned, is_valid) in [(true, true), (false, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().pass(2000);
            let waiting = run.begin(waits(1));
            run.stores(closing()).pass(5000).end(waiting, shown(&[], returned));
            if is_valid {
                is_lawful(&run);
            } else {
                is_found_by(&run, &["live-read-delivery"]);
            }
        }
        let mut run = HistoryBuilder::new();
        run.create().stored(1).call(waits(1), shown(&[], true)).stored(2);
        is_found_by(&run, &["close-finality"]);
    }
}
