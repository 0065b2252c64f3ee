//! The workloads of the comparison. Each measures a cost, so lower is better.

use std::time::{Duration, Instant};

use net::rt;

use super::results::{Rate, Sample};
use super::system::{Deployment, System};
use super::waiting::{self, LiveMode};
use super::{client, jobs};
use crate::cpu_timer::CpuTimer;
use crate::load::{Load, stream_name};
use crate::subscriber::TOKEN_BYTES;
use crate::{KIB, live, median, responses, tokens, write_large};

/// Measured rounds, after one to warm up.
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);

/// A round of reads repeats them for at least this long.
const READ_ROUND: Duration = Duration::from_millis(300);

const REPLAY_MESSAGES: u64 = 100_000;

const TOKEN_STREAMS: usize = 1000;
/// Per stream and round.
const TOKENS: u64 = 5;

/// The default of `cold.hot_stream`, and a time longer than that of `cold.every`.
const HOT_STREAM_MIB: usize = 64;
const TIERING_INTERVAL: Duration = Duration::from_secs(6);

#[derive(Clone, Copy)]
pub(super) enum Workload {
    /// CPU per append of 1 KiB to 100 streams.
    Appends { connections: usize },
    /// CPU per message for one reader of small messages, which were appended one by one to the streams in turn.
    Replay { streams: usize },
    /// The same for finished responses: JSON streams that were written with a live reader each, and then closed.
    Responses,
    /// CPU for a worker to claim, read and acknowledge a message.
    Jobs,
    /// CPU per GiB for one reader of a stream that was written in appends of 64 KiB.
    CatchUp { mib: usize },
    /// CPU per small message at a fixed rate, with one writer and one SSE reader for each stream.
    Tokens,
    /// CPU per event for 1,000 SSE readers of one stream.
    FanOut,
    /// Memory per waiting reader.
    Waiting(LiveMode),
}

impl Workload {
    /// The unit of the cost.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Appends { .. } | Self::Tokens | Self::FanOut | Self::Jobs => "µs",
            Self::Replay { .. } | Self::Responses => "ns",
            Self::CatchUp { .. } => "ms",
            Self::Waiting(_) => "KiB",
        }
    }

    /// The samples of each deployment.
    pub(super) async fn measure(self, deployments: &[Deployment]) -> Vec<Vec<Sample>> {
        match self {
            Self::Appends { connections } => appends(deployments, connections).await,
            Self::Replay { streams } => replay(deployments, streams).await,
            Self::CatchUp { mib } => catch_up(deployments, mib).await,
            Self::Responses => replay_responses(deployments).await,
            Self::Jobs => work_off_jobs(deployments).await,
            Self::Tokens => stream_tokens(deployments).await,
            Self::FanOut => fan_out(deployments).await,
            Self::Waiting(mode) => memory(deployments, mode).await,
        }
    }
}

/// Runs rounds in turns, and discards the first of each deployment. A round gets the deployment's position.
async fn in_turns(deployments: &[Deployment], mut round: impl AsyncFnMut(usize) -> Sample) -> Vec<Vec<Sample>> {
    let mut samples = vec![Vec::new(); deployments.len()];
    for number in 0..=ROUNDS {
        for (at, samples) in samples.iter_mut().enumerate() {
            let sample = round(at).await;
            samples.extend((number > 0).then_some(sample));
        }
    }
    samples
}

async fn appends(deployments: &[Deployment], connections: usize) -> Vec<Vec<Sample>> {
    let load = Load {
        connections,
        span: ROUND,
        ..Load::default()
    };
    for deployment in deployments {
        deployment.create(load.streams).await;
    }
    let mut acknowledged = vec![0; deployments.len()];
    let round = async |at: usize| {
        let timer = CpuTimer::start(&deployments[at].servers);
        let run = client::append(&deployments[at], load, u64::MAX).await;
        acknowledged[at] += run.count();
        Sample {
            cost: timer.elapsed_us() as f64 / run.count() as f64,
            rate: Some(Rate::Messages(run.per_second(run.count()))),
            p99_us: Some(run.latency_us(99.0)),
        }
    };
    let samples = in_turns(deployments, round).await;
    for (deployment, messages) in deployments.iter().zip(acknowledged) {
        deployment.verify(load.streams, messages, load.body).await;
    }
    samples
}

async fn work_off_jobs(deployments: &[Deployment]) -> Vec<Vec<Sample>> {
    for deployment in deployments {
        jobs::prepare(deployment).await;
    }
    in_turns(deployments, async |at| jobs::round(&deployments[at], ROUND).await).await
}

async fn replay(deployments: &[Deployment], streams: usize) -> Vec<Vec<Sample>> {
    let mut bytes = Vec::new();
    for deployment in deployments {
        bytes.push(append_for_replay(deployment, streams).await);
    }
    measure_replay(deployments, streams, &bytes).await
}

async fn replay_responses(deployments: &[Deployment]) -> Vec<Vec<Sample>> {
    let streams = (REPLAY_MESSAGES / responses::TOKENS) as usize;
    let mut bytes = Vec::new();
    for deployment in deployments {
        bytes.push(match deployment.system {
            System::Holdfast | System::Baseline | System::Electric => {
                responses::write(&deployment.servers, streams).await;
                (streams * responses::ARRAY_BYTES) as u64
            }
            System::Redis | System::JetStream(..) => append_for_replay(deployment, streams).await,
        });
    }
    rt::sleep(responses::JOIN_DELAY).await;
    measure_replay(deployments, streams, &bytes).await
}

/// Returns the sum of the payloads.
async fn append_for_replay(deployment: &Deployment, streams: usize) -> u64 {
    let load = Load {
        streams,
        connections: 100,
        body: TOKEN_BYTES,
        span: Duration::MAX,
        ..Load::default()
    };
    deployment.create(streams).await;
    client::append(deployment, load, REPLAY_MESSAGES).await;
    deployment.verify(streams, REPLAY_MESSAGES, load.body).await;
    REPLAY_MESSAGES * load.body as u64
}

/// `bytes` is what each deployment returns for all streams.
async fn measure_replay(deployments: &[Deployment], streams: usize, bytes: &[u64]) -> Vec<Vec<Sample>> {
    wait_until_idle(deployments, ROUND).await;
    let round = async |at: usize| {
        let reads = read_repeatedly(&deployments[at], streams, bytes[at]).await;
        let messages = reads.bytes / bytes[at] as f64 * REPLAY_MESSAGES as f64;
        Sample {
            cost: reads.cpu_us * 1e3 / messages,
            rate: Some(Rate::Messages(messages / reads.seconds)),
            p99_us: None,
        }
    };
    in_turns(deployments, round).await
}

async fn catch_up(deployments: &[Deployment], mib: usize) -> Vec<Vec<Sample>> {
    for deployment in deployments {
        write_large(&deployment.servers[0].authority, &stream_name(0), mib, 64 * KIB).await;
    }
    let is_tiered = mib > HOT_STREAM_MIB;
    wait_until_idle(deployments, if is_tiered { TIERING_INTERVAL } else { ROUND }).await;
    let round = async |at: usize| {
        let reads = read_repeatedly(&deployments[at], 1, (mib * KIB * KIB) as u64).await;
        let gib = reads.bytes / (KIB * KIB * KIB) as f64;
        Sample {
            cost: reads.cpu_us / 1e3 / gib,
            rate: Some(Rate::Gib(gib / reads.seconds)),
            p99_us: None,
        }
    };
    in_turns(deployments, round).await
}

async fn stream_tokens(deployments: &[Deployment]) -> Vec<Vec<Sample>> {
    let mut writers = Vec::new();
    for deployment in deployments {
        writers.push(tokens::create_writers(&deployment.servers, TOKEN_STREAMS).await);
    }
    let round = async |at: usize| {
        let step = tokens::run(&deployments[at].servers, &writers[at], TOKENS, ROUND).await;
        Sample {
            cost: step.cpu_us_per_message,
            rate: Some(Rate::Messages(step.delivered_per_second)),
            p99_us: Some(step.p99_us),
        }
    };
    let samples = in_turns(deployments, round).await;
    // An overloaded server forms larger batches, which would lower its cost.
    let offered = TOKENS as f64 * TOKEN_STREAMS as f64 / ROUND.as_secs_f64();
    for (deployment, samples) in deployments.iter().zip(&samples) {
        let rates = samples.iter().filter_map(|sample| sample.rate);
        let (system, rate) = (deployment.system, median(rates.map(Rate::per_second).collect()));
        assert!(
            rate > 0.9 * offered,
            "{system} delivered {rate:.0} of {offered} tokens per second; use an idle machine and an optimised build"
        );
    }
    samples
}

async fn fan_out(deployments: &[Deployment]) -> Vec<Vec<Sample>> {
    let round = async |at: usize| {
        let delivered = live::fan_out(&deployments[at].servers[0], 1000, ROUND).await;
        Sample {
            cost: delivered.cpu_us_per_event,
            rate: None,
            p99_us: Some(delivered.p99_us),
        }
    };
    in_turns(deployments, round).await
}

/// There is only one round, because a second would reuse the memory of the first.
async fn memory(deployments: &[Deployment], mode: LiveMode) -> Vec<Vec<Sample>> {
    let mut samples = Vec::new();
    for deployment in deployments {
        samples.push(vec![Sample {
            cost: waiting::kib_per_reader(&deployment.servers[0], mode).await,
            rate: None,
            p99_us: None,
        }]);
    }
    samples
}

/// The totals of one round of reads.
struct Reads {
    bytes: f64,
    cpu_us: f64,
    seconds: f64,
}

async fn read_repeatedly(deployment: &Deployment, streams: usize, bytes: u64) -> Reads {
    let (timer, began, mut total) = (CpuTimer::start(&deployment.servers), Instant::now(), 0);
    while began.elapsed() < READ_ROUND {
        deployment.read(streams, bytes).await;
        total += bytes;
    }
    Reads {
        bytes: total as f64,
        cpu_us: timer.elapsed_us() as f64,
        seconds: began.elapsed().as_secs_f64(),
    }
}

/// Waits until the servers have been idle for `span`, so that compaction and tiering don't count as the cost of reads.
async fn wait_until_idle(deployments: &[Deployment], span: Duration) {
    const INTERVAL: Duration = Duration::from_millis(250);
    const IDLE_CPU_US: u64 = 15_000;
    let mut idle_since = Instant::now();
    while idle_since.elapsed() < span {
        let timers: Vec<_> = deployments
            .iter()
            .map(|deployment| CpuTimer::start(&deployment.servers))
            .collect();
        rt::sleep(INTERVAL).await;
        if timers.iter().any(|timer| timer.elapsed_us() > IDLE_CPU_US) {
            idle_since = Instant::now();
        }
    }
}
