//! Accounts of one node and of several, with a time that the tests move.

use node_model::ids::MemberId;

use super::*;

const CHAT: fn() -> Account = || Account::Bucket("chat".to_owned());

fn tell(from: u64, reports: &[(Account, Usage)], to: &Accounts, limits: &Limits, now: Instant) {
    for (account, usage) in reports {
        to.note(MemberId(from), account, limits, *usage, now);
    }
}

/// Nodes with more demand than the limit allows, each of which answers every few milliseconds. Returns what they admitted in ten seconds.
fn admitted(nodes: usize, limit: u64, told_every_ms: u64) -> u64 {
    let limits = Limits {
        requests: Some(limit),
        ..Limits::default()
    };
    let accounts: Vec<Accounts> = (0..nodes).map(|_| Accounts::default()).collect();
    let (start, mut admitted) = (Instant::now(), 0);
    for ms in 0..10_000 {
        let now = start + Duration::from_millis(ms);
        for node in &accounts {
            while node.admit(&CHAT(), &limits, now).is_ok() {
                admitted += 1;
            }
        }
        if ms % told_every_ms == 0 {
            let reports: Vec<_> = accounts.iter().map(|node| node.report(now)).collect();
            for (from, reports) in (0..).zip(reports) {
                let others = (0..).zip(&accounts).filter(|(to, _)| *to != from);
                others.for_each(|(_, node)| tell(from, &reports, node, &limits, now));
            }
        }
    }
    admitted
}

#[test]
fn all_nodes_together_admit_the_limit_within_a_tenth() {
    for (nodes, limit) in [(1, 20), (3, 20), (3, 1000), (5, 300)] {
        let admitted = admitted(nodes, limit, 200);
        let expected = limit * 10;
        assert!(
            admitted >= expected * 9 / 10 && admitted <= expected * 11 / 10,
            "{nodes} nodes admitted {admitted} requests in ten seconds, and may admit {expected}"
        );
    }
}

#[test]
fn readers_are_counted_over_all_nodes() {
    let (one, two, now) = (Accounts::default(), Accounts::default(), Instant::now());
    let limits = Limits {
        readers: Some(2),
        ..Limits::default()
    };
    let tell = |from: &Accounts, to: &Accounts, now| tell(1, &from.report(now), to, &limits, now);
    for _ in 0..2 {
        assert!(one.add_reader(&CHAT(), &limits, now).is_ok());
    }
    assert!(one.add_reader(&CHAT(), &limits, now).is_err());
    assert!(two.add_reader(&CHAT(), &limits, now).is_ok(), "nothing was told yet");
    two.remove_reader(&CHAT());
    tell(&one, &two, now);
    assert_eq!(two.add_reader(&CHAT(), &limits, now).unwrap_err().what, "live readers");
    // A reader has left.
    one.remove_reader(&CHAT());
    tell(&one, &two, now);
    assert!(two.add_reader(&CHAT(), &limits, now).is_ok());
    // A node that is silent holds nothing.
    assert!(two.add_reader(&CHAT(), &limits, now + HOLDS).is_ok());
}

#[test]
fn bytes_are_taken_after_the_fact() {
    let (node, start) = (Accounts::default(), Instant::now());
    let limits = Limits {
        bytes: Some(100),
        ..Limits::default()
    };
    assert!(node.admit(&CHAT(), &limits, start).is_ok());
    let wait = node.take_bytes(&CHAT(), &limits, 250, start);
    let reached = node.admit(&CHAT(), &limits, start).unwrap_err();
    assert_eq!((reached.what, reached.limit), ("bytes per second", 100));
    assert_eq!(wait, Some(reached.retry_after));
    assert!(reached.retry_after > Duration::from_secs(2) && reached.retry_after < Duration::from_millis(2100));
    assert!(node.admit(&CHAT(), &limits, start + reached.retry_after).is_ok());
}

#[test]
fn what_was_used_before_a_limit_was_set_is_no_debt() {
    let (node, now) = (Accounts::default(), Instant::now());
    let before = Limits {
        readers: Some(1),
        ..Limits::default()
    };
    assert!(node.admit(&CHAT(), &before, now).is_ok());
    assert_eq!(node.take_bytes(&CHAT(), &before, 1 << 40, now), None);
    let after = Limits {
        bytes: Some(100),
        ..before
    };
    assert!(node.admit(&CHAT(), &after, now).is_ok());
}

#[test]
fn accounts_are_forgotten_when_they_owe_and_hold_nothing() {
    let (node, start) = (Accounts::default(), Instant::now());
    let limits = Limits {
        bytes: Some(100),
        ..Limits::default()
    };
    let [idle, owing, reading] = ["idle", "owing", "reading"].map(|name| Account::Subject(name.to_owned()));
    node.take_bytes(&idle, &limits, 1, start);
    node.take_bytes(&owing, &limits, 10_000, start);
    node.add_reader(&reading, &limits, start).unwrap();
    for seconds in 1..=2 {
        node.report(start + Duration::from_secs(seconds));
    }
    assert_eq!(node.all().keys().collect::<Vec<_>>(), [&owing, &reading]);
}
