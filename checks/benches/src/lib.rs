//! Shared benchmark code: a closed loop of callers, repetitions, a second process, and one output line per measurement.
//!
//! Each line on standard output has the tab-separated fields `RESULT`, case, metric, unit, median, minimum, maximum and
//! repetitions. `REPS` (5) is the number of repetitions, and `LOOP_MS` (1000) the duration of one loop. `ONLY` selects
//! measurements by comma-separated substrings of `case call x1 `. Results depend strongly on the machine, so compare
//! ratios within one run.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a benchmark reports by failing

pub mod bare;
pub mod baseline;
pub mod callgrind;
mod order;
pub mod pool;
pub mod process;

use std::ffi::OsStr;
use std::fmt::Display;
use std::future::Future;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, Grain, GrainContext, GrainError, Kind, Reply,
};

pub use self::order::Order;

/// The size of every payload in bytes.
pub const PAYLOAD: usize = 64;
/// Calls in flight.
pub const IN_FLIGHT: [usize; 3] = [1, 100, 1_000];

/// A number that is echoed.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Number {
    /// An arbitrary value.
    #[prost(uint64, tag = "1")]
    pub value: u64,
}

impl prost::Name for Number {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Number";
}

/// A number that is sent one-way.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Told {
    /// An arbitrary value.
    #[prost(uint64, tag = "1")]
    pub value: u64,
}

impl prost::Name for Told {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Told";
}

/// A payload that is echoed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Echo {
    /// Arbitrary bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub payload: bytes::Bytes,
}

impl prost::Name for Echo {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Echo";
}

impl Echo {
    /// Creates a message of [`PAYLOAD`] bytes.
    #[must_use]
    pub fn new() -> Self {
        Self { payload: bytes::Bytes::from_static(&[7; PAYLOAD]) }
    }
}

/// Echoes a [`Number`], and accepts a [`Told`] without a reply.
#[derive(Debug, Default)]
pub struct NumberGrain(u64);

impl Grain for NumberGrain {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        if call.is::<Told>() {
            self.0 = self.0.wrapping_add(call.decode::<Told>()?.value);
            return Reply::empty();
        }
        let number = call.decode::<Number>()?;
        self.0 = self.0.wrapping_add(number.value);
        Reply::message(&number)
    }
}

/// Reads a number from an environment variable.
#[must_use]
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Returns the number of repetitions of each measurement.
#[must_use]
pub fn repetitions() -> u64 {
    setting("REPS", 5)
}

/// Returns the indexes below `count`, in the opposite order in every second round.
pub fn alternating(round: u64, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |index| if round.is_multiple_of(2) { index } else { count - 1 - index })
}

/// Returns whether `ONLY` selects this case.
#[must_use]
pub fn wanted(case: &str) -> bool {
    std::env::var("ONLY").map_or(true, |only| only.split(',').any(|part| case.contains(part)))
}

/// Runs `main` as a task on a runtime with two worker threads.
pub fn run<T: Send + 'static>(main: impl Future<Output = T> + Send + 'static) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let result = runtime.block_on(async { tokio::spawn(main).await.unwrap() });
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

/// Prints one measurement.
pub fn report(case: impl Display, metric: impl Display, unit: &str, mut values: Vec<f64>) {
    values.sort_by(f64::total_cmp);
    let median = values[values.len() / 2];
    let least = values[0];
    let greatest = values[values.len() - 1];
    println!("RESULT\t{case}\t{metric}\t{unit}\t{median:.3}\t{least:.3}\t{greatest:.3}\t{}", values.len());
}

/// The result of one closed loop.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// The throughput in calls per second.
    pub per_second: f64,
    /// The median latency in microseconds.
    p50: f64,
    /// The 99th percentile of the latency in microseconds.
    pub p99: f64,
}

const WARMING: u8 = 0;
const COUNTING: u8 = 1;
const DONE: u8 = 2;

/// `in_flight` tasks, each with one call at a time; `caller(i)` makes the calls of task `i`.
pub async fn closed_loop<C, F>(in_flight: usize, caller: impl Fn(usize) -> C) -> Load
where
    C: FnMut() -> F + Send + 'static,
    F: Future<Output = ()> + Send,
{
    let phase = Arc::new(AtomicU8::new(WARMING));
    // With one caller every call is timed; under load only one in eight, to keep the clock overhead low.
    let sampled = if in_flight == 1 { 1 } else { 8 };
    let tasks: Vec<_> = (0..in_flight)
        .map(|index| {
            let phase = Arc::clone(&phase);
            let mut call = caller(index);
            tokio::spawn(async move {
                let mut calls = 0_u64;
                let mut counted = 0_u64;
                let mut latencies = Vec::<f64>::new();
                loop {
                    calls += 1;
                    let began = calls.is_multiple_of(sampled).then(Instant::now);
                    call().await;
                    match phase.load(Ordering::Relaxed) {
                        WARMING => {}
                        COUNTING => {
                            counted += 1;
                            latencies.extend(began.map(|began| began.elapsed().as_secs_f64() * 1e6));
                        }
                        _ => return (counted, latencies),
                    }
                }
            })
        })
        .collect();
    // The loop is timed by its own thread, which busy workers cannot delay.
    let clock = Arc::clone(&phase);
    let seconds = tokio::task::spawn_blocking(move || {
        std::thread::sleep(Duration::from_millis(200));
        clock.store(COUNTING, Ordering::Relaxed);
        let began = Instant::now();
        std::thread::sleep(Duration::from_millis(setting("LOOP_MS", 1_000)));
        clock.store(DONE, Ordering::Relaxed);
        began.elapsed().as_secs_f64()
    });
    let seconds = seconds.await.unwrap();
    let mut calls = 0;
    let mut latencies = Vec::new();
    for task in tasks {
        let (counted, timed) = task.await.unwrap();
        calls += counted;
        latencies.extend(timed);
    }
    latencies.sort_by(f64::total_cmp);
    let quantile = |part: f64| latencies.get((latencies.len() as f64 * part) as usize).copied().unwrap_or(f64::NAN);
    Load { per_second: calls as f64 / seconds, p50: quantile(0.5), p99: quantile(0.99) }
}

/// Measures calls at each concurrency in `counts`.
pub async fn calls<C, F>(case: &str, counts: &[usize], caller: impl Fn(usize) -> C)
where
    C: FnMut() -> F + Send + 'static,
    F: Future<Output = ()> + Send,
{
    for &in_flight in counts {
        if !wanted(&format!("{case} call x{in_flight} ")) {
            continue;
        }
        let mut loads = Vec::new();
        for _ in 0..repetitions() {
            loads.push(closed_loop(in_flight, &caller).await);
        }
        report_loads(case, in_flight, &loads);
    }
}

/// Measures two cases alternately, and reports the throughput of the first relative to the second. They take turns to
/// begin a round.
pub async fn compare_calls<C, F, D, G>(
    counts: &[usize],
    (case, caller): (&str, impl Fn(usize) -> C),
    (other, other_caller): (&str, impl Fn(usize) -> D),
) where
    C: FnMut() -> F + Send + 'static,
    F: Future<Output = ()> + Send,
    D: FnMut() -> G + Send + 'static,
    G: Future<Output = ()> + Send,
{
    for &in_flight in counts {
        if !wanted(&format!("{case} call x{in_flight} ")) {
            continue;
        }
        let mut loads = Vec::new();
        let mut others = Vec::new();
        for round in 0..repetitions() {
            if round.is_multiple_of(2) {
                loads.push(closed_loop(in_flight, &caller).await);
                others.push(closed_loop(in_flight, &other_caller).await);
            } else {
                others.push(closed_loop(in_flight, &other_caller).await);
                loads.push(closed_loop(in_flight, &caller).await);
            }
        }
        report_loads(case, in_flight, &loads);
        report_loads(other, in_flight, &others);
        let ratios = loads.iter().zip(&others).map(|(load, other)| load.per_second / other.per_second);
        report(case, format_args!("call x{in_flight} throughput relative to {other}"), "times", ratios.collect());
    }
}

fn report_loads(case: &str, in_flight: usize, loads: &[Load]) {
    let column = |of: fn(&Load) -> f64| loads.iter().map(of).collect();
    report(case, format_args!("call x{in_flight} throughput"), "op/s", column(|load| load.per_second));
    report(case, format_args!("call x{in_flight} p50"), "us", column(|load| load.p50));
    report(case, format_args!("call x{in_flight} p99"), "us", column(|load| load.p99));
}

/// Starts a member that listens on a free port if that of `listen` is 0.
pub async fn start_member(kind: Kind, listen: &str, seeds: &[&str]) -> (Cluster, ClusterContext) {
    let config = ClusterConfig::builder("bench").kind(kind).listen(listen).seeds(seeds.iter().copied());
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

/// A second process of this program, started with an argument. Dropping it kills the process.
#[derive(Debug)]
pub struct OtherProcess {
    child: Child,
    /// The first line of its output.
    pub said: String,
}

impl OtherProcess {
    /// Starts the process and waits for its first line of output.
    #[must_use]
    pub fn start(argument: &str) -> Self {
        Self::start_build(std::env::current_exe().unwrap(), argument)
    }

    /// Like [`start`](Self::start), with another build of this program.
    #[must_use]
    pub fn start_build(program: impl AsRef<OsStr>, argument: &str) -> Self {
        Self::spawn(Command::new(program).arg(argument))
    }

    /// Like [`start`](Self::start), at the lowest CPU priority, so that it affects the others almost as little as if it
    /// ran on another machine.
    #[must_use]
    pub fn start_behind(argument: &str) -> Self {
        Self::spawn(Command::new("nice").args(["-n", "19"]).arg(std::env::current_exe().unwrap()).arg(argument))
    }

    /// Like [`start`](Self::start), under [`callgrind`].
    #[must_use]
    pub fn start_counted(argument: &str) -> Self {
        Self::spawn(callgrind::paused().arg(argument))
    }

    fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut said = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut said).unwrap();
        Self { child, said: said.trim().to_owned() }
    }

    /// Returns its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Closes its standard input, and waits until it exits.
    pub fn end(mut self) {
        drop(self.child.stdin.take());
        assert!(self.child.wait().unwrap().success(), "{} has failed", self.said);
    }
}

impl Drop for OtherProcess {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Returns the argument of [`OtherProcess::start`], in the child process.
#[must_use]
pub fn argument() -> Option<String> {
    // cargo adds `--bench`.
    std::env::args().skip(1).find(|argument| !argument.starts_with("--"))
}

/// Prints the first line of the child process.
pub fn say(line: impl Display) {
    println!("{line}");
    std::io::stdout().flush().unwrap();
}

/// Resident memory of this process, in bytes.
#[must_use]
pub fn resident() -> f64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split_whitespace().nth(1).unwrap().parse::<f64>().unwrap() * 4_096.0
}
