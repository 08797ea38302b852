//! One short test for each actor in the README's picture, with members on TCP. `checks/` has the tests with faults.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "these tests run in no simulation")]

use std::process::Stdio;
use std::time::Duration;
use std::{env, io};

use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainContext, GrainError, Shutdown};
use gristmill_support::process::{KilledOnDrop, this_test};
use gristmill_support::wait::{TIMEOUT, eventually, eventually_ok};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const GRACEFUL: Shutdown = Shutdown::graceful(Duration::from_secs(30));

/// Makes the test with two processes act as the second one.
const SEED_VARIABLE: &str = "GRISTMILL_TEST_SEED";

#[gristmill::grain]
trait Visited {
    /// Returns the number of visits of this activation.
    async fn visit(&mut self) -> Result<u32, GrainError>;
    async fn host(&self, context: &GrainContext) -> Result<String, GrainError>;
    async fn process(&self) -> Result<u32, GrainError>;
}

#[derive(Default)]
struct Visits(u32);

impl Visited for Visits {
    async fn visit(&mut self) -> Result<u32, GrainError> {
        self.0 += 1;
        Ok(self.0)
    }

    async fn host(&self, context: &GrainContext) -> Result<String, GrainError> {
        Ok(context.cluster().address().to_string())
    }

    async fn process(&self) -> Result<u32, GrainError> {
        Ok(std::process::id())
    }
}

struct Member {
    cluster: Cluster,
    context: ClusterContext,
}

impl Member {
    async fn start(seed: Option<String>) -> Self {
        let config = ClusterConfig::builder("basics").seeds(seed).kind(Visits::kind(Visits::default));
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        Self { cluster, context }
    }

    async fn pair() -> [Self; 2] {
        let first = Self::start(None).await;
        let second = Self::start(Some(first.address())).await;
        first.await_members(2).await;
        [first, second]
    }

    fn address(&self) -> String {
        self.context.address().to_string()
    }

    async fn await_members(&self, count: usize) {
        eventually("the topology has changed", async || self.context.topology().members().len() == count).await;
    }

    fn remote_name(&self) -> String {
        let is_remote = |name: &String| self.context.owner(("visited", name.as_str())).unwrap().id != self.context.id();
        (0..1_000).map(|number| number.to_string()).find(is_remote).unwrap()
    }
}

#[tokio::test]
async fn member_list_follows_a_join_and_a_shutdown() {
    let [first, second] = Member::pair().await;
    let third = Member::start(Some(second.address())).await;
    first.await_members(3).await;
    second.cluster.shutdown(GRACEFUL).await.unwrap();
    first.await_members(2).await;
    third.await_members(2).await;
    assert_eq!(first.context.topology().hash(), third.context.topology().hash());
}

#[tokio::test]
async fn gossip_spreads_a_value_and_its_removal() {
    let [first, second] = Member::pair().await;
    let read = async || second.context.gossip().get::<u32>("load").await.unwrap().remove(&first.context.id());
    first.context.gossip().set("load", &7_u32).await.unwrap();
    eventually("the value has spread", async || read().await == Some(7)).await;
    first.context.gossip().remove("load").await.unwrap();
    eventually("its removal has spread", async || read().await.is_none()).await;
}

#[tokio::test]
async fn placement_activates_each_grain_once_on_its_owner() {
    let members = Member::pair().await;
    for name in (0..64).map(|number| number.to_string()) {
        let [one, other] = members.each_ref().map(|member| VisitedClient::new(&member.context, &name));
        let (first, second) = tokio::join!(one.visit(), other.visit());
        assert_eq!(first.unwrap() + second.unwrap(), 1 + 2);
        let owner = members[0].context.owner(("visited", name.as_str())).unwrap();
        assert_eq!(one.host().await.unwrap(), owner.address.to_string());
    }
    assert!(members.iter().all(|member| member.context.metrics().unwrap().activations > 0));
}

#[tokio::test]
async fn pid_cache_follows_a_deactivation_and_a_move() {
    let [first, second] = Member::pair().await;
    let grain = VisitedClient::new(&first.context, first.remote_name());
    assert_eq!([grain.visit().await, grain.visit().await], [Ok(1), Ok(2)]);
    second.context.grain(("visited", first.remote_name())).deactivate().await.unwrap();
    assert_eq!(grain.visit().await, Ok(1));
    second.cluster.shutdown(GRACEFUL).await.unwrap();
    first.await_members(1).await;
    assert_eq!(grain.host().await.unwrap(), first.address());
}

#[tokio::test]
async fn topic_delivers_to_each_member_in_order() {
    let [first, second] = Member::pair().await;
    let subscribe = async |member: &Member| member.context.subscribe::<u32>("news").await.unwrap();
    let subscriptions = [subscribe(&first).await, subscribe(&second).await];
    for number in 0..10_u32 {
        first.context.publish("news", number).await.unwrap();
    }
    for mut news in subscriptions {
        for number in 0..10 {
            assert_eq!(timeout(TIMEOUT, news.next()).await.unwrap().unwrap().unwrap(), number);
        }
    }
}

#[tokio::test]
async fn grain_of_a_killed_process_is_reactivated() {
    if let Ok(seed) = env::var(SEED_VARIABLE) {
        let _member = Member::start(Some(seed)).await;
        // The input ends if the first process does.
        spawn_blocking(|| io::read_to_string(io::stdin())).await.unwrap().unwrap();
        return;
    }

    let member = Member::start(None).await;
    let mut child = KilledOnDrop::spawn(this_test().env(SEED_VARIABLE, member.address()).stdout(Stdio::null()));
    member.await_members(2).await;
    let grain = VisitedClient::new(&member.context, member.remote_name());
    assert_eq!(grain.process().await, Ok(child.0.id()));

    child.kill();
    assert_eq!(eventually_ok("the grain answers", async || grain.process().await).await, std::process::id());
}
