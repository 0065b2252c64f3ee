//! The background tasks of the service. They are boxed here, because an `async` function is compiled in the crate that polls it.

use futures_util::future::BoxFuture;

use super::{Service, buckets, forks, reachability};

/// A task that has not been spawned yet.
pub type Task = BoxFuture<'static, ()>;

pub fn forget_idle_quotas(service: &Service) -> Task {
    Box::pin(service.quotas.clone().forget_idle())
}

pub fn follow_revocations(service: &Service) -> Task {
    Box::pin(service.revocations.clone().run())
}

pub fn finish_bucket_deletions(service: &Service) -> Task {
    Box::pin(buckets::finish_deletions(service.buckets.clone()))
}

pub fn drop_stalled_uploads(service: &Service) -> Task {
    Box::pin(service.reader.clone().drop_stalled_uploads())
}

pub fn reconcile_forks(service: &Service) -> Task {
    Box::pin(forks::reconcile(service.forks.clone()))
}

pub fn narrow_forks(service: &Service) -> Task {
    Box::pin(forks::narrow_periodically(service.forks.clone()))
}

pub fn check_store(service: &Service) -> Task {
    Box::pin(service.store_check.clone().run())
}

pub fn watch_fitness(service: &Service) -> Task {
    Box::pin(service.fitness.clone().run())
}

pub fn watch_reachability(service: &Service) -> Task {
    Box::pin(reachability::watch(service.leaders.clone(), service.waiters.clone()))
}
