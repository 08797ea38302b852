//! A client that calls grains, sets reminders, and publishes and subscribes to a topic.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use gristmill::{ClusterActor, ClusterContext, GrainRef, RequestError, Shutdown, Subscription};
use gristmill_benches::{say, setting};
use prost::Message;

use crate::files::{KEYED, LIMITS, LIVE, STRUCTS};
use crate::member::Counted;
use crate::node::{TIMEOUT, config, end_of_input, now};
use crate::report::{Answer, Report};
use crate::version::PROTOCOL;
use crate::{alarm, atomic, limits, live, structs, version};

pub(crate) const GRAINS: usize = 1_000;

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
                    report.fail(PROTOCOL, format_args!("grain {grain}"), began, &error);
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
            Err(error) => report.fail(PROTOCOL, format_args!("publication {number}"), began, &error),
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
        tasks.push(tokio::spawn(atomic::run(context.clone(), client, Arc::clone(&stopped))));
    }
    if directory.join(LIVE).exists() {
        tasks.extend(live::spawn(&context, number, &stopped));
    }
    if directory.join(LIMITS).exists() {
        tasks.extend(limits::spawn(&context, number, &stopped));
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
