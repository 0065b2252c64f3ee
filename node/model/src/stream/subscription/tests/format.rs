//! Stored and sent formats, compared with golden bytes; and the groups of commands.

use super::*;
use crate::ids::GroupId;
use crate::stream::{Command, Op, Outcome, group_of};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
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
    let mut lines = Vec::new();
    for command in commands() {
        let (meta, body) = command.encode();
        lines.push(format!("command {}", hex(&meta)));
        let held_back = Command::decode_up_to(6, &meta, body.clone());
        assert!(matches!(held_back, Err(BadFormat::HeldBack { found: 7, .. })));
        assert_eq!(Command::decode(&meta, body), Ok(command));
    }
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
    let found = lines.join("\n");
    assert!(found == include_str!("golden.txt").trim_end(), "now:\n{found}");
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
