//! A seed determines the id of a member, but not the nonces of its handshakes.

use std::sync::Arc;
use std::time::Duration;

use gristmill::generated::Environment;
use gristmill::{ClusterActor, ClusterConfig};
use gristmill_messages::MemberId;
use gristmill_transport::{MemoryNetwork, Network as _};
use tokio::io::AsyncReadExt as _;
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};

const NONCE_LEN: usize = 16;

struct Handshake {
    member: MemberId,
    /// What the member sends before it has an answer.
    hello: Vec<u8>,
}

/// Starts a member with a second seed that never answers.
async fn record_handshake() -> Handshake {
    let network = MemoryNetwork::new();
    let mut listener = network.host("b").listen("b:1").await.unwrap();
    let hello = tokio::spawn(async move {
        let mut stream = listener.accept().await.unwrap();
        drop(listener);
        let mut hello = Vec::new();
        stream.reader.read_to_end(&mut hello).await.unwrap();
        hello
    });

    let host = Arc::new(network.host("a"));
    let config = ClusterConfig::builder("test").network(host).listen("a:1").seeds(["a:1", "b:1"]).secret("secret");
    let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let hello = timeout(Duration::from_secs(60), hello).await.unwrap().unwrap();
    Handshake { member: context.id(), hello }
}

fn handshake(seed: u64) -> Handshake {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let now = runtime.block_on(async { Instant::now() });
    let mut environment = Environment::new(seed, Duration::from_secs(1_800_000_000), now);
    environment.scope(|| runtime.block_on(record_handshake()))
}

#[test]
fn handshakes_of_one_seed_differ_in_the_nonce_alone() {
    let first = handshake(1);
    let second = handshake(1);
    assert_eq!(first.member, second.member);
    assert_ne!(first.member, handshake(2).member);

    assert_eq!(first.hello.len(), second.hello.len());
    let differing = first.hello.iter().zip(&second.hello).filter(|(one, other)| one != other).count();
    assert!((NONCE_LEN / 2..=NONCE_LEN).contains(&differing), "{differing} bytes differ");
}
