//! Jobs that do nothing, from a pull-wake subscription or from a consumer group of Redis.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::results::{Rate, Sample};
use super::system::{Deployment, System};
use super::{client, redis};
use crate::cpu_timer::CpuTimer;
use crate::load::{Load, stream_name};
use crate::pools::{self, EMPTY_JOB_WORKERS};

/// Per worker and round.
const REDIS_JOBS: usize = 300;

pub(super) async fn prepare(deployment: &Deployment) {
    let server = &deployment.servers[0];
    match deployment.system {
        System::Redis => {
            let mut client = redis::Client::connect(&server.authority).await;
            client.create_group(&stream_name(0)).await;
        }
        _ => pools::prepare_empty_jobs(server).await,
    }
}

/// The appends that submit the jobs are not measured.
pub(super) async fn round(deployment: &Deployment, span: Duration) -> Sample {
    let (cost, per_second) = match deployment.system {
        System::Redis => redis_jobs(deployment).await,
        _ => pools::empty_jobs(&deployment.servers[0], span).await,
    };
    Sample {
        cost,
        rate: Some(Rate::Messages(per_second)),
        p99_us: None,
    }
}

/// The CPU time per job in µs, and the jobs per second.
async fn redis_jobs(deployment: &Deployment) -> (f64, f64) {
    let load = Load {
        streams: 1,
        body: 1,
        span: Duration::MAX,
        ..Load::default()
    };
    let jobs = client::append(deployment, load, (EMPTY_JOB_WORKERS * REDIS_JOBS) as u64).await;
    let work = async |worker: usize| {
        let mut client = redis::Client::connect(&deployment.servers[0].authority).await;
        for _ in 0..REDIS_JOBS {
            client.consume(&stream_name(0), &worker.to_string()).await;
        }
    };
    let (timer, began, jobs) = (
        CpuTimer::start(&deployment.servers),
        Instant::now(),
        jobs.count() as f64,
    );
    join_all((0..EMPTY_JOB_WORKERS).map(work)).await;
    (timer.elapsed_us() as f64 / jobs, jobs / began.elapsed().as_secs_f64())
}
