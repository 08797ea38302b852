//! Pub/sub to 1, 10 and 100 subscribers in another process, over loopback: a topic compared with NATS core.
//!
//! NATS needs the feature `nats` and the program `nats-server`. Both sides publish from one task. The topic's
//! publisher has up to [`IN_FLIGHT`] receipts outstanding; NATS has none. A message is lost if it has not arrived a
//! second after the last one that did.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use gristmill::{
    Call, ClusterActor, ClusterConfig, ClusterContext, Grain, GrainContext, GrainError, Kind, PublishReceipt, Reply,
};
use gristmill_benches::{Echo, Number, OtherProcess, PAYLOAD, argument, repetitions, report, run, say, wanted};

/// The number of subscribers and of messages in each case.
const CASES: [(u32, u64); 3] = [(1, 300_000), (10, 100_000), (100, 20_000)];
const IN_FLIGHT: usize = 1_000;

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
        let Subscribe { topic, subscribers, nats } = call.decode()?;
        RECEIVED.store(0, Ordering::Relaxed);
        if nats.is_empty() {
            for _ in 0..subscribers {
                let messages = context.cluster().subscribe::<Echo>(&topic).await.unwrap();
                tokio::spawn(count(messages.map(|message| message.unwrap().payload)));
            }
        } else {
            #[cfg(feature = "nats")]
            nats::subscribe(&nats, &topic, subscribers).await;
        }
        Reply::empty()
    }
}

async fn count(mut payloads: impl Stream<Item = Bytes> + Unpin) {
    let mut last = 0;
    while let Some(payload) = payloads.next().await {
        let number = u64::from_be_bytes(payload[..8].try_into().unwrap());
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

async fn serve() {
    let kind = Kind::new("subscriber", Subscriber::default);
    let config = ClusterConfig::builder("bench").kind(kind).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    say(context.address());
    std::future::pending::<()>().await;
}

async fn subscribe(context: &ClusterContext, topic: &str, subscribers: u32, nats: &str) {
    let subscribe = Subscribe { topic: topic.into(), subscribers, nats: nats.into() };
    let _: () = context.request(("subscriber", "bench"), subscribe).await.unwrap();
}

/// Waits for the messages of `publish`. Returns the messages received per second, and the number lost.
async fn measure(context: &ClusterContext, expected: u64, publish: impl Future<Output = ()>) -> (f64, f64) {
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

#[cfg(feature = "nats")]
mod nats {
    use std::net::TcpListener;
    use std::process::{Child, Command, Stdio};

    use super::{Duration, StreamExt as _, count, payload};

    pub(crate) async fn subscribe(server: &str, subject: &str, subscribers: u32) {
        let client = async_nats::connect(server).await.unwrap();
        for _ in 0..subscribers {
            tokio::spawn(count(client.subscribe(subject.to_owned()).await.unwrap().map(|message| message.payload)));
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
        pub(crate) async fn start() -> (Self, async_nats::Client) {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
            let mut command = Command::new("nats-server");
            command.args(["-a", "127.0.0.1", "-p", &port]).stderr(Stdio::null());
            let server = Self(command.spawn().expect("nats-server is installed"), format!("127.0.0.1:{port}"));
            loop {
                match async_nats::connect(&server.1).await {
                    Ok(client) => return (server, client),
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

fn main() {
    if argument().as_deref() == Some("serve") {
        return run(serve());
    }
    run(async {
        let other = OtherProcess::start("serve");
        let config = ClusterConfig::builder("bench").seeds([other.said.as_str()]).build().unwrap();
        let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
        #[cfg(feature = "nats")]
        let (server, client) = nats::NatsServer::start().await;
        for (subscribers, messages) in CASES {
            let expected = messages * u64::from(subscribers);
            // The topic runs on the publisher's node or on the subscribers' node, or is a NATS subject.
            let mut results = [("topic here", vec![]), ("topic there", vec![]), ("NATS", vec![])];
            for repetition in 0..repetitions() {
                for (case, results) in &mut results {
                    if !wanted(&format!("{case} x{subscribers} ")) {
                        continue;
                    }
                    let names = (0..).map(|number| format!("{subscribers}-{repetition}-{number}"));
                    let name = names.into_iter().find(|name| {
                        let here = context.owner(("topic", name.as_str())).unwrap().id == context.id();
                        *case == "NATS" || here == (*case == "topic here")
                    });
                    let name = name.unwrap();
                    let result = match *case {
                        #[cfg(not(feature = "nats"))]
                        "NATS" => continue,
                        #[cfg(feature = "nats")]
                        "NATS" => {
                            subscribe(&context, &name, subscribers, &server.1).await;
                            measure(&context, expected, nats::publish(&client, &name, messages)).await
                        }
                        _ => {
                            subscribe(&context, &name, subscribers, "").await;
                            measure(&context, expected, topic(&context, &name, messages)).await
                        }
                    };
                    results.push(result);
                }
            }
            for (case, results) in results {
                if !results.is_empty() {
                    let (rates, lost) = results.into_iter().unzip();
                    report(case, format_args!("x{subscribers} throughput"), "msg/s", rates);
                    report(case, format_args!("x{subscribers} lost"), "msg", lost);
                }
            }
        }
    });
}
