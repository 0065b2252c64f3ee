//! Stored and sent formats, compared with golden bytes; and the groups of commands.

use super::*;
use crate::ids::GroupId;
use crate::stream::stored::tests::{hex, unhex};
use crate::stream::{Command, ImageRow, Op, Outcome, decode_rows, encode_rows, group_of};

/// The meta of a command, after a check that the command is decoded from it.
#[track_caller]
fn encoded(command: Command) -> String {
    let (meta, body) = command.encode();
    assert_eq!(Command::decode(&meta, body), Ok(command));
    hex(&meta)
}

/// The lines of commands in a golden file.
fn lines_of(commands: Vec<Command>) -> Vec<String> {
    let line = |command| format!("command {}", encoded(command));
    commands.into_iter().map(line).collect()
}

/// Compares lines with a golden file, whose commands and rows may be of an earlier version.
#[track_caller]
fn assert_golden(lines: &[String], golden: &str) {
    let current = |line: &str| {
        let (head, value) = line.rsplit_once(' ').unwrap();
        let value = match head.split(' ').next() {
            Some("command") => hex(&Command::decode(&unhex(value), Bytes::new()).unwrap().encode().0),
            Some("row") => hex(&SubscriptionRow::decode(&unhex(value)).unwrap().encode()),
            _ => value.to_owned(),
        };
        format!("{head} {value}")
    };
    assert_eq!(lines, Vec::from_iter(golden.lines().map(current)));
}

/// A cluster with a row of each kind.
fn busy() -> (Cluster, WakeView) {
    let mut cluster = Cluster::with(pull(Some("e/*"), &["e/1"]));
    cluster.append("e/1", 4);
    let wake = cluster.claim();
    cluster.streams.append("e/1", 1);
    (cluster, wake)
}

fn commands() -> Vec<Command> {
    let (cluster, WakeView { claims, .. }) = busy();
    let stream = name("e/1");
    let current = cluster.streams.current(&stream);
    let subscription = cluster.row().reference();
    let target = Target::Stream(stream.clone());
    let ack = Ack {
        stream: stream.clone(),
        offset: Offset(4),
        current,
    };
    let results = [
        WatchResult::Installed { index: 2, start: None },
        WatchResult::Rejected(Limit::Patterns),
        WatchResult::Removed,
    ];
    let settlement = |result| Settlement {
        target: target.clone(),
        version: 1,
        result,
    };
    let actions = [
        Action::Create(webhook("e/*")),
        Action::Delete,
        Action::Link {
            streams: vec![stream.clone()],
        },
        Action::Unlink { stream: stream.clone() },
        Action::Settle {
            incarnation: 1,
            settlements: results.map(settlement).into(),
        },
        Action::Purge,
        cluster.issue_action(),
        cluster.claim_action("w"),
        Action::Ack {
            claims,
            acks: vec![ack],
            done: true,
        },
        Action::Release { claims },
        Action::Delivered { claims, done: true },
        Action::Failed {
            claims,
            error: "e".to_owned(),
            jitter: 3,
        },
        Action::Expire { jitter: 3 },
        Action::Elapse { timer_index: 3 },
    ];
    let step = |action| WatchStep {
        subscription: subscription.clone(),
        target: target.clone(),
        version: 1,
        action,
    };
    let watch_actions = [
        WatchAction::Install { excluded: None },
        WatchAction::Confirm { index: 2 },
        WatchAction::Remove,
    ];
    let batches = [
        SubscriptionOp::Notify(cluster.outbox()),
        SubscriptionOp::Notified(cluster.outbox().iter().map(Notification::receipt).collect()),
        SubscriptionOp::Watch(watch_actions.map(step).into()),
        SubscriptionOp::Restore(vec![
            RestoreStep::ClearWatches,
            RestoreStep::PutWatch {
                subscription,
                target,
                version: 1,
                excluded: None,
            },
            RestoreStep::Reset {
                id: id(),
                secret: SECRET,
                generation: 3,
            },
            RestoreStep::SetLink {
                id: id(),
                stream: stream.clone(),
                current,
                acked: Offset(3),
            },
        ]),
    ];
    let mut commands: Vec<_> = actions.map(|action| SubscriptionOp::act(id(), action)).into();
    commands.extend(batches.map(SubscriptionOp::into_command));
    commands.push(Command::new(stream, Op::WakeEvent, Bytes::from("1\n")));
    commands
}

/// Golden: these bytes are in journals, indexes, backups and on wires.
#[test]
fn commands_rows_and_outcomes_keep_their_format() {
    let mut lines = lines_of(commands());
    let (cluster, wake) = busy();
    for (key, value) in cluster.home.stored.rows.iter().chain(&cluster.streams.stored.rows) {
        lines.push(format!("row {} {}", hex(key), hex(value)));
    }
    for outcome in [
        Done,
        FENCED,
        SubscriptionOutcome::Wake(Box::new(wake)),
        Acked { next_wake: true },
    ] {
        lines.push(format!("outcome {}", hex(&Outcome::Subscription(outcome).encode())));
    }
    assert_golden(&lines, include_str!("golden.txt"));
}

fn pool_commands(claims: WakeClaims, current: StreamTail) -> Vec<Command> {
    let failures = vec![pool::failed("e/1", Some(5))];
    let owners = [
        Owner::Anonymous,
        Owner::Token("t".into()),
        Owner::Scopes(vec![("b".into(), "p".into(), true)]),
    ];
    let causes = [
        Cause::Unavailable { retry_after_ms: 5 },
        Cause::TooLarge,
        Cause::Handler,
    ];
    let changes = Changes {
        url: Some("u".into()),
        lease_ttl_ms: Some(1000),
        description: Some(None),
        concurrency: Some(2),
        max_streams: Some(Some(3)),
        max_attempts: None,
    };
    let operations = [
        Operation::Change(changes),
        Operation::Seek {
            stream: name("e/1"),
            offset: Offset(2),
            current,
        },
        Operation::Retry(vec![name("e/1")]),
        Operation::EndWake(3),
    ];
    let mut actions = vec![
        PoolAction::Upgrade { is_direct: true },
        PoolAction::Issue {
            after_generation: 2,
            wake_ids: vec![claims.wake_id],
            observed: Vec::new(),
        },
        PoolAction::Finish {
            claims,
            acks: Vec::new(),
            failures: failures.clone(),
        },
        PoolAction::Responded { claims, failures },
        PoolAction::Expire { generation: 2 },
        PoolAction::Elapse {
            generation: 2,
            timer_index: 3,
        },
        PoolAction::Requeue { until_ms: 4 },
    ];
    actions.extend(owners.map(|owner| PoolAction::Create {
        create: webhook("e/*"),
        limits: pool::limits(2, Some(3), Some(4)),
        origin: Origin {
            is_direct: true,
            owner: Some(owner),
        },
    }));
    actions.extend(causes.map(|cause| PoolAction::Rejected {
        claims,
        error: "e".into(),
        cause,
    }));
    actions.extend(operations.map(|operation| PoolAction::Operate {
        incarnation: 1,
        operation,
    }));
    actions
        .into_iter()
        .map(|action| SubscriptionOp::act(id(), Action::Pool(action)))
        .collect()
}

/// Golden: these bytes are in journals, indexes and backups, and held by workers.
#[test]
fn the_commands_and_rows_of_pools_keep_their_format() {
    let mut cluster = Cluster::pool(
        pull(Some("_default/**"), &[]),
        pool::limits(2, None, None),
        &["a", "b", "c"],
    );
    let (wake, failing) = (cluster.claim(), cluster.claim());
    cluster.finish(&failing, vec![pool::failed("b", Some(5))]);
    cluster.operate(Operation::Change(Changes {
        concurrency: Some(3),
        ..Changes::default()
    }));
    let current = cluster.streams.current(&name("a")).expect("it exists");
    let mut lines = lines_of(pool_commands(wake.claims, current));
    for (key, value) in &cluster.home.stored.rows {
        lines.push(format!("row {} {}", hex(key), hex(value)));
    }
    let rows: Vec<ImageRow> = cluster.home.rows().into_iter().map(ImageRow::Subscription).collect();
    let block = encode_rows(&rows);
    assert_eq!(decode_rows(&block), Ok(rows));
    let claimant = Claimant {
        client: None,
        token: Some("t".into()),
        is_reader: true,
    };
    lines.push(format!("token {}", claimant.bind(&wake.token, &SECRET)));
    assert_golden(&lines, include_str!("golden-pools.txt"));
}

/// Golden, as above.
#[test]
fn the_commands_and_rows_of_log_format_10_keep_their_format() {
    let mut cluster = Cluster::controlled(pull(Some("*"), &[]), &["a", "b"]);
    cluster.close("a");
    cluster.notify(&cluster.outbox());
    let (wake, failing) = (cluster.claim(), cluster.claim());
    let failure = |disposition| StreamFailure {
        disposition: Some(disposition),
        ..pool::failed("b", None)
    };
    cluster.finish(&failing, vec![failure(Disposition::Interrupted)]);
    let (claims, failures) = (wake.claims, vec![failure(Disposition::Park)]);
    let actions = [
        Action::Pool(PoolAction::Responded { claims, failures }),
        Action::Pool(PoolAction::Rejected {
            claims,
            error: "e".into(),
            cause: Cause::Cluster,
        }),
        Action::Control(ControlAction::Upgrade),
        Action::Control(ControlAction::Pause {
            incarnation: 1,
            is_paused: true,
        }),
        Action::Control(ControlAction::Deny { claims, is_final: true }),
        Action::Control(ControlAction::Lapse {
            generation: 2,
            timer_index: 3,
            is_interrupted: true,
        }),
    ];
    let mut commands = Vec::from(actions.map(|action| SubscriptionOp::act(id(), action)));
    commands.push(SubscriptionOp::Notify(cluster.outbox()).into_command());
    let mut lines = lines_of(commands);
    for group in [&cluster.home, &cluster.streams] {
        lines.extend(group.stored.rows.values().map(|value| format!("row {}", hex(value))));
        let rows: Vec<ImageRow> = group.rows().into_iter().map(ImageRow::Subscription).collect();
        let block = encode_rows(&rows);
        assert_eq!(decode_rows(&block), Ok(rows));
    }
    assert_golden(&lines, include_str!("golden-control.txt"));
}

/// Golden, as above.
#[test]
fn the_commands_and_rows_of_log_format_12_keep_their_format() {
    let mut cluster = Cluster::default();
    let create = forks::create_skipping(Some("*"), &[]);
    cluster.act(create.clone());
    let backfill = ControlAction::Backfill {
        incarnation: 1,
        from: Backfill::default(),
        observed: vec![Observation {
            stream: name("a"),
            incarnation: 2,
            tail: Some(Offset(4)),
            is_closed: false,
            inherited: Some(Offset(3)),
        }],
        next: None,
    };
    let restore = RestoreStep::WatchTriggers {
        subscription: cluster.row().reference(),
        target: Target::Stream(name("a")),
        triggers: forks::OWN_DATA,
    };
    let mut lines = Vec::new();
    for command in [
        SubscriptionOp::act(id(), create),
        SubscriptionOp::act(id(), Action::Control(backfill)),
        SubscriptionOp::Watch(cluster.steps()).into_command(),
        SubscriptionOp::Restore(vec![restore]).into_command(),
    ] {
        let (meta, body) = command.encode();
        lines.push(format!("command {}", hex(&meta)));
        assert_eq!((meta[0], Command::decode(&meta, body)), (12, Ok(command)));
    }
    cluster.settle();
    for group in [&cluster.home, &cluster.streams] {
        lines.extend(group.stored.rows.values().map(|value| format!("row {}", hex(value))));
        let rows: Vec<ImageRow> = group.rows().into_iter().map(ImageRow::Subscription).collect();
        let block = encode_rows(&rows);
        assert_eq!((block[0], decode_rows(&block)), (6, Ok(rows)));
    }
    assert_golden(&lines, include_str!("golden-forks.txt"));
}

/// Golden, as above.
#[test]
fn the_commands_of_restores_and_transfers_keep_their_format() {
    let stream = name("a");
    let current = StreamTail {
        incarnation: 7,
        tail: Offset(300),
    };
    let cursor = CopiedCursor {
        current,
        acked: Offset(5),
        close: Some(Close::Acknowledged),
    };
    let steps = [
        LinkStep::Suspend,
        LinkStep::Cancel,
        LinkStep::Release(Some(cursor)),
        LinkStep::Set(cursor),
    ];
    let transfer = ControlAction::Transfer {
        incarnation: 3,
        wanted: Transfers {
            round: 4,
            fence_offset: 2,
        },
        steps: steps.map(|step| (stream.clone(), step)).to_vec(),
    };
    let id = SubscriptionId::parse("s").expect("legal");
    let commands = [
        Command::new(stream, Op::RestartTtl { at_ms: 300 }, Bytes::new()),
        SubscriptionOp::act(id, Action::Control(transfer)),
    ];
    let found = commands.map(encoded);
    let transfer = concat!(
        "0c00000000045f5f64730f737562736372697074696f6e732f730e0001730f0803040204085f64656661756c74016100",
        "085f64656661756c74016101085f64656661756c740161020107ac02050101",
        "085f64656661756c7401610307ac0205010100000000000000",
    );
    assert_eq!(
        found,
        ["0c00000000085f64656661756c74016115ac0200000000000000", transfer]
    );
}

/// Golden, as above.
#[test]
fn rewinds_keep_their_format() {
    let found = [Op::RewindTime, Op::RewindTimers]
        .map(|op| encoded(Command::new(StreamName::from_parts("b", "s"), op, Bytes::new())));
    let golden = ["17", "18"].map(|op| format!("0d0000000001620173{op}00000000000000"));
    assert_eq!(found, golden);
}

/// Golden, as above.
#[test]
fn a_provisional_result_keeps_its_format() {
    let (mut cluster, WakeView { claims, .. }) = busy();
    let stream = name("e/1");
    let prepare = Action::Control(ControlAction::Prepare {
        claims,
        acks: vec![Ack {
            stream: stream.clone(),
            offset: Offset(2),
            current: cluster.streams.current(&stream),
        }],
        failures: vec![StreamFailure {
            stream: Some(stream),
            delay_ms: Some(3),
            error: None,
            disposition: None,
        }],
        confirmation: Confirmation::Done,
    });
    let meta = encoded(SubscriptionOp::act(id(), prepare.clone()));
    cluster.act(prepare);
    let has_result = |bytes: &&Bytes| match SubscriptionRow::decode(bytes) {
        Ok(SubscriptionRow::Lease(lease)) => lease.provisional.is_some(),
        _ => false,
    };
    let lease = cluster.home.stored.rows.values().find(has_result).expect("a lease");
    assert_eq!(
        format!("{meta}\n{}\n", hex(lease)),
        include_str!("golden-provisional.txt")
    );
}

#[test]
fn fences_increase_across_wakes_recreations_and_restores() {
    let fence = |(restores, incarnation, generation)| {
        WakeClaims {
            incarnation,
            generation,
            wake_id: WakeId([0; 12]),
        }
        .fence(restores)
    };
    let fences = [
        (0, 9, 15),
        (0, 9, 16),
        (0, 9, u64::MAX),
        (0, 16, 1),
        (0x1_ffff_ffff, 9, 1),
        (0x2_0000_0000, 1, 1),
    ]
    .map(fence);
    assert!(fences[0].as_str() > "0~");
    assert!(
        fences.is_sorted_by(|one, next| one < next && one.len() == next.len()),
        "{fences:?}"
    );
}

#[test]
fn a_batch_belongs_only_to_the_group_of_all_its_items() {
    const GROUPS: u32 = 2;
    let groups = |op: SubscriptionOp| {
        let command = op.into_command();
        let all = (0..=GROUPS).map(GroupId);
        all.filter(|group| command.belongs_to(*group, GROUPS))
            .collect::<Vec<_>>()
    };
    let watch = |targets: Vec<Target>| {
        let step = |target| WatchStep {
            subscription: SubscriptionRef {
                id: id(),
                incarnation: 1,
            },
            target,
            version: 1,
            action: WatchAction::Remove,
        };
        SubscriptionOp::Watch(targets.into_iter().map(step).collect())
    };
    let stream_in = |group| {
        let mut names = (0..100).map(|number| name(&number.to_string()));
        Target::Stream(
            names
                .find(|name| group_of(name, GROUPS) == GroupId(group))
                .expect("one of 100"),
        )
    };
    let pattern = Target::Pattern(Pattern::parse("*").expect("a valid pattern"));
    assert_eq!(
        groups(SubscriptionOp::Act(id(), Box::new(Action::Delete))),
        [id().group(GROUPS)]
    );
    assert_eq!(groups(watch(vec![pattern.clone()])), [GroupId(0), GroupId(1)]);
    assert_eq!(groups(watch(vec![pattern, stream_in(1)])), [GroupId(1)]);
    assert_eq!(groups(watch(vec![stream_in(0), stream_in(1)])), []);
}

#[test]
fn an_action_on_a_corrupt_row_fails_and_writes_nothing() {
    let mut group = Group::default();
    let act = |action| SubscriptionOp::Act(id(), Box::new(action));
    group.apply(act(Action::Create(pull(Some("*"), &[]))));
    group.stored.rows.values_mut().for_each(|row| row.truncate(1));
    let mut writes = RowWrites::default();
    let transaction = Transaction::new(&group.stored, &mut group.catalog, &mut writes, 2, 0);
    assert!(transaction.apply(&act(Action::Delete)).is_err());
    assert!(writes.is_empty());
}
