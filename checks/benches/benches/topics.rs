//! Pub/sub to 1, 10 and 100 subscribers in another process, over loopback: an untyped topic, a typed at-most-once
//! topic and NATS core.
//!
//! NATS needs the feature `nats` and the program `nats-server`. All publish from one task. The topic's
//! publisher has up to [`IN_FLIGHT`] receipts outstanding; NATS has none. A message is lost if it has not arrived a
//! second after the last one that did.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use gristmill::pubsub::Topic;
use gristmill::{
    Call, ClusterActor, ClusterConfig, ClusterContext, Grain, GrainContext, GrainError, Kind, PublishReceipt, Reply,
};
use gristmill_benches::{Echo, Number, OtherProcess, PAYLOAD, argument, repetitions, report, run, say, wanted};
use serde::{Deserialize, Serialize};

/// The number of subscribers and of messages in each case.
const CASES: [(u32, u64); 3] = [(1, 300_000), (10, 100_000), (100, 20_000)];
const IN_FLIGHT: usize = 1_000;

/// An untyped or a typed topic, on the node of the publisher or on that of the subscribers.
const TOPICS: [&str; 4] = ["topic here", "typed here", "topic there", "typed there"];

const LIVE: Topic<Reading> = Topic::at_most_once("live");

/// Its JSON has about [`PAYLOAD`] bytes.
#[derive(Serialize, Deserialize)]
struct Reading {
    number: u64,
    text: String,
}

static RECEIVED: AtomicU64 = AtomicU64::new(0);
static OUT_OF_ORDER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, PartialEq, prost::Message)]
struct Subscribe {
    #[prost(string, tag = "1")]
    topic: String,
    #[prost(uint32, tag = "2")]
    subscribers: u32,
    /// The address of a NATS server, or empty for a topic of the cluster.
    #[prost(string, tag = "3")]
    nats: String,
    #[prost(bool, tag = "4")]
    is_typed: bool,
}

impl prost::Name for Subscribe {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Subscribe";
}

/// Subscribes in its process, which resets the count of received messages. A `Number` request returns that count.
#[derive(Default)]
struct Subscriber;

impl Grain for Subscriber {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        if call.is::<Number>() {
            return Reply::message(&Number { value: RECEIVED.load(Ordering::Relaxed) });
        }
        let Subscribe { topic, subscribers, nats, is_typed } = call.decode()?;
        RECEIVED.store(0, Ordering::Relaxed);
        if is_typed {
            for _ in 0..subscribers {
                let messages = LIVE.with_key(&topic).subscribe(context.cluster()).await.unwrap();
                tokio::spawn(count(messages.map(|message| message.unwrap().number)));
            }
        } else if nats.is_empty() {
            for _ in 0..subscribers {
                let messages = context.cluster().subscribe::<Echo>(&topic).await.unwrap();
                tokio::spawn(count(messages.map(|message| number_in(&message.unwrap().payload))));
            }
        } else {
            #[cfg(feature = "nats")]
            nats::subscribe(&nats, &topic, subscribers).await;
        }
        Reply::empty()
    }
}

async fn count(mut numbers: impl Stream<Item = u64> + Unpin) {
    let mut last = 0;
    while let Some(number) = numbers.next().await {
        if number <= std::mem::replace(&mut last, number) && OUT_OF_ORDER.fetch_add(1, Ordering::Relaxed) == 0 {
            eprintln!("messages are out of order, the first is {number}");
        }
        RECEIVED.fetch_add(1, Ordering::Relaxed);
    }
}

fn payload(number: u64) -> Bytes {
    let mut payload = vec![7; PAYLOAD];
    payload[..8].copy_from_slice(&number.to_be_bytes());
    payload.into()
}

fn number_in(payload: &[u8]) -> u64 {
    u64::from_be_bytes(payload[..8].try_into().unwrap())
}

async fn serve() {
    let kind = Kind::new("subscriber", Subscriber::default);
    let config = ClusterConfig::builder("bench").kind(kind).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    say(context.address());
    std::future::pending::<()>().await;
}

/// Waits for the messages of `publish`. Returns the messages received per second, and the number lost.
async fn measure(
    context: &ClusterContext,
    request: Subscribe,
    messages: u64,
    publish: impl Future<Output = ()>,
) -> (f64, f64) {
    let expected = messages * u64::from(request.subscribers);
    let _: () = context.request(("subscriber", "bench"), request).await.unwrap();

    let began = Instant::now();
    publish.await;
    let mut received = 0;
    let mut arrived = Instant::now();
    while received < expected && arrived.elapsed() < Duration::from_secs(1) {
        let now: Number = context.request(("subscriber", "bench"), Number { value: 0 }).await.unwrap();
        if now.value > received {
            received = now.value;
            arrived = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    (received as f64 / (arrived - began).as_secs_f64(), (expected - received) as f64)
}

async fn topic(context: &ClusterContext, topic: &str, messages: u64) {
    let publish = |number| context.publish(topic, Echo { payload: payload(number) });
    let mut receipts = stream::iter(1..=messages).map(publish).buffered(IN_FLIGHT);
    let mut failed = 0;
    while let Some(receipt) = receipts.next().await {
        failed += u64::from(!matches!(receipt, Ok(PublishReceipt { delivered: 1, .. })));
    }
    if failed > 0 {
        eprintln!("{failed} receipts say that a message was not delivered");
    }
}

async fn typed_topic(context: &ClusterContext, key: &str, messages: u64) {
    let topic = LIVE.with_key(key);
    let text = "x".repeat(PAYLOAD - r#"{"number":100000,"text":""}"#.len());
    let publish = |number| topic.publish(context, &Reading { number, text: text.clone() });
    let mut outcomes = stream::iter(1..=messages).map(publish).buffered(IN_FLIGHT);
    while let Some(outcome) = outcomes.next().await {
        outcome.unwrap();
    }
}

#[cfg(feature = "nats")]
mod nats {
    use std::net::TcpListener;
    use std::process::{Child, Command, Stdio};

    use super::{Duration, StreamExt as _, count, number_in, payload};

    pub(crate) async fn subscribe(server: &str, subject: &str, subscribers: u32) {
        let client = async_nats::connect(server).await.unwrap();
        for _ in 0..subscribers {
            tokio::spawn(count(
                client.subscribe(subject.to_owned()).await.unwrap().map(|message| number_in(&message.payload)),
            ));
        }
        client.flush().await.unwrap();
    }

    pub(crate) async fn publish(client: &async_nats::Client, subject: &str, messages: u64) {
        for number in 1..=messages {
            client.publish(subject.to_owned(), payload(number)).await.unwrap();
        }
        client.flush().await.unwrap();
    }

    pub(crate) struct NatsServer(Child, pub(crate) String);

    impl NatsServer {
        pub(crate) async fn start() -> Option<(Self, async_nats::Client)> {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
            let mut command = Command::new("nats-server");
            command.args(["-a", "127.0.0.1", "-p", &port]).stderr(Stdio::null());
            let Ok(child) = command.spawn() else {
                eprintln!("skipped: nats-server is not installed");
                return None;
            };
            let server = Self(child, format!("127.0.0.1:{port}"));
            loop {
                match async_nats::connect(&server.1).await {
                    Ok(client) => return Some((server, client)),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        }
    }

    impl Drop for NatsServer {
        fn drop(&mut self) {
            drop(self.0.kill());
            drop(self.0.wait());
        }
    }
}

/// Finds a topic that runs on the publisher's node, or on that of the subscribers.
fn topic_name(context: &ClusterContext, grain_prefix: &str, run: &str, place: &str) -> String {
    let is_here = |name: &str| context.owner(("topic", format!("{grain_prefix}{name}"))).unwrap().id == context.id();
    (0..).map(|number| format!("{run}-{number}")).find(|name| is_here(name) == (place == "here")).unwrap()
}

async fn measure_topic(context: &ClusterContext, case: &str, request: Subscribe, messages: u64) -> (f64, f64) {
    let (kind, place) = case.split_once(' ').unwrap();
    let is_typed = kind == "typed";
    let name = topic_name(context, if is_typed { "gristmill/typed/live/" } else { "" }, &request.topic, place);
    let request = Subscribe { topic: name.clone(), is_typed, ..request };
    if is_typed {
        measure(context, request, messages, typed_topic(context, &name, messages)).await
    } else {
        measure(context, request, messages, topic(context, &name, messages)).await
    }
}

fn report_all(subscribers: u32, results: &BTreeMap<&str, Vec<(f64, f64)>>) {
    for (case, runs) in results {
        let (rates, lost) = runs.iter().copied().unzip();
        report(case, format_args!("x{subscribers} throughput"), "msg/s", rates);
        report(case, format_args!("x{subscribers} lost"), "msg", lost);
        if let Some(place) = case.strip_prefix("typed ")
            && let Some(untyped) = results.get(&*format!("topic {place}"))
        {
            let ratios = runs.iter().zip(untyped).map(|((typed, _), (untyped, _))| typed / untyped).collect();
            report(case, format_args!("x{subscribers} relative to untyped"), "times", ratios);
        }
        if let Some(nats) = results.get("NATS").filter(|_| *case != "NATS") {
            let ratios = runs.iter().zip(nats).map(|((own, _), (nats, _))| own / nats).collect();
            report(case, format_args!("x{subscribers} throughput relative to NATS"), "times", ratios);
        }
    }
}

fn main() {
    if argument().as_deref() == Some("serve") {
        return run(serve());
    }
    run(async {
        let other = OtherProcess::start("serve");
        let config = ClusterConfig::builder("bench").seeds([other.said.as_str()]).build().unwrap();
        let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
        #[cfg(feature = "nats")]
        let nats = nats::NatsServer::start().await;
        #[cfg(not(feature = "nats"))]
        eprintln!("skipped: NATS needs the feature `nats`");

        for (subscribers, messages) in CASES {
            let is_wanted = |case: &str| wanted(&format!("{case} x{subscribers} "));
            let mut results = BTreeMap::<_, Vec<_>>::new();
            for repetition in 0..repetitions() {
                let request =
                    Subscribe { topic: format!("{subscribers}-{repetition}"), subscribers, ..Subscribe::default() };
                for case in TOPICS.into_iter().filter(|case| is_wanted(case)) {
                    results
                        .entry(case)
                        .or_default()
                        .push(measure_topic(&context, case, request.clone(), messages).await);
                }
                #[cfg(feature = "nats")]
                if let Some((server, client)) = nats.as_ref().filter(|_| is_wanted("NATS")) {
                    let publish = nats::publish(client, &request.topic, messages);
                    let request = Subscribe { nats: server.1.clone(), ..request.clone() };
                    results.entry("NATS").or_default().push(measure(&context, request, messages, publish).await);
                }
            }
            report_all(subscribers, &results);
        }
    });
}
