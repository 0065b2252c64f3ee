//! Earlier names of public items, for programs that use them. `sim/tests/integration/compat.rs` is one.
//!
//! The module of each present name re-exports its part of this file.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::cluster::operator::erasure::Files;
use crate::engine::Control;
use crate::environment::EngineHandle;
use net::rng::RngSource;
use node::admin_api::Erasure;

macro_rules! renamed {
    ($($visible:vis mod $module:ident { $($old:ident $(<$of:ident>)? = $new:path),* $(,)? })*) => {$(
        #[doc(hidden)]
        $visible mod $module {
            $(
                #[deprecated]
                #[doc(hidden)]
                pub type $old $(<$of>)? = $new;
            )*
        }
    )*};
}
renamed! {
    pub(crate) mod clock { FalseClock = crate::clock::SimulatedClock }
    pub(crate) mod cold { FalseCold = crate::cold::SimulatedColdStore }
    pub(crate) mod disk { FalseDisk = crate::disk::SimulatedDisk, Astray = crate::disk::MisdirectedWrite }
    pub(crate) mod engine { Seat = crate::engine::PartId, Why = crate::engine::HaltReason }
    pub(crate) mod fault { Whom = crate::cluster::fault::Target, NotAFault = crate::cluster::fault::ParseFaultError }
    pub(crate) mod index { FalseIndex = crate::index::SimulatedIndex }
    pub mod tell { Tell = crate::events::EventSink }
    pub(crate) mod trace { Kept = crate::trace::TraceBuffer, Written<W> = crate::trace::TraceWriter<W> }
}

#[cfg(feature = "sdk")]
renamed! {
    pub(crate) mod s3 { FalseS3 = crate::s3::SimulatedS3, Trouble = crate::s3::RequestFault }
}

/// Each row is an earlier module and item, and the present ones.
macro_rules! renamed_invariants {
    ($($old:ident::$old_item:ident = $new:ident::$new_item:ident,)*) => {$(
        #[deprecated]
        #[doc(hidden)]
        pub mod $old {
            pub use crate::invariant::$new::{$new_item as $old_item, *};
        }
        #[doc(hidden)]
        pub use crate::invariant::$new::$new_item as $old_item;
    )*};
}

pub(crate) mod invariant {
    renamed_invariants! {
        cold_keeps_what_is_referred_to::cold_keeps_what_is_referred_to = object_reference_integrity::object_reference_integrity,
        cold_stays_for_the_grace::ColdStaysForTheGrace = object_grace_period::ObjectGracePeriod,
        committed_is_on_a_majority::committed_is_on_a_majority = commit_durability::commit_durability,
        committed_never_changes::CommittedNeverChanges = commit_immutability::CommitImmutability,
        enough_copies::enough_copies = catch_up_before_promotion::catch_up_before_promotion,
        flushed_is_durable::flushed_is_durable = flush_durability::flush_durability,
        forks_leak_nothing::forks_leak_nothing = no_fork_leaks::no_fork_leaks,
        leases_are_promised::LeasesArePromised = lease_safety::LeaseSafety,
        log_terms_grow::LogTermsGrow = log_term_monotonicity::LogTermMonotonicity,
        nothing_goes_back::NothingGoesBack = raft_state_monotonicity::RaftStateMonotonicity,
        only_members_count::only_members_count = match_index_accuracy::match_index_accuracy,
        same_applied_same_digest::SameAppliedSameDigest = state_machine_safety::StateMachineSafety,
    }
}

/// The module [`environment`](crate::environment).
pub mod world {
    pub use crate::cluster::links::Links as Wires;
    pub use crate::environment::Hosts;

    #[deprecated]
    #[doc(hidden)]
    pub type Hand = crate::environment::EngineHandle;
}

macro_rules! renamed_methods {
    ($($(#[$attribute:meta])* $type:ty { $($old:ident = $new:ident($($argument:ident: $of:ty),*) $(-> $result:ty)?),* $(,)? })*) => {$(
        $(#[$attribute])*
        impl $type {$(
            #[deprecated]
            #[doc(hidden)]
            pub fn $old(&self $(, $argument: $of)*) $(-> $result)? {
                self.$new($($argument),*)
            }
        )*}
    )*};
}
renamed_methods! {
    Control { dice = rng() -> RngSource }
    EngineHandle { dice = rng() -> RngSource }
    crate::clock::SimulatedClock { mend = repair() }
    crate::cold::SimulatedColdStore { mend = repair() }
    crate::disk::SimulatedDisk { mend = repair(), surely_left = durable_snapshot(rng: &RngSource) -> Self }
    crate::events::EventSink { line = record(word: u64, line: std::fmt::Arguments<'_>) }
    crate::cluster::fault::Fault { mends = is_repair() -> bool, may_end_a_node = may_stop_node() -> bool }
    crate::index::SimulatedIndex { mend = repair() }
    crate::turmoil::Engine { hand = handle() -> EngineHandle, wires = links() -> std::sync::Arc<dyn crate::cluster::links::Links> }
    #[cfg(madsim)]
    crate::madsim::Engine { hand = handle() -> EngineHandle, wires = links() -> std::sync::Arc<dyn crate::cluster::links::Links> }
    #[cfg(feature = "rocks")]
    crate::index::SimulatedIndex { beside_rocksdb = compare_with_rocksdb() }
    #[cfg(feature = "sdk")]
    crate::s3::SimulatedS3 { mend = repair(), met = occurrences(fault: crate::s3::RequestFault) -> u64 }
}

impl crate::cluster::fault::Fault {
    #[deprecated]
    #[doc(hidden)]
    pub fn whom_mut(&mut self) -> Vec<&mut crate::cluster::fault::Target> {
        self.targets_mut()
    }
}

impl EngineHandle {
    #[deprecated]
    #[doc(hidden)]
    pub fn on(hosts: impl crate::environment::Hosts + 'static) -> Self {
        Self::new(hosts)
    }
}

impl<W: std::io::Write + Send> crate::trace::TraceWriter<W> {
    #[deprecated]
    #[doc(hidden)]
    pub fn to(out: W) -> Self {
        Self::new(out)
    }
}

impl crate::events::EventSink {
    #[deprecated]
    #[doc(hidden)]
    pub fn to(record: impl Fn(u64, std::fmt::Arguments<'_>) + Send + Sync + 'static) -> Self {
        Self::new(record)
    }

    #[deprecated]
    #[doc(hidden)]
    pub fn on(engine: impl Into<EngineHandle>, host: crate::engine::HostId) -> Self {
        Self::for_host(engine, host)
    }

    #[deprecated]
    #[doc(hidden)]
    pub fn nobody() -> Self {
        Self::none()
    }
}

/// Methods of [`Cluster`] that have become functions. Each row is the path of one, and its other arguments.
macro_rules! moved_methods {
    ($($actor:ident::$file:ident::$name:ident($($argument:ident: $of:ty),*) $(.$wait:tt)? $(-> $result:ty)?;)*) => {
        impl Cluster {$(
            moved_methods!(@$($wait)? $name($($argument: $of),*) ($($result)?) crate::cluster::$actor::$file::$name);
        )*}
    };
    (@$name:ident($($argument:ident: $of:ty),*) ($($result:ty)?) $new:path) => {
        #[doc(hidden)]
        pub fn $name(&self $(, $argument: $of)*) $(-> $result)? { $new(self $(, $argument)*) }
    };
    (@$wait:tt $name:ident($($argument:ident: $of:ty),*) ($($result:ty)?) $new:path) => {
        #[doc(hidden)]
        pub async fn $name(&self $(, $argument: $of)*) $(-> $result)? { $new(self $(, $argument)*).await }
    };
}

moved_methods! {
    checks::backup_history::backed_up_revocations() -> node::access::Revoked;
    checks::backup_history::backup_since(since_ms: u64).await -> Option<(node::config::Config, std::sync::Arc<dyn storage::cold::ColdStore>, Option<node::identity::UniqueId>)>;
    checks::backup_history::check_backup_on_request().await -> bool;
    checks::backup_history::check_random_restore().await;
    checks::backup_history::check_restored_to(at_ms: u64, lost_ms: u64);
    checks::backup_history::restorable_time(era: usize, end_ms: u64).await -> Option<u64>;
    checks::backup_history::stop_as_planned().await;
    checks::backup_history::wait_for_restorable_period().await;
    checks::chunks::check_chunks().await;
    checks::chunks::unrepaired_chunk() -> Option<String>;
    checks::chunks::untiered_chunk() -> Option<String>;
    checks::cold::cold_store_problem() -> Option<String>;
    checks::compaction::uncompacted_segment() -> Option<String>;
    checks::convergence::exempts_repair().await -> bool;
    checks::convergence::pending() -> Option<String>;
    checks::convergence::pending_up_to(marks: &BTreeMap<u32, u64>) -> Option<String>;
    checks::convergence::placement_problem().await -> Option<String>;
    checks::convergence::unreplaced_voter() -> Option<String>;
    checks::duties::reported_stalls() -> u64;
    checks::durability::check_durability().await;
    checks::leaks::leaked_fork_state() -> Option<String>;
    checks::leaks::leaked_subscription_state() -> Option<String>;
    checks::leaks::leftover() -> Option<String>;
    checks::watch::observations() -> (u64, u64);
    checks::watch::watch().await;
    operator::erasure::await_periodic_erasure().await -> Erasure;
    operator::erasure::erase().await -> Erasure;
    operator::erasure::erasure_status().await -> Erasure;
    operator::erasure::files_after(erasure: &Erasure).await -> (Files, Files);
    operator::restore::finish_restore();
    operator::restore::lose_all();
    operator::restore::prepare_restore().await -> Result<(), String>;
    operator::restore::prepare_restore_to(at_ms: Option<u64>).await -> Result<(), String>;
    operator::restore::record_rollback();
    operator::restore::restart_restored().await;
    operator::restore::restore_twice_at_once().await -> [Result<u64, String>; 2];
    operator::restore::restore_while_running().await -> Result<(), String>;
}

impl Cluster {
    #[doc(hidden)]
    pub async fn stored_files(&self) -> Files {
        <[Files; 2]>::from(self.files_after(&Erasure::default()).await).concat()
    }
}

macro_rules! methods_of_operator {
    ($($name:ident -> $result:ty;)*) => {
        impl Cluster {$(
            #[doc(hidden)]
            pub fn $name(&self) -> $result { self.operator().$name() }
        )*}
    };
}

methods_of_operator! {
    unfinished_procedure -> Option<String>;
    unfinished_operation -> Option<String>;
    completed_procedures -> BTreeMap<&'static str, u64>;
}
