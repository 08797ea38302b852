//! Nodes that do not host a local kind follow the changes of its hosts.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures_util::{StreamExt as _, stream};
use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{GrainRef, HostedCall};

use super::*;
use crate::harness::eventually;

const NAMES: usize = 24;

/// Longer than a node takes to follow a new host.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that a worker takes for each number above zero.
const WORK: Duration = Duration::from_millis(200);

/// Replies with the id of its member. All activations of all names share the list of the numbers that are done.
#[derive(Clone, Default)]
struct Worker(Arc<Mutex<Vec<u32>>>);

impl Worker {
    async fn work(&self, number: u32, context: &GrainContext) -> Result<Reply, GrainError> {
        if number > 0 {
            sleep(WORK).await;
            self.0.lock().unwrap().push(number);
        }
        Reply::message(&context.cluster().id().to_string())
    }

    fn into_grain(self) -> Kind {
        Kind::new("worker", move || self.clone()).local()
    }

    fn into_actor(self) -> Kind {
        Kind::actor("worker", move || self.clone()).local()
    }
}

impl Grain for Worker {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        self.work(call.decode()?, context).await
    }
}

impl Actor for Worker {
    type Msg = HostedCall;
    type State = Arc<GrainContext>;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<HostedCall>,
        context: Self::State,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(context)
    }

    async fn handle(
        &self,
        _: ActorRef<HostedCall>,
        call: HostedCall,
        context: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (number, answer) = call.open(|call, answer| (call.decode(), answer));
        answer.send(self.work(number?, context).await);
        Ok(())
    }
}

/// Starts three members, of which member 0 hosts the kind. Each other one does so after its canary deploy.
async fn start(world: &World, kind: Kind) -> ClusterContext {
    world.next_version([kind]);
    let context = world.start(3, [Kind::of::<Total>()]).await;
    deploy(world, Action::Canary, 0).await;
    context
}

fn names() -> impl Iterator<Item = String> {
    (0..NAMES).map(|number| number.to_string())
}

async fn host_of(worker: &GrainRef) -> String {
    worker.request(0_u32).await.unwrap()
}

async fn hosts_in_use(context: ClusterContext) -> usize {
    let mut hosts = BTreeSet::new();
    for name in names() {
        hosts.insert(host_of(&context.grain(("worker", name))).await);
    }
    hosts.len()
}

/// Makes member 1 a host, and returns a name that it owns.
async fn add_host(world: &World, context: &ClusterContext, kind: &str) -> String {
    let first = context.owner((kind, "0"));
    deploy(world, Action::Canary, 1).await;
    names().find(|name| context.owner((kind, name)) != first).unwrap()
}

/// Keeps several messages in the mailbox of a worker while its host changes.
async fn assert_order_across_hosts(world: &World, worker: &Worker, grain: &GrainRef, change: impl Future<Output = ()>) {
    let before = host_of(grain).await;
    let numbers = Vec::from_iter(1..=50_u32);
    let has_done = async |count| {
        eventually(world, 4 * SECOND, "the worker proceeds", async || worker.0.lock().unwrap().len() >= count).await;
    };
    let send = async {
        for (sent, number) in numbers.iter().enumerate() {
            has_done(sent.saturating_sub(8)).await;
            grain.notify(*number).await.unwrap();
        }
    };
    tokio::join!(send, change);
    has_done(numbers.len()).await;
    assert_ne!(host_of(grain).await, before);
    assert_eq!(*worker.0.lock().unwrap(), numbers);
}

#[test]
fn clients_and_other_members_use_a_new_host() {
    run(async |world| {
        let context = start(world, Worker::default().into_grain()).await;
        let in_use = async || [hosts_in_use(context.clone()).await, world.spawn_on(2, hosts_in_use).await.unwrap()];
        assert_eq!(in_use().await, [1, 1]);
        deploy(world, Action::Canary, 1).await;
        eventually(world, REDIRECT_TIMEOUT, "both use both hosts", async || in_use().await == [2, 2]).await;
    });
}

#[test]
fn messages_stay_in_order_when_a_host_joins_or_leaves() {
    for kind in [Worker::into_grain, Worker::into_actor] {
        run(async |world| {
            let worker = Worker::default();
            let context = start(world, kind(worker.clone())).await;
            hosts_in_use(context.clone()).await;
            let grain = context.grain(("worker", add_host(world, &context, "worker").await));
            assert_order_across_hosts(world, &worker, &grain, async {}).await;

            worker.0.lock().unwrap().clear();
            assert_order_across_hosts(world, &worker, &grain, deploy(world, Action::Restart, 1)).await;
        });
    }
}

#[test]
fn calls_in_flight_stay_in_order_when_a_host_joins() {
    run(async |world| {
        let worker = Worker::default();
        let context = start(world, worker.clone().into_grain()).await;
        hosts_in_use(context.clone()).await;
        let grain = context.grain(("worker", add_host(world, &context, "worker").await));
        let calls = stream::iter(1..=50_u32).map(|number| grain.request::<_, String>(number));
        let hosts: BTreeSet<_> = calls.buffered(8).map(Result::unwrap).collect().await;
        assert_eq!(hosts.len(), 2);
        assert_eq!(*worker.0.lock().unwrap(), Vec::from_iter(1..=50));
    });
}

#[test]
fn client_stays_with_a_host_while_it_reads_a_stream() {
    run(async |world| {
        let context = start(world, Kind::of::<Batcher>().local()).await;
        for name in names() {
            BatcherClient::new(&context, name).add().await.unwrap();
        }
        let batcher = BatcherClient::new(&context, add_host(world, &context, "batcher").await);
        let mut counts = batcher.counts().await.unwrap();
        for count in 1..=REDIRECT_TIMEOUT.as_secs() {
            assert_eq!(counts.next().await.unwrap().unwrap(), count);
            assert_eq!(batcher.add().await.unwrap(), count + 1);
            sleep(SECOND).await;
        }

        drop(counts);
        eventually(world, REDIRECT_TIMEOUT, "it uses the new host", async || batcher.add().await.unwrap() == 1).await;
    });
}
