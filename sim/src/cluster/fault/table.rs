//! Every fault: its name, target and parameters with their textual form, what heals it, and how it is injected.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::define::faults;
use super::parameter::Parameter;
use super::{Property, Target};
use crate::cluster::Cluster;
use crate::cluster::load::{greedy, overload};
use crate::cluster::operator::procedures::{
    admin_drill, availability, configuration, copied_directory, corrupt_index, corrupt_object, cut_off_readers,
    empty_nodes, impairment, impeded_join, inspection, lost_rules, membership, mistakes, needless_recovery, neighbour,
    older_copy, other_store, outage, quarantine, readiness, recovery, redeployment, second_history, self_repair,
    slow_network, stalled_duties, strangers, tiering, timeouts, vanished_objects,
};
use crate::cluster::operator::{admin_http, moves, operations};
use crate::cluster::store_access::Denied;
use crate::cluster::{chunks, truncation};
use crate::disk::{FailSync, MisdirectedWrite};
use crate::engine::Down;

const RESTART: &[Fault] = &[Fault::Restart(Target::Everyone)];
const THAW: &[Fault] = &[Fault::Thaw(Target::Everyone)];
const NETWORK: &[Fault] = &[Fault::Heal];
/// A node stops when its disk fails, so it is started again, too.
const DISK: &[Fault] = &[Fault::MendDisk(Target::Everyone), Fault::Restart(Target::Everyone)];
const CLOCK: &[Fault] = &[Fault::MendClock(Target::Everyone)];
const COLD_STORE: &[Fault] = &[Fault::MendCold];
const NOTHING: &[Fault] = &[];

/// The directory of the journal on a node's disk.
const JOURNAL: &str = "journal";

const KIND_COUNT: usize = {
    let (mut count, mut row) = (0, 0);
    while row < ROWS.len() {
        count += !matches!(ROWS[row].1, [Property::Repair]) as usize;
        row += 1;
    }
    count
};

/// The names of all faults, without the repairs.
pub const KINDS: [&str; KIND_COUNT] = {
    let (mut kinds, mut next, mut row) = ([""; KIND_COUNT], 0, 0);
    while row < ROWS.len() {
        if !matches!(ROWS[row].1, [Property::Repair]) {
            kinds[next] = ROWS[row].0;
            next += 1;
        }
        row += 1;
    }
    kinds
};

/// A probability from parts in a million.
fn probability(ppm: u32) -> f64 {
    f64::from(ppm) / 1e6
}

faults! { |cluster|
    // Processes and machines.

    /// The process is killed. Unsynced data stays in the page cache.
    Crash(target: Target) = "crash", healed by RESTART => cluster.each(target, |it| cluster.kill(it.id, Down::Crash));

    /// The machine loses power: unsynced writes may be lost, reordered or torn.
    PowerLoss(target: Target) = "power-loss", healed by RESTART
        => cluster.each(target, |it| cluster.kill(it.id, Down::PowerLoss));

    /// All machines in the zone of the node lose power.
    LoseZone(target: Target) = "lose-zone", healed by RESTART
        => cluster.each(target, |it| cluster.kill(it.id, Down::PowerLoss));

    /// The node receives SIGTERM, transfers leadership, drains and exits.
    Stop(target: Target) = "stop", healed by RESTART => cluster.each(target, |it| cluster.stop(it.id));

    /// The process is suspended; its connections stay open.
    Freeze(target: Target) = "freeze", healed by THAW => cluster.each(target, |it| it.freeze(cluster.engine()));

    /// The node is upgraded: it restarts as the current version.
    Upgrade(target: Target) = "upgrade", healed by RESTART => cluster.each(target, |it| cluster.upgrade(it.id));

    // The network.

    /// The node is partitioned from all other nodes; clients still reach it.
    Isolate(target: Target) = "isolate", healed by NETWORK => cluster.cut(target, &cluster.node_hosts());

    /// The node is partitioned from all other nodes and from clients.
    CutOff(target: Target) = "cut-off", healed by NETWORK => cluster.cut(target, &cluster.all_hosts());

    /// The nodes are partitioned from the rest; clients reach both sides.
    Split(target: Target) = "split", healed by NETWORK => cluster.split(target);

    /// The node is partitioned from the voters of the roster's group, and acts on the last roster that it has read.
    StaleRoster(target: Target) = "stale-roster", healed by NETWORK => cluster.cut_from_roster(target);

    /// Packets are dropped in one direction.
    OneWay {
        /// The senders.
        from: Target = "{}",
        /// The receivers.
        to: Target = "to {}",
    } = "one-way", healed by NETWORK => cluster.each_pair(from, to, |from, to| cluster.links().cut_one_way(from, to));

    /// Packets are held in one direction, and delivered in order when the network is healed.
    Clog {
        /// The senders.
        from: Target = "{}",
        /// The receivers.
        to: Target = "to {}",
    } = "clog", healed by NETWORK => cluster.each_pair(from, to, |from, to| cluster.links().clog(from, to));

    /// Latency and jitter increase in both directions.
    SlowLink {
        /// The nodes at one end of the links.
        target: Target = "{}",
        /// Only the links to these nodes, if given.
        to: Option<Target> = "to {}",
        /// Added to the latency of every packet.
        delay: Duration = "by {}",
        /// The most that is added at random.
        jitter: Duration = "jitter {}",
    } = "slow-link", healed by NETWORK => cluster.change_links(target, to.as_ref(), |link| {
        link.latency += *delay;
        link.jitter += *jitter;
    });

    /// Links drop packets and reset connections at random.
    LossyLink {
        /// The nodes at one end of the links.
        target: Target = "{}",
        /// Packets lost, of a million. They are sent again; a connection dies of too many losses in a row.
        loss_ppm: u32 = "by {}ppm",
        /// Packets that reset their connection, of a million.
        reset_ppm: u32 = "resets {}ppm",
    } = "lossy-link", healed by NETWORK => cluster.change_links(target, None, |link| {
        (link.loss, link.reset) = (probability(*loss_ppm), probability(*reset_ppm));
    });

    /// Links have limited bandwidth, and packets queue.
    NarrowLink {
        /// The nodes at one end of the links.
        target: Target = "{}",
        /// Bytes a second, in each direction of each link.
        per_second: u64 = "to {}Bps",
    } = "narrow-link", healed by NETWORK
        => cluster.change_links(target, None, |link| link.bandwidth = Some(*per_second));

    /// All connections of a node share a limited bandwidth.
    Bottleneck {
        /// The nodes.
        target: Target = "{}",
        /// Bytes a second, in each direction.
        per_second: u64 = "to {}Bps",
    } = "bottleneck", healed by NETWORK
        => cluster.each(target, |it| cluster.links().limit_bandwidth(it.host, *per_second));

    /// Name lookups succeed after a delay.
    SlowDns {
        /// The nodes that look names up.
        target: Target = "{}",
        /// The time of each lookup.
        by: Duration = "by {}",
    } = "slow-dns", healed by NETWORK => cluster.each(target, |it| cluster.links().delay_lookups(it.host, *by));

    /// Responses to clients are lost; requests still arrive.
    Mute(target: Target) = "mute", healed by NETWORK => cluster.each(target, |it| {
        cluster.clients().iter().for_each(|client| cluster.links().cut_one_way(it.host, *client));
    });

    /// Established connections are accepted after a delay.
    SlowAccept {
        /// The nodes that accept.
        target: Target = "{}",
        /// From the handshake to the program.
        by: Duration = "by {}",
    } = "slow-accept", healed by NETWORK => cluster.each(target, |it| cluster.links().accept_late(it.host, *by));

    /// Readers, request bodies and connections exceed the node's limits.
    Overload(target: Target) = "overload", healed by NETWORK => cluster.each(target, |it| overload::overload(cluster, it));

    /// One tenant exhausts a budget of the node: bodies, read memory, readers or connections.
    GreedyTenant(target: Target) = "greedy-tenant", healed by NETWORK
        => cluster.each(target, |it| greedy::start_greedy_tenant(cluster, it));

    /// Every open connection is reset.
    ResetConnections(target: Target) = "reset-connections", healed by NOTHING
        => cluster.each(target, |it| cluster.links().reset_all_of(it.host));

    // Disks.

    /// Every disk operation takes longer.
    SlowDisk {
        /// The nodes.
        target: Target = "{}",
        /// Added to every operation.
        by: Duration = "by {}",
    } = "slow-disk", healed by DISK => cluster.each(target, |it| it.disk.change(|faults| faults.slow.by = *by));

    /// Disk operations stall at random.
    StallDisk {
        /// The nodes.
        target: Target = "{}",
        /// Operations that stall, of a million.
        ppm: u32 = "{}ppm",
        /// For how long.
        by: Duration = "by {}",
    } = "stall-disk", healed by DISK => cluster.each(target, |it| it.disk.change(|faults| {
        (faults.slow.stall_chance, faults.slow.stall) = (probability(*ppm), *by);
    }));

    /// Disk reads fail at random; index reads, which are mostly cached, less often.
    FailRead {
        /// The nodes.
        target: Target = "{}",
        /// Reads that fail, of a million.
        ppm: u32 = "{}ppm",
    } = "fail-read", healed by DISK, MayStopNode => cluster.each(target, |it| {
        it.disk.change(|faults| faults.fail_read_chance = probability(*ppm));
        it.index.change(|faults| faults.fail_read_chance = probability(*ppm) / 1e3);
    });

    /// Disk writes fail at random, after a partial write.
    FailWrite {
        /// The nodes.
        target: Target = "{}",
        /// Writes that fail, of a million.
        ppm: u32 = "{}ppm",
    } = "fail-write", healed by DISK, MayStopNode => cluster.each(target, |it| {
        it.disk.change(|faults| faults.fail_write_chance = probability(*ppm));
        it.index.change(|faults| {
            faults.fail_write_chance = probability(*ppm);
            faults.fail_flush_chance = probability(*ppm);
        });
    });

    /// The machine loses power in the middle of a disk operation.
    DieInOperation {
        /// The nodes.
        target: Target = "{}",
        /// How many operations complete before.
        after: u32 = "after {}",
    } = "die-in-operation", healed by DISK => cluster.each(target, |it| cluster.lose_power_in_operation(it.id, *after));

    /// Writes and index flushes fail with a full disk.
    FullDisk(target: Target) = "full-disk", healed by DISK, MayStopNode => cluster.each(target, |it| {
        it.disk.fill(0);
        it.index.change(|faults| faults.is_disk_full = true);
    });

    /// Other files fill the disk, up to a given amount of free space.
    FillDisk {
        /// The nodes.
        target: Target = "{}",
        /// What stays free.
        free_mib: u64 = "to {}MiB",
    } = "fill-disk", healed by DISK => cluster.each(target, |it| it.disk.fill(free_mib << 20));

    /// Syncs fail.
    FailSync {
        /// The nodes.
        target: Target = "{}",
        /// Only the next one.
        once: bool = "once",
    } = "fail-sync", healed by DISK, MayStopNode => cluster.each(target, |it| it.disk.change(|faults| {
        faults.fail_sync = if *once { FailSync::Once } else { FailSync::ForGood };
    }));

    /// The next read returns a flipped bit; the stored data stays intact.
    FlipBitOnRead(target: Target) = "flip-bit-on-read", healed by DISK, MayStopNode
        => cluster.each(target, |it| it.disk.change(|faults| faults.flip_next = true));

    /// One bit of the stored journal flips permanently.
    RotBit(target: Target) = "rot-bit", healed by DISK, DamagesData
        => cluster.each(target, |it| drop(it.disk.rot_somewhere(JOURNAL)));

    /// One bit flips permanently in a record that all other members hold intact; on any number of nodes, in different
    /// records.
    CorruptRecord(target: Target) = "corrupt-record", healed by NOTHING
        => cluster.each(target, |it| chunks::corrupt_record(cluster, it));

    /// A journal write is misdirected to another offset of the file.
    AstrayWrite {
        /// The nodes.
        target: Target = "{}",
        /// Whether it also lands where it should.
        twice: bool = "twice",
    } = "astray-write", healed by DISK, DamagesData => cluster.each(target, |it| {
        let astray = MisdirectedWrite { folder: JOURNAL.into(), twice: *twice };
        it.disk.change(|faults| faults.astray = Some(astray));
    });

    /// The machine is replaced by one with an empty disk, without operator action.
    LoseDisk(target: Target) = "lose-disk", healed by DISK, DamagesData => cluster.each(target, |it| {
        operations::lose_disk(cluster, it);
    });

    /// The disk is copied, for a later `older-disk`.
    CopyDisk(target: Target) = "copy-disk", healed by NOTHING => cluster.each(target, |it| it.copy_disk());

    /// The machine loses power, and restarts with the last copy of its disk, if any: later votes and entries are lost.
    OlderDisk(target: Target) = "older-disk", healed by RESTART, MayStopNode, Operation
        => cluster.each(target, |it| cluster.restore_disk_copy(it));

    /// Syncs succeed without persisting anything. No node can detect this; the checkers must.
    LyingSync(target: Target) = "lying-sync", healed by DISK, MayStopNode
        => cluster.each(target, |it| it.disk.change(|faults| faults.lying_sync = true));

    /// The disk has an IOPS limit.
    LimitDisk {
        /// The nodes.
        target: Target = "{}",
        /// Operations a second.
        per_second: u32 = "to {}iops",
    } = "limit-disk", healed by DISK
        => cluster.each(target, |it| it.disk.change(|faults| faults.per_second = Some(*per_second)));

    /// Index flushes take longer, so a crash loses more of the index.
    SlowIndexFlush {
        /// The nodes.
        target: Target = "{}",
        /// Added to every flush.
        by: Duration = "by {}",
    } = "slow-index-flush", healed by DISK
        => cluster.each(target, |it| it.index.change(|faults| faults.slow_flush = *by));

    // Members.

    /// The disk is lost, and an operator replaces the member.
    ReplaceDisk(target: Target) = "replace-disk", healed by DISK, DamagesData, Operation
        => cluster.each(target, |it| operations::replace_disk(&cluster.operator(), it));

    /// The machine loses power, and a journal bit flips. The node repairs it, or is rebuilt from its peers.
    DamageJournal(target: Target) = "damage-journal", healed by DISK, DamagesData, Operation => cluster.each(target, |it| {
        operations::refill_after(&cluster.operator(), it, || drop(it.disk.rot_somewhere(JOURNAL)));
    });

    /// The machine loses power, and the end of its journal. The node is rebuilt from its peers.
    TruncateJournal(target: Target) = "truncate-journal", healed by DISK, DamagesData, Operation
        => cluster.each(target, |it| operations::refill_after(&cluster.operator(), it, || truncation::truncate_journal(cluster, it)));

    /// The machine loses power and its index. The node rebuilds the index, or is rebuilt from its peers.
    LoseIndex(target: Target) = "lose-index", healed by DISK, DamagesData, Operation
        => cluster.each(target, |it| operations::refill_after(&cluster.operator(), it, || it.index.lose()));

    /// An operator removes the node, which then rejoins with an empty disk.
    LeaveAndRejoin(target: Target) = "leave-and-rejoin", healed by NOTHING, Operation
        => cluster.each(target, |it| operations::leave_and_rejoin(&cluster.operator(), it));

    /// An operator drains the node, and activates it again.
    DrainAndActivate(target: Target) = "drain-and-activate", healed by NOTHING, Operation
        => cluster.each(target, |it| operations::drain_and_activate(&cluster.operator(), it));

    /// An operator requests a rolling restart.
    RestartInTurn = "restart-in-turn", healed by NOTHING, Operation => operations::restart_in_turn(&cluster.operator());

    /// An operator cancels the operation in progress, if any.
    CancelOperation = "cancel-operation", healed by NOTHING, Operation => operations::cancel_operation(cluster);

    /// An operator pauses the operation in progress, or else the next one, and resumes it later.
    PauseOperation = "pause-operation", healed by NOTHING => admin_http::pause_operation(&cluster.operator());

    /// An operator makes the node the leader of a group.
    TransferLeadership(target: Target) = "transfer-leadership", healed by NOTHING, Operation
        => cluster.each(target, |it| operations::transfer_leadership(&cluster.operator(), it));

    /// A spare machine, if there is one, starts as a new node.
    AddNode = "add-node", healed by NOTHING, Operation => moves::add_node(&cluster.operator());

    /// An operator moves a replica away from the node, or else to it.
    MoveReplica(target: Target) = "move-replica", healed by NOTHING, Operation
        => cluster.each(target, |it| moves::move_replica(&cluster.operator(), it));

    /// An operator changes the number of voters of every group.
    SetVoters {
        /// The new number.
        voters: u32 = "to {}",
    } = "set-voters", healed by NOTHING, Operation => moves::set_voters(&cluster.operator(), *voters);

    /// The node restarts at another address.
    ChangeAddress(target: Target) = "change-address", healed by NOTHING, Operation
        => cluster.each(target, |it| operations::change_address(&cluster.operator(), it));

    // Procedures and mistakes of an operator, one after the other.

    /// Spare machines join the cluster. A single node gets a `[cluster]` section first.
    Grow {
        /// How many nodes there are afterwards.
        nodes: u32 = "to {}",
        /// Whether the single node has no `cluster.routes` at first.
        without_routes: bool = "without-routes",
    } = "grow", healed by NOTHING, Procedure
        => cluster.operator().queue("grow the cluster", |it| membership::grow(it, *nodes, *without_routes));

    /// An operator removes a node, and its machine becomes spare.
    Shrink {
        /// The node.
        target: Target = "{}",
        /// Whether its machine is gone before.
        lost: bool = "lost",
    } = "shrink", healed by NOTHING, Procedure
        => cluster.operator().queue("remove a node", |it| membership::shrink(it, target.clone(), *lost));

    /// A node loses its disk, and is replaced.
    ReplaceNode {
        /// The node.
        target: Target = "{}",
        /// Whether it is first started as a bootstrap node without `cluster.routes`.
        without_routes: bool = "without-routes",
    } = "replace-node", healed by NOTHING, Procedure
        => cluster.operator().queue("replace a node", |it| membership::replace_node(it, target.clone(), *without_routes));

    /// A node loses its index, or any journal bit flips. It is repaired, or rebuilt from its peers.
    RebuildNode(target: Target) = "rebuild-node", healed by NOTHING, Procedure
        => cluster.operator().queue("rebuild a node", |it| membership::rebuild_node(it, target.clone()));

    /// A row in the index of a running node fails its checksum. The node replaces the index.
    CorruptIndex(target: Target) = "corrupt-index", healed by NOTHING, Procedure
        => cluster.operator().queue("corrupt an index", |it| corrupt_index::corrupt_index(it, target.clone()));

    /// The same on two nodes at once.
    CorruptTwoIndexes = "corrupt-two-indexes", healed by NOTHING, Procedure
        => cluster.operator().queue("corrupt two indexes", corrupt_index::corrupt_two_indexes);

    /// All nodes stop, and lose their indexes. They rebuild them from the backup and their logs.
    LoseAllIndexes = "lose-all-indexes", healed by NOTHING, Procedure
        => cluster.operator().queue("lose all indexes", corrupt_index::lose_all_indexes);

    /// Every read of a row in the index of a running node fails, as on a bad sector. The node replaces the index.
    UnreadableIndex(target: Target) = "unreadable-index", healed by NOTHING, Procedure
        => cluster.operator().queue("make an index unreadable", |it| corrupt_index::make_index_unreadable(it, target.clone()));

    /// A machine loses power, and every read of a page of its journal fails. It is repaired, or rebuilt from its peers.
    UnreadableJournal(target: Target) = "unreadable-journal", healed by NOTHING, Procedure
        => cluster.operator().queue("make a journal unreadable", |it| membership::make_journal_unreadable(it, target.clone()));

    /// All nodes restart with different settings, some at a new address.
    Reconfigure = "reconfigure", healed by NOTHING, Procedure
        => cluster.operator().queue("change the configuration", configuration::reconfigure);

    /// An S3 bucket is added to a cluster that had none.
    AddBucket = "add-bucket", healed by NOTHING, Procedure
        => cluster.operator().queue("add an S3 bucket", configuration::add_bucket);

    /// All nodes are lost, and the cluster is restored from its backup. The latest writes may be lost.
    Restore {
        /// How many nodes there are afterwards.
        nodes: u32 = "to {}",
    } = "restore", healed by NOTHING, Procedure
        => cluster.operator().queue("restore the cluster", |it| recovery::restore(it, *nodes));

    /// All disks are lost, and a supervisor restarts the nodes. They must wait until their backup is restored.
    RestartEmpty = "restart-empty", healed by NOTHING, Procedure
        => cluster.operator().queue("restart empty nodes", empty_nodes::restart_empty_nodes);

    /// A second single node gets the S3 bucket of the cluster. It must start, also if the backup has no name.
    StartNeighbour = "start-neighbour", healed by NOTHING, Procedure
        => cluster.operator().queue("start a neighbour", neighbour::start_neighbour);

    /// Backup files, ownership records or cold data vanish from the object store. They must be rewritten or reported.
    LoseObjects = "lose-objects", healed by NOTHING, Procedure
        => cluster.operator().queue("lose objects", |it| vanished_objects::lose_objects(it, node::objects::Defect::Missing));

    /// Backup files or cold data lose their ends. They must be superseded or reported.
    TruncateObjects = "truncate-objects", healed by NOTHING, Procedure
        => cluster.operator().queue("truncate objects", |it| vanished_objects::lose_objects(it, node::objects::Defect::Truncated));

    /// A lifecycle rule archives backup files or cold data. They must be superseded or reported.
    ArchiveObjects = "archive-objects", healed by NOTHING, Procedure
        => cluster.operator().queue("archive objects", |it| vanished_objects::lose_objects(it, node::objects::Defect::Archived));

    /// A bit of cold data flips, in the local object store or the S3 bucket. Once it is known, the status must name the
    /// stream.
    CorruptObject = "corrupt-object", healed by NOTHING, Procedure
        => cluster.operator().queue("corrupt an object", corrupt_object::corrupt_object);

    /// A cluster that was restored from a copy of the S3 bucket gets the routes of the original, which must not exit.
    StartRestoredCopy = "start-restored-copy", healed by NOTHING, Procedure
        => cluster.operator().queue("start a restored copy", |it| strangers::restore_beside_cluster(it, true));

    /// All other nodes are lost, and the cluster is recovered from this one. The latest writes may be lost.
    ForceRecovery(target: Target) = "force-recovery", healed by NOTHING, Procedure
        => cluster.operator().queue("force a recovery", |it| recovery::force_recovery(it, target.clone()));

    /// The same, but the journal of this node, which may be the only one, has lost its end. The recovery rebuilds it.
    RecoverDamaged(target: Target) = "recover-damaged", healed by NOTHING, Procedure
        => cluster.operator().queue("recover a damaged node", |it| recovery::recover(it, target.clone(), true));

    /// All nodes stop, and this one is recovered although nothing is lost, also from a disk with passing read errors.
    RecoverNeedlessly(target: Target) = "recover-needlessly", healed by NOTHING, Procedure
        => cluster.operator().queue("recover needlessly", |it| needless_recovery::recover_needlessly(it, target.clone()));

    /// The node is partitioned from its peers while it has live readers, whose responses must end.
    CutOffReaders(target: Target) = "cut-off-readers", healed by NOTHING, Procedure
        => cluster.operator().queue("cut off readers", |it| cut_off_readers::cut_off_readers(it, target.clone()));

    /// A member loses the file `identity` or `starts`, and must be rebuilt without an operator.
    LoseSmallFile(target: Target) = "lose-small-file", healed by NOTHING, Procedure
        => cluster.operator().queue("lose a small file", |it| membership::lose_small_file(it, target.clone()));

    /// A copy of the directory of a single node is started with its S3 bucket, and must exit.
    StartCopy = "start-copy", healed by NOTHING, Procedure
        => cluster.operator().queue("start a copy", copied_directory::start_copy);

    /// The directory of a single node is archived and unpacked, and its readers must notice.
    UnpackDirectory = "unpack-directory", healed by NOTHING, Procedure
        => cluster.operator().queue("unpack a directory", recovery::unpack_directory);

    /// A node is started with a wrong configuration; it must exit without changing its files.
    Misconfigure(target: Target) = "misconfigure", healed by NOTHING, Procedure
        => cluster.operator().queue("start a misconfigured node", |it| mistakes::misconfigure(it, target.clone()));

    /// A voter gets longer Raft timeouts, and is cut off as a leader; the others may follow, and go back first. No read
    /// may be stale.
    ChangeTimeouts(target: Target) = "change-timeouts", healed by NOTHING, Procedure
        => cluster.operator().queue("change the timeouts", |it| timeouts::change_timeouts(it, target.clone()));

    /// A member restarts with an empty object store, or an earlier copy. It must not change that store, and the status
    /// must name it.
    OtherStore(target: Target) = "other-store", healed by NOTHING, Procedure
        => cluster.operator().queue("restart with another store", |it| other_store::restart_with_other_store(it, target.clone()));

    /// A new node asks to join with another object store, without one, or without backups. It must not be admitted.
    JoinWithOtherStore = "join-with-other-store", healed by NOTHING, Procedure
        => cluster.operator().queue("join with another store", other_store::join_with_other_store);

    /// A single node with data of its own, or one that has restored a copy of the backup, gets the name and the routes
    /// of the cluster.
    StartStranger = "start-stranger", healed by NOTHING, Procedure
        => cluster.operator().queue("start a node with another history", strangers::start_stranger);

    /// Two nodes start with empty disks, and routes only to each other. They must not bootstrap a second cluster.
    WipeFirstNodes = "wipe-first-nodes", healed by NOTHING, Procedure
        => cluster.operator().queue("wipe the first nodes", second_history::wipe_first_nodes);

    /// An empty bootstrap node shares only its headless Service with the members, of which this one may be down. It
    /// must not bootstrap a second cluster.
    StartRenamedNode(target: Target) = "start-renamed-node", healed by NOTHING, Procedure
        => cluster.operator().queue("start a renamed node", |it| redeployment::start_renamed_node(it, target.clone()));

    /// A single node loses its access rules. It must not start unless it was opened since it had some.
    DropAccessRules = "drop-access-rules", healed by NOTHING, Procedure
        => cluster.operator().queue("drop the access rules", redeployment::drop_access_rules);

    /// A protected member restarts, a node joins, or the backup is restored, without access rules. It must serve no data.
    ReturnWithoutRules(target: Target) = "return-without-rules", healed by NOTHING, Procedure
        => cluster.operator().queue("return without rules", |it| lost_rules::return_without_rules(it, target.clone()));

    /// A recovery is forced on a node that knows the address of no running member. It must be rejected.
    RecoverStaleNode(target: Target) = "recover-stale-node", healed by NOTHING, Procedure
        => cluster.operator().queue("recover a stale node", |it| second_history::recover_stale_node(it, target.clone()));

    /// Spare machines join while all disks are below their reserve, or the first of two fails while it joins. The last
    /// must be added.
    ImpedeJoin = "impede-join", healed by NOTHING, Procedure
        => cluster.operator().queue("impede a join", impeded_join::impede_join);

    /// A clone of a running node is started, and must exit.
    CloneNode(target: Target) = "clone-node", healed by NOTHING, Procedure
        => cluster.operator().queue("start a clone", |it| mistakes::clone_node(it, target.clone()));

    /// The data directory of the last removed member is started again, and must exit.
    StartFormerMember = "start-former-member", healed by NOTHING, Procedure
        => cluster.operator().queue("start a former member", mistakes::start_former_member);

    /// A copy of a data directory that predates a restart of its node is started, and must exit. The latest directory
    /// must not.
    StartOlderCopy(target: Target) = "start-older-copy", healed by NOTHING, Procedure
        => cluster.operator().queue("start an older copy", |it| older_copy::start_older_copy(it, target.clone()));

    /// An operator sends valid and invalid admin requests while the node is drained, stopped or made a leader.
    AdminDrill(target: Target) = "admin-drill", healed by NOTHING, Procedure
        => cluster.operator().queue("exercise the admin API", |it| admin_drill::admin_drill(it, target.clone()));

    /// A node is killed as soon as the cluster status is healthy. The others must accept writes.
    KillWhenHealthy(target: Target) = "kill-when-healthy", healed by NOTHING, Procedure
        => availability::kill_when_healthy(&cluster.operator(), target);

    /// A leader reaches only one follower, which belongs to a connected quorum. That quorum must accept writes.
    StrandLeader = "strand-leader", healed by NOTHING, Procedure
        => cluster.operator().queue("strand a leader", availability::strand_leader);

    /// A voter is removed, and a leader fails at the end of the joint configuration. The others must accept writes.
    InterruptRemoval(target: Target) = "interrupt-removal", healed by NOTHING, Procedure
        => cluster.operator().queue("interrupt a removal", |it| availability::interrupt_removal(it, target.clone()));

    /// A node stays down until its replicas are rebuilt elsewhere. Then another node fails, and every group must accept
    /// writes.
    AwaitRepair(target: Target) = "await-repair", healed by NOTHING, Procedure
        => cluster.operator().queue("await a self-repair", |it| self_repair::await_repair(it, target.clone()));

    /// The disk of a leader stalls. The other nodes must accept writes.
    StallLeader = "stall-leader", healed by NOTHING, Procedure
        => cluster.operator().queue("stall a leader", availability::stall_leader);

    /// All nodes have a slow disk or lose the object store, and then only a leader. Only then must leadership move.
    ImpairLeader = "impair-leader", healed by NOTHING, Procedure
        => cluster.operator().queue("impair a leader", impairment::impair_leader);

    /// The object store denies all uploads, listings or deletions for longer than a period. The status must say so.
    StallDuties = "stall-duties", healed by NOTHING, Procedure
        => cluster.operator().queue("stall the duties", stalled_duties::stall_duties);

    /// A node misses writes to all groups, and must catch up behind a bottleneck.
    SlowCatchUp {
        /// The node.
        target: Target = "{}",
        /// Bytes a second of the bottleneck.
        per_second: u64 = "at {}Bps",
    } = "slow-catch-up", healed by NOTHING, Procedure
        => cluster.operator().queue("catch up over a slow link", |it| slow_network::slow_catch_up(it, target.clone(), *per_second));

    /// All nodes restart while name lookups are slow, and must accept writes again.
    RestartWithSlowDns {
        /// The time of each lookup.
        by: Duration = "by {}",
    } = "restart-with-slow-dns", healed by NOTHING, Procedure
        => cluster.operator().queue("restart with slow name lookups", |it| slow_network::restart_with_slow_dns(it, *by));

    /// A majority of the voters is down for a while. The other nodes must reject writes in time.
    StopMajority = "stop-majority", healed by NOTHING, Procedure
        => cluster.operator().queue("stop a majority", outage::stop_majority);

    /// Nodes or links fail behind a load balancer. The nodes that serve most groups must be ready, and no others.
    RouteByReadiness = "route-by-readiness", healed by NOTHING, Procedure
        => cluster.operator().queue("route by readiness", readiness::route_by_readiness);

    /// A node is replaced, and others are evicted as soon as all are ready. Every group must accept writes.
    EvictWithinBudget(target: Target) = "evict-within-budget", healed by NOTHING, Procedure
        => cluster.operator().queue("evict within the budget", |it| readiness::evict_within_budget(it, target.clone()));

    /// A node that reaches no peer asks to quarantine its data, and must keep it.
    DenyQuarantine(target: Target) = "deny-quarantine", healed by NOTHING, Procedure
        => cluster.operator().queue("deny a quarantine", |it| quarantine::deny_quarantine(it, target.clone()));

    /// A node is stopped, and its journal is inspected.
    InspectJournal(target: Target) = "inspect-journal", healed by NOTHING, Procedure
        => cluster.operator().queue("inspect a journal", |it| inspection::inspect_journal(it, target.clone()));

    /// An operator writes data that exceeds `cold.hot_age`, `cold.hot_stream` and `cold.hot_group` in turn.
    ExceedTieringLimits = "exceed-tiering-limits", healed by NOTHING, Procedure
        => cluster.operator().queue("exceed the tiering limits", tiering::exceed_tiering_limits);

    // Clocks.

    /// The wall clock has a fixed offset.
    ClockSkew {
        /// The nodes.
        target: Target = "{}",
        /// Milliseconds ahead of the true time; negative: behind.
        by_ms: i64 = "by {}ms",
    } = "clock-skew", healed by CLOCK => cluster.each(target, |it| it.clock.skew(*by_ms));

    /// The clocks run fast or slow; the monotonic clock by at most 1 %.
    ClockDrift {
        /// The nodes.
        target: Target = "{}",
        /// Parts in a million too fast; negative: too slow.
        ppm: i64 = "by {}ppm",
    } = "clock-drift", healed by CLOCK => cluster.each(target, |it| {
        it.clock.drift(*ppm);
        cluster.engine().set_drift(it.host, (*ppm).clamp(-10_000, 10_000));
    });

    /// The wall clock jumps forward or back.
    ClockJump {
        /// The nodes.
        target: Target = "{}",
        /// Milliseconds, forward or back.
        by_ms: i64 = "by {}ms",
    } = "clock-jump", healed by CLOCK => cluster.each(target, |it| it.clock.jump(*by_ms));

    // The cold store.

    /// The object store is unreachable.
    ColdOut = "cold-out", healed by COLD_STORE => cluster.change_cold(|faults| faults.out = true);

    /// The object store rejects the credentials of a node.
    RevokeStore {
        /// The nodes.
        target: Target = "{}",
        /// Whether they can still read and list.
        only_writes: bool = "only-writes",
    } = "revoke-store", healed by COLD_STORE => cluster.each(target, |it| it.store_access.revoke(*only_writes));

    /// The object store denies some kinds of requests, as the policy of an S3 bucket may.
    DenyStore {
        /// The nodes.
        target: Target = "{}",
        /// Uploads.
        puts: bool = "puts",
        /// Reads.
        gets: bool = "gets",
        /// Listings.
        lists: bool = "lists",
        /// Deletions.
        deletes: bool = "deletes",
    } = "deny-store", healed by COLD_STORE => cluster.each(target, |it| {
        it.store_access.deny(Denied { puts: *puts, gets: *gets, lists: *lists, deletes: *deletes });
    });

    /// Object store requests take longer.
    SlowCold {
        /// Added to every call.
        by: Duration = "by {}",
    } = "slow-cold", healed by COLD_STORE => cluster.change_cold(|faults| faults.slow = *by);

    /// Object store requests fail, some after taking effect.
    ColdFails {
        /// Without effect, of a million.
        before_ppm: u32 = "before {}ppm",
        /// With their full effect, of a million.
        after_ppm: u32 = "after {}ppm",
    } = "cold-fails", healed by COLD_STORE => cluster.change_cold(|faults| {
        faults.fail_before_chance = probability(*before_ppm);
        faults.fail_after_chance = probability(*after_ppm);
    });

    /// Object store reads return a flipped bit or are truncated; the stored objects stay intact.
    ColdLies {
        /// Of a million.
        ppm: u32 = "{}ppm",
    } = "cold-lies", healed by COLD_STORE => cluster.change_cold(|faults| faults.flip_chance = probability(*ppm));

    // Repairs.

    /// Stopped nodes are started.
    Restart(target: Target) = "restart", healed by NOTHING, Repair => cluster.each(target, |it| cluster.boot(it.id));

    /// Suspended processes resume.
    Thaw(target: Target) = "thaw", healed by NOTHING, Repair
        => cluster.each(target, |it| it.thaw(cluster.engine()));

    /// All network faults end.
    Heal = "heal", healed by NOTHING, Repair => cluster.repair_network();

    /// All disk faults end. Lost and corrupt data is not restored.
    MendDisk(target: Target) = "mend-disk", healed by NOTHING, Repair
        => cluster.each(target, |it| cluster.repair_disk(it));

    /// Clocks are reset to the true time.
    MendClock(target: Target) = "mend-clock", healed by NOTHING, Repair
        => cluster.each(target, |it| cluster.repair_clock(it));

    /// All object store faults end.
    MendCold = "mend-cold", healed by NOTHING, Repair => cluster.repair_cold();

    /// All faults end, and all nodes are started.
    Mend = "mend", healed by NOTHING, Repair => cluster.repair_all();
}
