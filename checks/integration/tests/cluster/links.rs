//! Connection resets and bandwidth limits.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gristmill::{Address, ClusterEvent, MemoryHost, MemoryNetwork, Network, RequestError, Timing};
use gristmill_testkit::{Probe, Said, Say, TestCluster};
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Listener, Stream};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

fn no_member_died(cluster: &TestCluster) -> bool {
    let dies =
        |event: &ClusterEvent| matches!(event, ClusterEvent::MemberQuarantined { .. } | ClusterEvent::Fenced { .. });
    !cluster.running().any(|node| node.saw(dies))
}

// proves FT-3: fault 12, resets
#[tokio::test]
#[ignore = "drill"]
async fn connection_resets_evict_no_member() {
    let cluster = TestCluster::builder().members(3).timing(Timing::lan()).kind(Probe::new().kind("test")).start().await;
    let grain = cluster.member(0).context().grain(cluster.owned_by(1, "test").next().unwrap());
    let calls = tokio::spawn(async move {
        let mut answered = 0;
        loop {
            match grain.request::<_, Said>(Say::new("")).await {
                Ok(_) => answered += 1,
                Err(RequestError::UnknownOutcome { .. }) => {}
                Err(RequestError::NotRunning) => return answered,
                Err(error) => panic!("{error}"),
            }
        }
    });
    for _ in 0..50 {
        cluster.network().reset();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(no_member_died(&cluster) && cluster.all_agree(), "{}", cluster.describe());
    calls.abort();
}

/// Bytes that a slow host receives per second, over all of its connections.
const BYTES_PER_SECOND: u32 = 1 << 20;

#[derive(Debug)]
struct SlowNetwork {
    host: MemoryHost,
    /// When the next bytes may be read.
    free: Arc<Mutex<Instant>>,
}

impl SlowNetwork {
    fn new(host: MemoryHost) -> Arc<Self> {
        Arc::new(Self { host, free: Arc::new(Mutex::new(Instant::now())) })
    }
}

impl Network for SlowNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.host.listen(address).await?;
            Ok(Box::new(SlowListener(listener, Arc::clone(&self.free))) as Box<_>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { Ok(slow(self.host.connect(address).await?, &self.free)) })
    }
}

#[derive(Debug)]
struct SlowListener(Box<dyn Listener>, Arc<Mutex<Instant>>);

impl Listener for SlowListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move { Ok(slow(self.0.accept().await?, &self.1)) })
    }

    fn local_address(&self) -> Address {
        self.0.local_address()
    }
}

fn slow(stream: Stream, free: &Arc<Mutex<Instant>>) -> Stream {
    let turn = Box::pin(sleep_until(Instant::now()));
    let reader = Box::new(SlowReader { reader: stream.reader, free: Arc::clone(free), turn });
    Stream { reader, ..stream }
}

struct SlowReader {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    free: Arc<Mutex<Instant>>,
    turn: Pin<Box<Sleep>>,
}

impl AsyncRead for SlowReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.turn.as_mut().poll(context));
        // A small chunk, so that the host's connections share the bandwidth equally.
        let mut chunk = [0; 4096];
        let mut read = ReadBuf::new(&mut chunk);
        ready!(Pin::new(&mut self.reader).poll_read(context, &mut read))?;
        buffer.put_slice(read.filled());
        let next = {
            let mut free = self.free.lock().unwrap();
            *free =
                (*free).max(Instant::now()) + Duration::from_secs(1) * read.filled().len() as u32 / BYTES_PER_SECOND;
            *free
        };
        self.turn.as_mut().reset(next);
        Poll::Ready(Ok(()))
    }
}

// proves FT-3: fault 13, more traffic than a host can receive
#[tokio::test(start_paused = true)]
async fn bulk_traffic_delays_neither_probes_nor_joins() {
    let kind = Probe::new().kind("test");
    let mut cluster = TestCluster::builder().members(0).timing(Timing::lan()).kind(kind).start().await;
    let network = MemoryNetwork::new();
    let add = async |cluster: &mut TestCluster, host: &str| {
        let slow = SlowNetwork::new(network.host(host));
        cluster.add_member_with(|builder| builder.network(slow).listen(format!("{host}:0"))).await;
        cluster.eventually("all members agree", TestCluster::all_agree).await;
    };
    for host in ["a", "b", "c"] {
        add(&mut cluster, host).await;
    }
    let grain = cluster.member(0).context().grain(cluster.owned_by(1, "test").next().unwrap());
    let grain = grain.deadline(Duration::from_secs(30));
    let bulk = [(); 4].map(|()| {
        let grain = grain.clone();
        tokio::spawn(async move {
            loop {
                let _: Said = grain.request(Say::new("x".repeat(1 << 20))).await.unwrap();
            }
        })
    });
    tokio::time::sleep(Duration::from_secs(10)).await;
    add(&mut cluster, "d").await;
    assert!(no_member_died(&cluster), "{}", cluster.describe());
    assert!(!cluster.running().any(|node| node.saw(|event| matches!(event, ClusterEvent::MemberSuspected { .. }))));
    assert!(bulk.iter().all(|calls| !calls.is_finished()), "every call was answered");
}
