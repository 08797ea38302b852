//! The cost of encryption: alternating calls to an encrypted and a plaintext member, a burst of handshakes, and peers
//! with a wrong secret. CPU time is measured on Linux only. The burst needs more than 1,024 file descriptors.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use gristmill::{Cluster, ClusterActor, ClusterConfig, GrainError, MemberId, Secret, TcpNetwork, TransportConfig};
use gristmill_benches::{Echo, OtherProcess, argument, closed_loop, repetitions, report, run, say, wanted};
use gristmill_transport::{ConnectError, Connection, Handler, IncomingRequest, Lane, Local, LocalPeer, Peer, dial};
use tokio::task::JoinSet;

const SECRET: &str = "the secret of this benchmark";
const GRAINS: usize = 1_000;
const PEERS: u32 = 1_000;

#[gristmill::grain]
trait Remote {
    async fn echo(&self, echo: Echo) -> Result<Echo, GrainError>;
    async fn cpu_time(&self) -> Result<f64, GrainError>;
}

struct Echoes;

impl Remote for Echoes {
    async fn echo(&self, echo: Echo) -> Result<Echo, GrainError> {
        Ok(echo)
    }

    async fn cpu_time(&self) -> Result<f64, GrainError> {
        Ok(cpu_time())
    }
}

/// Returns the CPU time of this process in seconds, user and system.
fn cpu_time() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    stat.rsplit_once(") ")
        .unwrap()
        .1
        .split(' ')
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<f64>().unwrap() / 100.0)
        .sum()
}

struct Side {
    member: OtherProcess,
    grains: &'static [RemoteClient],
    _client: Cluster,
}

impl Side {
    async fn start(secret: &str) -> Self {
        let member = OtherProcess::start(&format!("secret={secret}"));
        let config = ClusterConfig::builder("bench").secret(secret).seeds([member.said.as_str()]).build().unwrap();
        let (_client, context) = ClusterActor::start_client(config).await.unwrap();
        let grains = Vec::from_iter((0..GRAINS).map(|name| RemoteClient::new(&context, name.to_string()))).leak();
        Self { member, grains, _client }
    }

    async fn time_of_member(&self) -> f64 {
        self.grains[0].cpu_time().await.unwrap()
    }

    /// Returns the calls per second, and the CPU time of both processes per call.
    async fn measure(&self, bytes: usize, in_flight: usize) -> (f64, f64) {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        let grains = self.grains;
        let payload = &*vec![7; bytes].leak();
        let caller = |task: usize| {
            move || async move {
                CALLS.fetch_add(1, Ordering::Relaxed);
                grains[task].echo(Echo { payload: payload.into() }).await.unwrap();
            }
        };
        let before = self.time_of_member().await + cpu_time();
        let rate = closed_loop(in_flight, caller).await.per_second;
        (rate, (self.time_of_member().await + cpu_time() - before) / CALLS.swap(0, Ordering::Relaxed) as f64)
    }

    /// Connects all peers concurrently.
    async fn burst(&self, secret: &str) -> Vec<Result<Connection, ConnectError>> {
        let peers = (0..PEERS).map(|id| {
            let member = MemberId::new(id.into());
            let secret = Secret::new(secret.as_bytes());
            let peer = LocalPeer { cluster: "bench".into(), member, address: None, secret };
            let local = Local::new(peer, TransportConfig::lan()).unwrap();
            let address = self.member.said.clone();
            async move { dial(&TcpNetwork::new(), &address, Lane::Data, None, &local, Arc::new(NoopHandler)).await }
        });
        peers.collect::<JoinSet<_>>().join_all().await
    }
}

struct NoopHandler;

impl Handler for NoopHandler {
    fn request(&self, _: &Peer, _: IncomingRequest) {}
}

async fn compare() {
    let encrypted = Side::start(SECRET).await;
    let plain = Side::start("").await;
    for (bytes, in_flight) in [(64, 1), (64, 100), (64, 1_000), (4 << 10, 100), (64 << 10, 16), (1 << 20, 4)] {
        let case = format!("{bytes} bytes x{in_flight} ");
        if wanted(&case) {
            let mut rates = Vec::new();
            let mut times = Vec::new();
            for _ in 0..repetitions() {
                let with = encrypted.measure(bytes, in_flight).await;
                let without = plain.measure(bytes, in_flight).await;
                rates.push(with.0 / without.0);
                times.push(with.1 / without.1);
            }
            report(&case, "throughput relative to plaintext", "times", rates);
            report(&case, "CPU time relative to plaintext", "times", times);
        }
    }
    if wanted("handshakes") {
        let mut bursts = Vec::new();
        let mut refusals = Vec::new();
        for _ in 0..repetitions() {
            let before = encrypted.time_of_member().await;
            let refused = encrypted.burst("a guess").await;
            assert!(refused.iter().all(|dialed| matches!(dialed, Err(ConnectError::RefusedByPeer { .. }))));
            refusals.push((encrypted.time_of_member().await - before) * 1e3 / f64::from(PEERS));
            let begin = Instant::now();
            let all = encrypted.burst(SECRET).await;
            bursts.push(begin.elapsed().as_secs_f64());
            for connection in all.into_iter().map(Result::unwrap) {
                connection.close("it is measured");
                connection.closed().await;
            }
        }
        report("handshakes", "1000 peers at once", "s", bursts);
        report("handshakes", "CPU time per refused peer", "ms", refusals);
    }
}

async fn serve(secret: String) {
    let config = ClusterConfig::builder("bench").secret(secret).kind(Echoes::kind(|| Echoes)).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    say(context.address());
    cluster.ended().await.unwrap();
}

fn main() {
    match argument().as_deref().and_then(|argument| argument.strip_prefix("secret=")) {
        Some(secret) => run(serve(secret.into())),
        None => run(compare()),
    }
}
