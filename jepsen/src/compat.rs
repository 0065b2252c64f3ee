//! Old names of public items, as deprecated aliases. Each module includes its own ones by `deprecated_names!`.

/// Marks an item as the old name of another.
macro_rules! renamed_to {
    ($new:ident: $($old:tt)*) => {
        #[doc(hidden)]
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        $($old)*
    };
}

/// Defines the old names of modules.
macro_rules! renamed_modules {
    ($($old:ident => $new:ident,)*) => {
        $(renamed_to!($new: pub mod $old { pub use super::$new::*; });)*
    };
}

macro_rules! deprecated_names {
    (modules) => {
        #[doc(hidden)]
        #[deprecated = "moved to `checker::bucket_linearizability`"]
        pub mod buckets {
            pub use crate::checker::bucket_linearizability::PROPERTY as LAW;
        }

        #[doc(hidden)]
        #[deprecated = "`Part` is `history::StreamHistory`"]
        pub mod part {
            pub use crate::history::StreamHistory as Part;
        }

        #[doc(hidden)]
        #[deprecated = "`Picture` is `timeline::Timeline`"]
        pub mod picture {
            pub use crate::timeline::{Bar, Line, Mark, Timeline as Picture};
        }
    };

    (verdict) => {
        renamed_to!(Property: pub type Law = Property;);
        renamed_to!(CheckResult: pub type Judgement = CheckResult;);
        renamed_to!(check: pub fn judge(laws: &[Property], history: &History) -> Vec<CheckResult> { check(laws, history) });
    };

    (property) => {
        renamed_to!(PROPERTY: pub const LAW: Property = PROPERTY;);
    };

    (checker) => {
        renamed_modules! {
            nothing_read_that_nobody_wrote => read_integrity,
            acknowledged_appends_stay => append_durability,
            offsets_grow => offset_monotonicity,
            producer_stores_once => producer_idempotence,
            closed_stays_closed => close_finality,
            deleted_stays_deleted => delete_finality,
            snapshots_stand_for_what_came_before => snapshot_consistency,
            local_reads_are_prefixes => consistent_prefix_reads,
            lives_while_used => ttl_expiry,
            ends_at_its_moment => absolute_expiry,
            forgets_as_agreed => retention_enforced,
            log_in_order => log_order,
            buckets_linearizable => bucket_linearizability,
            listings_are_true => listing_consistency,
            answers_as_documented => api_conformance,
            forks_part_ways => fork_isolation,
            forks_begin_as_they_were => fork_prefix_integrity,
            waiting_readers_are_told => live_read_delivery,
            readers_keep_up => live_read_freshness,
            every_client_answered => availability_after_recovery,
            healthy_servers_answer => availability_without_faults,
            something_happened => minimum_activity,
        }
        renamed_to!(PROPERTIES: pub const LAWS: [Property; 19] = {
            // All but `api-conformance`, which came later: the length is part of the type.
            const LATER: usize = 15;
            let mut laws = [PROPERTIES[0]; 19];
            let mut at = 0;
            while at < laws.len() {
                laws[at] = PROPERTIES[if at < LATER { at } else { at + 1 }];
                at += 1;
            }
            laws
        };);
        renamed_to!(log_order: pub mod log {
            pub use super::log_order::{PROPERTY as LAW, check_log as judge_log};
        });
        renamed_to!(property: pub fn law(name: &str) -> Option<Property> { property(name) });
    };

    (linear) => {
        #[doc(hidden)]
        #[deprecated = "use `PROPERTY.name`"]
        pub const LAW: &str = PROPERTY.name;

        renamed_to!(check_stream: pub fn judge_stream(history: &History, stream: &str, budget: Budget) -> Verdict {
            check_stream(history, stream, budget)
        });
    };

    (model) => {
        renamed_to!(StreamState: pub type State = StreamState;);

        impl StreamState {
            renamed_to!(describe: pub fn in_words(&self) -> String { self.describe() });
            renamed_to!(heap_bytes: pub fn bytes_apart(&self) -> usize { self.heap_bytes() });
        }
    };

    (report) => {
        renamed_to!(RunInfo: pub type Circumstances = RunInfo;);
        renamed_to!(describe: pub fn in_words(event: &Event) -> String { describe(event) });
    };

    (history) => {
        renamed_to!(Timestamp: pub type Moment = Timestamp;);
        renamed_to!(BucketAnswer: pub type BucketSaw = BucketAnswer;);
        renamed_to!(Snapshot: pub type Publish = Snapshot;);

        impl History {
            renamed_to!(by_stream: pub fn parts(&self) -> Vec<StreamHistory<'_>> { self.by_stream() });
            renamed_to!(stream: pub fn part<'a>(&'a self, stream: &'a str) -> StreamHistory<'a> { self.stream(stream) });
        }

        impl Event {
            renamed_to!(shows_absence: pub fn finds_none(&self) -> bool { self.shows_absence() });
            renamed_to!(shows_presence: pub fn finds_one(&self) -> bool { self.shows_presence() });
        }

        impl Recorder {
            renamed_to!(begin_recovery: pub fn calm(&self) { self.begin_recovery() });
            renamed_to!(faults_injected: pub fn blows(&self, count: u64) { self.faults_injected(count) });
        }
    };

    (snapshots) => {
        renamed_to!(KnownPrefix: pub type Known = KnownPrefix;);
    };

    (timeline) => {
        impl Timeline {
            renamed_to!(render: pub fn draw(&self, history: &History, judgements: &[CheckResult]) -> String {
                self.render(history, judgements)
            });
        }
    };

    (workload) => {
        renamed_to!(WorkloadKind: pub type Kind = WorkloadKind;);
        renamed_to!(RunState: pub type Stage = RunState;);

        #[doc(hidden)]
        #[expect(non_upper_case_globals, reason = "they were variants")]
        impl WorkloadKind {
            renamed_to!(FencedProducers: pub const Zombies: Self = Self::FencedProducers;);
            renamed_to!(ExpiringStreams: pub const Mortals: Self = Self::ExpiringStreams;);
            renamed_to!(BucketChurn: pub const Bucketeers: Self = Self::BucketChurn;);
            renamed_to!(RecreatingSnapshotters: pub const MortalSnapshotters: Self = Self::RecreatingSnapshotters;);
            renamed_to!(ModelClients: pub const SoleUsers: Self = Self::ModelClients;);
            renamed_to!(Retention: pub const Keepers: Self = Self::Retention;);
            renamed_to!(description: pub fn about(&self) -> &'static str { self.description() });
        }

        renamed_to!(fenced_producers: pub fn zombies(clients: u32) -> Workload { fenced_producers(clients) });
        renamed_to!(expiring_streams: pub fn mortals(clients: u32) -> Workload { expiring_streams(clients) });
        renamed_to!(bucket_churn: pub fn bucketeers(clients: u32) -> Workload { bucket_churn(clients) });
        renamed_to!(recreating_snapshotters: pub fn mortal_snapshotters(clients: u32) -> Workload {
            recreating_snapshotters(clients)
        });
        renamed_to!(model_clients: pub fn sole_users(clients: u32) -> Workload { model_clients(clients) });
        renamed_to!(retention: pub fn keepers(clients: u32) -> Workload { retention(clients) });
        renamed_to!(create_streams: pub async fn opening(client: &mut Client, stage: &RunState) -> bool {
            create_streams(client, stage).await
        });
        renamed_to!(final_reads: pub fn last_look<'a>(client: &'a mut Client, stage: &'a RunState) -> BoxFuture<'a, ()> {
            final_reads(client, stage)
        });

        impl RunState {
            renamed_to!(with_own_stop: pub fn for_one(&self) -> Self { self.with_own_stop() });
            renamed_to!(remove_node: pub fn lose(&self, node: usize) { self.remove_node(node) });
            renamed_to!(present_nodes: pub fn there(&self) -> Vec<usize> { self.present_nodes() });
            renamed_to!(stop: pub fn curtain(&self) { self.stop() });
            renamed_to!(is_stopped: pub fn is_over(&self) -> bool { self.is_stopped() });
        }
    };
}
