//! Job queues, child jobs and pauses, which need 0.1.5. For earlier versions `.ci/update` replaces this file with
//! `limits/unsupported.rs`. This file may use only the API of 0.1.5.
//!
//! Each client has its own couriers, and repeats a round with each of them. It pauses two queues, adds jobs to both,
//! and resumes them after a while. Members are replaced meanwhile, so one build finds the pauses, the queued jobs and
//! the waiting parents of the other.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::durable::{ChildError, Job, JobLimit};
// The admin API uses these. Compiling that crate for the released version would take longer.
use gristmill::report::internal::{Inspector, Pause, PauseCommand};
use gristmill::{ClusterActor, ClusterContext, Kind, Shutdown, Turn, View};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::files::append;
use crate::node::{TIMEOUT, config, now};
use crate::report::{Report, check, row};
use crate::structs::Seen;

pub(crate) const IS_SUPPORTED: bool = true;

/// For each client. They differ in how long their pauses last.
const COURIERS: u64 = 7;
/// The jobs that a round adds to each queue.
const BATCH: u64 = 2;

/// Long enough that many grains move during a pause.
const PAUSE_TIME: Duration = Duration::from_secs(2);
/// Long enough for the jobs of a round, unless their grain moves.
const RUN_TIME: Duration = Duration::from_secs(1);
/// Longer than the spacing of the rate, so that only `concurrency` keeps steps from overlapping.
const STEP_TIME: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The queue with strict order, which the program pauses.
const LETTERS: &str = "letters";
/// The queue of children with a limit on concurrency and rate, which an operator pauses.
const PARCELS: &str = "parcels";
/// The queue that is always paused. Its children only leave it when their parent ends.
const CLOSED: &str = "closed";

pub(crate) fn kinds(directory: &Path) -> Vec<Kind> {
    let process = Process { directory: directory.to_owned(), build: std::env::current_exe().unwrap() };
    vec![Kind::with::<Courier>(process), Kind::of::<Customer>()]
}

/// Starts the rounds of a client's couriers.
pub(crate) fn spawn(context: &ClusterContext, client: u64, stopped: &Arc<AtomicBool>) -> Vec<JoinHandle<Report>> {
    let names = client * COURIERS..(client + 1) * COURIERS;
    names.map(|name| tokio::spawn(run_rounds(context.clone(), name, Arc::clone(stopped)))).collect()
}

/// Checks the results of the rounds. Requires that all jobs have had time to end.
pub(crate) async fn audit(case: &str, directory: &Path, seed: &str, builds: usize) {
    let (node, context) = ClusterActor::start_client(config(&[seed]).build().unwrap()).await.unwrap();
    let mut sent = 0;
    let mut wrong_letters = 0;
    let mut wrong_parcels = 0;
    let mut wrong_results = 0;
    let mut ignored_pauses = 0;
    let mut overlaps = 0;
    let mut left = 0;
    let mut opening_builds = BTreeSet::new();
    for name in 0..COURIERS * builds as u64 {
        let client = CourierClient::new(&context, name);
        let courier = client.state().await.unwrap();
        sent += courier.sent;
        wrong_letters += courier.letters.errors(courier.sent) + courier.letters.out_of_order;
        wrong_parcels += courier.parcels.errors(courier.sent);
        wrong_results += CustomerClient::new(&context, name).receipts().await.unwrap().errors(courier.sent);
        ignored_pauses += courier.ignored_pauses;
        overlaps += count_overlaps(&steps_file(directory, name));
        left += client.jobs().await.unwrap();
        opening_builds.extend(courier.opening_builds);
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();

    row(case, "queued jobs, and as many awaited and abandoned children", sent, "");
    check(case, "builds that opened a job which another had queued", opening_builds.len(), builds);
    check(case, "lost, duplicated or reordered jobs of a queue with strict order", wrong_letters, 0);
    check(case, "lost or duplicated children", wrong_parcels, 0);
    check(case, "lost or duplicated results of children", wrong_results, 0);
    check(case, "jobs that ran during a pause", ignored_pauses, 0);
    check(case, "steps beyond the concurrency of their queue", overlaps, 0);
    check(case, "jobs left in a queue", left, 0);
}

async fn run_rounds(context: ClusterContext, name: u64, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    while !stopped.load(Ordering::Relaxed) {
        if let Err(error) = run_round(&context, name, &stopped).await {
            report.failed.push(format!("round of courier {name}: {error}"));
        }
        sleep_unless_stopped(RUN_TIME, &stopped).await;
    }
    report
}

async fn run_round(
    context: &ClusterContext,
    name: u64,
    stopped: &AtomicBool,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let courier = CourierClient::new(context, name);
    // This also stores the grain, without which an operator cannot pause it.
    courier.pause().await?;
    set_paused(context, name, true).await?;
    let queued_by = courier.send_batch().await?;
    match name % COURIERS {
        0 => sleep_unless_stopped(Duration::MAX, stopped).await,
        // The others may all be running their jobs when they move to another build.
        1..=3 => {
            while courier.build().await? == queued_by && !stopped.load(Ordering::Relaxed) {
                sleep(POLL_INTERVAL).await;
            }
        }
        _ => sleep_unless_stopped(PAUSE_TIME, stopped).await,
    }
    courier.resume().await?;
    Ok(set_paused(context, name, false).await?)
}

/// Sends an operator's command. It may fail while a member leaves, and is safe to repeat.
async fn set_paused(context: &ClusterContext, name: u64, is_paused: bool) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let pause = Pause { queue: Some(PARCELS.into()), is_paused };
        let command = PauseCommand { grain: ("courier", name.to_string()).into(), pause };
        match Inspector(context.clone()).pause(command).await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.map_err(|error| error.to_string()),
        }
    }
}

async fn sleep_unless_stopped(duration: Duration, stopped: &AtomicBool) {
    let start = Instant::now();
    while start.elapsed() < duration && !stopped.load(Ordering::Relaxed) {
        sleep(POLL_INTERVAL).await;
    }
}

/// The file with the beginning and the end of each finished step of a courier, in the order of their ends.
fn steps_file(directory: &Path, courier: u64) -> PathBuf {
    directory.join(format!("courier-{courier}"))
}

fn count_overlaps(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let times: Vec<u64> = text.split_whitespace().map(|time| time.parse().unwrap()).collect();
    times.windows(2).filter(|pair| pair[1] < pair[0]).count() as u64
}

/// The member on which a job runs.
struct Process {
    directory: PathBuf,
    build: PathBuf,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Courier {
    sent: u64,
    /// During a pause, the number of the first job that was sent in it.
    paused_from: Option<u64>,
    letters: Seen,
    parcels: Seen,
    ignored_pauses: u64,
    /// The builds that have run a job which another build queued.
    opening_builds: BTreeSet<PathBuf>,
}

#[gristmill::grain(name_type = u64)]
impl Courier {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        match queue.as_deref() {
            Some(LETTERS) if self.paused_from.is_some() => JobLimit::new().concurrency(0),
            Some(LETTERS) => JobLimit::new().max_open(1).priority(1),
            Some(PARCELS) => JobLimit::new().concurrency(1).rate(20, Duration::from_secs(1)),
            Some(_) => JobLimit::new().concurrency(0),
            None => JobLimit::new(),
        }
    }

    fn pause(&mut self) {
        self.paused_from = Some(self.sent + 1);
    }

    fn resume(&mut self) {
        self.paused_from = None;
    }

    fn send_batch(&mut self, turn: &Turn<Self>, process: &Process) -> PathBuf {
        for _ in 0..BATCH {
            self.sent += 1;
            turn.send(turn.me().deliver_letter(self.sent, process.build.clone()).queue(LETTERS));
            turn.send(CustomerClient::new(turn, *turn.name()).await_parcel(self.sent));
        }
        self.build(process)
    }

    fn build(&self, process: &Process) -> PathBuf {
        process.build.clone()
    }

    fn state(&self) -> Self {
        self.clone()
    }

    fn jobs(&self, view: &View<Self>) -> u64 {
        view.job_count().total()
    }

    async fn deliver_letter(job: &Job<Self>, process: &Process, number: u64, queued_by: PathBuf) {
        let build = process.build.clone();
        let finish = move |courier: &mut Self, _: &Turn<Self>| {
            courier.letters.record(number);
            courier.check_pause(number);
            if build != queued_by {
                courier.opening_builds.insert(build);
            }
        };
        job.update("finish", finish).await;
    }

    async fn deliver_parcel(job: &Job<Self>, process: &Process, number: u64) -> u64 {
        let carry = |_| async {
            let began = now();
            sleep(STEP_TIME).await;
            append(&steps_file(&process.directory, *job.name()), format_args!("{began} {}", now()));
            Ok(())
        };
        job.step("carry", carry).await;
        let finish = move |courier: &mut Self, _: &Turn<Self>| {
            courier.parcels.record(number);
            courier.check_pause(number);
        };
        job.update("finish", finish).await;
        number
    }
}

impl Courier {
    /// The jobs of earlier rounds may still finish during a pause.
    fn check_pause(&mut self, number: u64) {
        self.ignored_pauses += u64::from(self.paused_from.is_some_and(|first| number >= first));
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Customer {
    receipts: Seen,
}

#[gristmill::grain(name_type = u64)]
impl Customer {
    fn receipts(&self) -> Seen {
        self.receipts.clone()
    }

    async fn await_parcel(job: &Job<Self>, number: u64) -> Result<(), ChildError> {
        let courier = CourierClient::new(job, *job.name());
        let receipt = tokio::select! {
            biased;
            receipt = job.child("abandoned", courier.deliver_parcel(number).queue(CLOSED)) => receipt?,
            receipt = job.child("awaited", courier.deliver_parcel(number).queue(PARCELS)) => receipt?,
        };
        job.update("finish", move |customer, _| customer.receipts.record(receipt)).await;
        Ok(())
    }
}
