//! A client that calls grains, sets reminders, and publishes and subscribes to a topic.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use gristmill::{ClusterActor, ClusterContext, GrainRef, RequestError, Shutdown, Subscription};
use gristmill_benches::{say, setting};
use prost::Message;

use crate::member::Counted;
use crate::{GRAINS, KEYED, STRUCTS, TIMEOUT, alarm, config, end_of_input, now, structs, version};

/// The maximum number of replies that a caller samples.
const MAX_SAMPLES: usize = 8_192;

/// An answered call.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Answer {
    #[prost(uint64, tag = "1")]
    pub(crate) grain: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) activation: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) at: u64,
    /// In milliseconds, like all durations below.
    #[prost(double, tag = "4")]
    pub(crate) took: f64,
    /// The latency excluding the time in which the grain was draining.
    #[prost(double, tag = "5")]
    pub(crate) beyond_drain: f64,
}

/// A call whose connection closed before the reply, and that may have run.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Unanswered {
    #[prost(string, tag = "1")]
    pub(crate) what: String,
    #[prost(uint64, tag = "2")]
    pub(crate) at: u64,
    /// The protocol version of the client.
    #[prost(uint32, tag = "3")]
    pub(crate) protocol: u32,
}

/// The observations of a client's callers.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Report {
    /// In a long run, a uniform sample.
    #[prost(message, repeated, tag = "1")]
    pub(crate) answers: Vec<Answer>,
    #[prost(string, repeated, tag = "2")]
    pub(crate) failed: Vec<String>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) unanswered: Vec<Unanswered>,
    /// Increments that were lost or duplicated.
    #[prost(uint64, tag = "3")]
    pub(crate) miscounted: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) published: u64,
    /// Published messages received, from all clients.
    #[prost(uint64, tag = "5")]
    pub(crate) heard: u64,
    /// Received messages that were duplicated or out of order.
    #[prost(uint64, tag = "6")]
    pub(crate) disordered: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) answered: u64,
    /// The maximum [`Answer::beyond_drain`] of all calls.
    #[prost(double, tag = "9")]
    pub(crate) longest: f64,
    #[prost(uint64, tag = "10")]
    pub(crate) reminders: u64,
    /// Publications that were in flight when their topic was deactivated.
    #[prost(uint64, tag = "11")]
    pub(crate) unsure: u64,
    /// Calls that were repeated with their idempotency key and got the same answer.
    #[prost(uint64, tag = "12")]
    pub(crate) repeated: u64,
}

impl Report {
    pub(crate) fn fail(&mut self, what: impl Display, began: u64, error: &RequestError) {
        let at = now();
        let protocol = version::PROTOCOL;
        let what = format!("client of protocol {protocol}, {what}, after {} us: {error}", at - began);
        match error {
            RequestError::UnknownOutcome { detail } if detail.contains("the connection is gone") => {
                self.unanswered.push(Unanswered { what, at, protocol })
            }
            _ => self.failed.push(what),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.answers.extend(other.answers);
        self.failed.extend(other.failed);
        self.unanswered.extend(other.unanswered);
        self.miscounted += other.miscounted;
        self.published += other.published;
        self.heard += other.heard;
        self.disordered += other.disordered;
        self.answered += other.answered;
        self.longest = self.longest.max(other.longest);
        self.reminders += other.reminders;
        self.unsure += other.unsure;
        self.repeated += other.repeated;
    }

    fn note(&mut self, answer: Answer) {
        self.answered += 1;
        self.longest = self.longest.max(answer.beyond_drain);
        if self.answers.len() < MAX_SAMPLES {
            self.answers.push(answer);
        } else if let Some(kept) = self.answers.get_mut((answer.at % self.answered) as usize) {
            // Reservoir sampling; the clock serves as a random number.
            *kept = answer;
        }
    }
}

/// Calls these grains round-robin until it is stopped, and then each once more.
async fn call(grains: Vec<(usize, GrainRef)>, pause: Duration, stopped: Arc<AtomicBool>) -> Report {
    // For each grain: its last reply, and the number of calls since then with an unknown outcome.
    let mut report = Report::default();
    let mut calls = vec![(0_u64, 0_u64); GRAINS];
    loop {
        let is_last = stopped.load(Ordering::Relaxed);
        for (grain, reference) in &grains {
            let began = now();
            let (known, unknown) = &mut calls[*grain];
            let answer: Result<Counted, _> = reference.request(()).await;
            let at = now();
            match answer {
                Ok(counted) => {
                    let least = *known + 1;
                    let most = *known + 1 + *unknown;
                    report.miscounted += counted.calls.abs_diff(counted.calls.clamp(least, most));
                    *known = counted.calls;
                    *unknown = 0;
                    let drained = match counted.drained[..] {
                        [from, until] => until.min(at).saturating_sub(from.max(began)),
                        _ => 0,
                    };
                    let [took, beyond_drain] = [at - began, at - began - drained].map(|time| time as f64 / 1e3);
                    let grain = *grain as u64;
                    let activation = counted.activation;
                    report.note(Answer { grain, activation, at, took, beyond_drain });
                }
                Err(error) => {
                    *unknown += u64::from(error.may_have_run());
                    report.fail(format_args!("grain {grain}"), began, &error);
                }
            }
            if !pause.is_zero() && !stopped.load(Ordering::Relaxed) {
                tokio::time::sleep(pause).await;
            }
        }
        if is_last {
            return report;
        }
    }
}

const TOPIC: &str = "news";

#[derive(Clone, Copy, PartialEq, Message)]
struct News {
    #[prost(uint64, tag = "1")]
    client: u64,
    /// The client's sequence number.
    #[prost(uint64, tag = "2")]
    number: u64,
}

impl prost::Name for News {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "News";
}

/// Publishes until it is stopped, and then until this client has received a later message.
async fn publish(context: ClusterContext, client: u64, heard: Arc<AtomicU64>, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    let mut last = None;
    while last.is_none_or(|(last, _)| heard.load(Ordering::Relaxed) <= last) {
        report.published += 1;
        let began = now();
        let number = report.published;
        match context.publish(TOPIC, News { client, number }).await {
            Ok(_) => {}
            Err(RequestError::UnknownOutcome { detail }) if detail.contains("the grain ended") => report.unsure += 1,
            Err(error) => report.fail(format_args!("publication {number}"), began, &error),
        }
        if last.is_none() && stopped.load(Ordering::Relaxed) {
            last = Some((report.published, Instant::now()));
        }
        assert!(last.is_none_or(|(_, at)| at.elapsed() < TIMEOUT), "the topic delivers no messages");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    report
}

/// Receives messages until this client's publisher has seen enough of its own.
async fn listen(mut news: Subscription<News>, client: u64, own: Arc<AtomicU64>) -> Report {
    let mut report = Report::default();
    let mut last = Vec::new();
    while Arc::strong_count(&own) > 1 {
        let Ok(Some(message)) = tokio::time::timeout(Duration::from_millis(100), news.next()).await else { continue };
        let News { client: from, number } = message.unwrap();
        last.resize(last.len().max(from as usize + 1), 0);
        report.heard += 1;
        report.disordered += u64::from(number <= last[from as usize]);
        last[from as usize] = number;
        if from == client {
            own.store(number, Ordering::Relaxed);
        }
    }
    report
}

/// Runs one of `clients`, which share the callers and the grains. Writes its report when its standard input closes.
pub(crate) async fn run(directory: &Path, client: usize, clients: usize, callers: usize, seeds: &[&str]) {
    let pause = Duration::from_secs(callers as u64).checked_div(setting("RATE", 4_000) as u32).unwrap_or_default();
    let config = config(seeds).build().unwrap();
    let (node, context) = ClusterActor::start_client(config).await.unwrap();
    let stopped = Arc::new(AtomicBool::new(false));
    let own = Arc::new(AtomicU64::new(0));
    let number = client as u64;
    let news = context.subscribe(TOPIC).await.unwrap();
    let mut tasks = vec![
        tokio::spawn(listen(news, number, Arc::clone(&own))),
        tokio::spawn(publish(context.clone(), number, own, Arc::clone(&stopped))),
        tokio::spawn(alarm::set(context.clone(), directory.to_owned(), number, Arc::clone(&stopped))),
    ];
    if directory.join(KEYED).exists() {
        let payments = version::pay_with_keys(context.clone(), directory.to_owned(), client, Arc::clone(&stopped));
        tasks.push(tokio::spawn(payments));
    }
    if directory.join(STRUCTS).exists() {
        tasks.push(tokio::spawn(structs::order(context.clone(), directory.to_owned(), Arc::clone(&stopped))));
    }
    tasks.extend((client..callers).step_by(clients).map(|caller| {
        let grains = (caller..GRAINS).step_by(callers);
        let grains = grains.map(|grain| (grain, context.grain(("counter", grain.to_string())))).collect();
        tokio::spawn(call(grains, pause, Arc::clone(&stopped)))
    }));
    say("calling");
    end_of_input().await;
    stopped.store(true, Ordering::Relaxed);
    let mut report = Report::default();
    for task in tasks {
        report.add(task.await.unwrap());
    }
    std::fs::write(directory.join(format!("client-{client}")), report.encode_to_vec()).unwrap();
    node.shutdown(Shutdown::immediate()).await.unwrap();
}
