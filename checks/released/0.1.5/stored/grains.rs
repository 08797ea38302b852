//! The grains whose data is in this directory. The writer and the tests share them.

use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use gristmill::calls::AtomicParts;
use gristmill::durable::{ChildError, Job, JobLimit, Recurrence, StepError};
use gristmill::{ClusterContext, Kind, Turn, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const SECOND: Duration = Duration::from_secs(1);
pub const HOUR: Duration = Duration::from_secs(60 * 60);

/// Stands for all queues of a mailer.
pub const WHOLE_GRAIN: &str = "*";

/// The hours since 1 January 2100, 00:00 UTC. The writer ran in the hours 0 and 1.
pub fn hour(hours: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800) + hours * HOUR
}

#[derive(Clone, Copy, PartialEq)]
pub enum Phase {
    Writing,
    Reading,
}

pub fn kinds(phase: Phase) -> [Kind; 3] {
    [Kind::with::<Mailer>(phase), Kind::with::<Clerk>(phase), Kind::of::<Stock>()]
}

/// The order of the arguments differs from that of the visits.
pub fn take_both(context: &ClusterContext) -> impl AtomicParts<Output = (u64, u64), Refusal = Refused> {
    (StockClient::new(context, "toner").take(1), StockClient::new(context, "ink").take(2))
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize, JsonSchema)]
#[error("no such address")]
pub struct Refused;

fn dated(text: &str, now: SystemTime) -> String {
    format!("{text} in hour {}", now.duration_since(hour(0)).unwrap().as_secs() / HOUR.as_secs())
}

/// The work of a step. Two texts keep it from succeeding in the writer.
async fn transmit(phase: Phase, text: &str) -> Result<(), StepError> {
    match (phase, text) {
        (Phase::Writing, "stuck") => pending().await,
        (Phase::Writing, "throttled") => Err(StepError::from("too many requests").retry_after(3 * HOUR)),
        _ => Ok(()),
    }
}

/// The name of a queue determines its limit.
#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Mailer {
    paused: BTreeSet<String>,
    is_withdrawn: bool,
    log: Vec<String>,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, view: &View<Self>, queue: Option<String>) -> JobLimit {
        let limit = JobLimit::new();
        match queue.as_deref().unwrap_or(WHOLE_GRAIN) {
            name if self.paused.contains(name) => limit.concurrency(0),
            WHOLE_GRAIN if view.name() == "ranked" => limit.max_open(1),
            WHOLE_GRAIN if view.name() == "metered" => limit.rate(1, 3 * HOUR),
            "urgent" => limit.priority(1),
            "ordered" => limit.max_open(1),
            "single" => limit.concurrency(1),
            "paced" => limit.rate(1, 3 * HOUR),
            "late" => limit.not_before(hour(3)),
            _ => limit,
        }
    }

    pub fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    /// The numbers of queued and open jobs.
    pub fn jobs(&self, view: &View<Self>) -> (u64, u64) {
        (view.job_count().queued, view.job_count().open)
    }

    pub fn pause(&mut self, queue: String) {
        self.paused.insert(queue);
    }

    pub fn resume(&mut self) {
        self.paused.clear();
    }

    /// Each job has its text as its name.
    pub fn send(&mut self, turn: &Turn<Self>, queue: Option<String>, texts: Vec<String>) {
        for text in texts {
            let call = turn.me().deliver(text.clone()).named(&text);
            match &queue {
                Some(queue) => turn.send(call.queue(queue)),
                None => turn.send(call),
            };
        }
    }

    pub fn cancel(&mut self, turn: &Turn<Self>, text: String) {
        turn.cancel_named(&text);
    }

    pub fn send_with_fallback(&mut self, turn: &Turn<Self>, queue: String) {
        let fallback = MailerClient::new(turn, "postmaster").note("fallback".into());
        turn.send(turn.me().deliver("bounced".into()).queue(queue)).or(fallback);
    }

    pub fn schedule(&mut self, turn: &Turn<Self>, queue: String) {
        turn.at(hour(3)).send(turn.me().deliver("scheduled".into()).queue(queue));
    }

    pub fn repeat(&mut self, turn: &Turn<Self>, queue: String) {
        turn.every(Recurrence::cron("0 1,3 1 JAN *", "UTC")).send(turn.me().deliver("run".into()).queue(queue));
    }

    pub fn start_parent(&mut self, turn: &Turn<Self>, clerk: String) {
        turn.send(turn.me().delegate(clerk));
    }

    pub fn withdraw(&mut self) {
        self.is_withdrawn = true;
    }

    fn note(&mut self, line: String) {
        self.log.push(line);
    }

    pub async fn deliver(job: &Job<Self>, phase: &Phase, text: String) -> Result<usize, Refused> {
        job.step("transmit", |_| transmit(*phase, &text)).await;
        if text == "bounced" || (text == "refused" && *phase == Phase::Writing) {
            return Err(Refused);
        }
        let length = text.len();
        job.update("log", move |mailer, turn| mailer.log.push(dated(&text, turn.now()))).await;
        Ok(length)
    }

    async fn delegate(job: &Job<Self>, clerk: String) {
        let outcome = tokio::select! {
            printed = job.child("print", ClerkClient::new(job, clerk).print("child".into())) => format!("{printed:?}"),
            _ = job.until("withdrawal", 100 * HOUR, |mailer| mailer.is_withdrawn.then_some(())) => "withdrawn".into(),
        };
        job.update("end", |mailer, _| mailer.log.push(outcome)).await;
    }
}

/// A kind without limits. Its name determines its work, and its children run in the mailer of the same name.
#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Clerk {
    log: Vec<String>,
}

#[gristmill::grain(contract)]
impl Clerk {
    pub fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    pub fn send(&mut self, turn: &Turn<Self>, text: String) {
        turn.send(turn.me().print(text));
    }

    pub fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().work());
    }

    pub async fn print(job: &Job<Self>, phase: &Phase, text: String) {
        job.step("transmit", |_| transmit(*phase, &text)).await;
        job.update("log", move |clerk, turn| clerk.log.push(dated(&text, turn.now()))).await;
    }

    async fn work(job: &Job<Self>, phase: &Phase) -> Result<(), Refused> {
        let name = job.name().as_str();
        let child = |text: &str| job.child("mail", MailerClient::new(job, name).deliver(text.into()).queue("children"));
        let outcome = match name {
            "waiting" | "answered" => format!("{:?}", child("child").await),
            "ended" => {
                let results = [child("child").await, child("bounced").await, child("throttled").await];
                job.sleep("sleep", 3 * HOUR).await;
                results.map(describe).join(", ")
            }
            "unread" | "abandoning" => {
                let mut child = pin!(child("child"));
                tokio::select! {
                    _ = &mut child => unreachable!("its queue is paused"),
                    () = job.sleep("timeout", SECOND) => {}
                }
                if name == "unread" {
                    job.step("transmit", |_| transmit(*phase, "throttled")).await;
                } else if *phase == Phase::Writing {
                    return Err(Refused);
                }
                format!("{:?}", child.await)
            }
            "patched" | "unpatched" => {
                let has_patch = name == "patched" || *phase == Phase::Reading;
                let applies = has_patch && job.patched("patch");
                tokio::join!(job.sleep("sleep", 3 * HOUR), job.until("never", 3 * HOUR, |_| None::<()>));
                applies.to_string()
            }
            _ => {
                let paper = StockClient::new(job, "paper");
                let envelopes = StockClient::new(job, "envelopes");
                let left = job.atomically("take", (paper.take(1), envelopes.take(2))).await?;
                job.sleep("sleep", 3 * HOUR).await;
                format!("{left:?}")
            }
        };
        job.update("end", |clerk, _| clerk.log.push(outcome)).await;
        Ok(())
    }
}

/// Omits the wording around a refusal.
fn describe(result: Result<usize, ChildError>) -> String {
    match result {
        Err(ChildError::Failed(text)) if text.contains(&Refused.to_string()) => "refused".into(),
        other => format!("{other:?}"),
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Stock {
    units: u64,
}

#[gristmill::grain]
impl Stock {
    pub fn units(&self) -> u64 {
        self.units
    }

    pub fn add(&mut self, units: u64) {
        self.units += units;
    }

    pub fn take(&mut self, units: u64) -> Result<u64, Refused> {
        self.units = self.units.checked_sub(units).ok_or(Refused)?;
        Ok(self.units)
    }
}

/// Queues a job for each text.
pub async fn enqueue(mailer: &MailerClient, queue: &str, texts: &[&str]) {
    mailer.send(Some(queue.into()), texts.iter().map(|text| text.to_string()).collect()).await.unwrap();
}
