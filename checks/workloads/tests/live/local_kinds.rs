//! Each host of a local kind has its own activations.

mod grains;
mod spreading;

use std::time::Duration;

use gristmill::{Call, Grain, GrainContext, GrainError, Reply, Rows, State, StorageError};
use gristmill::{CallError, ClusterConfig, ClusterContext, ErrorCode, Kind, RequestError};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use self::grains::{Batcher, BatcherClient, Misuse, Relay, RelayClient, Total, TotalClient};
use crate::harness::{SECOND, inject, run, run_with, without_database};

fn kinds() -> [Kind; 3] {
    [Kind::of::<Batcher>().local(), Kind::of::<Relay>(), Kind::of::<Total>()]
}

/// Returns the count of the batcher that a member reaches.
async fn add_on(world: &World, member: usize, name: &str) -> u64 {
    let name = name.to_owned();
    world.spawn_on(member, async |context| BatcherClient::new(&context, name).add().await).await.unwrap().unwrap()
}

async fn relay_on(world: &World, member: usize) -> String {
    let find = async |context: ClusterContext| {
        let is_here = |name: &String| context.owner(("relay", name)).unwrap().id == context.id();
        (0..1_000).map(|number| number.to_string()).find(is_here).unwrap()
    };
    world.spawn_on(member, find).await.unwrap()
}

/// Whether the relay on a member finds a cycle when the batcher of member 0 calls it.
async fn is_cycle_through(world: &World, member: usize) -> bool {
    let relay = relay_on(world, member).await;
    let call = async |context| BatcherClient::new(&context, "a").call_relay(relay).await;
    world.spawn_on(0, call).await.unwrap().unwrap()
}

async fn deploy(world: &World, action: Action, member: usize) {
    inject(world, action, member, Duration::ZERO).await;
    world.await_recovery().await;
}

/// Starts two members, of which only member 0 hosts the batcher.
async fn start_with_one_host(world: &World) -> ClusterContext {
    let [batcher, others @ ..] = kinds();
    world.next_version([batcher]);
    let context = world.start(2, others).await;
    deploy(world, Action::Canary, 0).await;
    context
}

async fn batches(world: &World, context: &ClusterContext) -> Vec<u64> {
    world.settle().await;
    let mut batches = TotalClient::new(context, "all").batches().await.unwrap();
    batches.sort_unstable();
    batches
}

#[track_caller]
fn assert_unsupported<T: std::fmt::Debug>(result: Result<T, CallError>) {
    let Err(CallError::Failed(RequestError::Rejected(error))) = result else { panic!("{result:?}") };
    assert_eq!(error.code, ErrorCode::FailedPrecondition, "{error}");
    assert!(error.message.contains("local kind `batcher`"), "{error}");
}

#[test]
fn calls_and_streams_stay_on_their_member() {
    run_with(without_database, async |world| {
        let context = world.start(3, [Kind::of::<Batcher>().local()]).await;
        for member in 0..3 {
            inject(world, Action::Disconnect, member, SECOND / 2).await;
            let check = async |context: ClusterContext| {
                assert_eq!(context.owner(("batcher", "a")).unwrap().id, context.id());
                let batcher = BatcherClient::new(&context, "a");
                let mut counts = batcher.counts().await.unwrap();
                assert_eq!(counts.next().await.unwrap().unwrap(), 0);
                context.grain(("batcher", "a")).notify_encoded("add", "{}".into()).await.unwrap();
                assert_eq!(counts.next().await.unwrap().unwrap(), 1);
                assert_eq!(batcher.add().await.unwrap(), 2);
            };
            let began = world.elapsed();
            world.spawn_on(member, check).await.unwrap();
            assert!(world.elapsed() - began < SECOND / 10);
        }
        assert_eq!(BatcherClient::new(&context, "a").add().await.unwrap(), 3);
    });
}

#[test]
fn local_grains_never_move() {
    run(async |world| {
        world.start(2, kinds()).await;
        for count in 1..=2 {
            for name in 0..16 {
                assert_eq!(add_on(world, 0, &name.to_string()).await, count);
            }
            deploy(world, Action::Restart, 1).await;
        }
    });
}

#[test]
fn member_that_disagrees_waits_for_no_local_grain() {
    run(async |world| {
        world.next_version([Kind::of::<Batcher>()]);
        world.start(2, kinds()).await;
        for name in 0..16 {
            add_on(world, 0, &name.to_string()).await;
        }
        deploy(world, Action::Canary, 1).await;

        let mut counts = Vec::new();
        for name in 0..16 {
            counts.push(add_on(world, 1, &name.to_string()).await);
        }
        assert!(counts.contains(&1) && counts.contains(&2), "{counts:?}");
    });
}

#[test]
fn shutdown_drains_local_grains_last() {
    run(async |world| {
        let context = world.start(2, kinds()).await;
        add_on(world, 0, "a").await;
        RelayClient::new(&context, relay_on(world, 0).await).call_on_deactivate(SECOND).await.unwrap();
        deploy(world, Action::Restart, 0).await;
        assert_eq!(batches(world, &context).await, [1, 2]);
    });
}

#[test]
fn hanging_grain_leaves_local_grains_time_to_flush() {
    run(async |world| {
        let context = world.start(2, kinds()).await;
        add_on(world, 0, "a").await;
        RelayClient::new(&context, relay_on(world, 0).await).call_on_deactivate(SECOND * 600).await.unwrap();
        deploy(world, Action::Restart, 0).await;
        assert_eq!(batches(world, &context).await, [1]);
    });
}

#[test]
fn last_member_flushes_to_its_own_grains() {
    run(async |world| {
        let context = world.start(1, kinds()).await;
        add_on(world, 0, "a").await;
        deploy(world, Action::Restart, 0).await;
        assert_eq!(batches(world, &context).await, [1]);
    });
}

#[test]
fn drained_member_calls_another_host() {
    run(async |world| {
        let context = world.start(2, kinds()).await;
        let member = world.spawn_on(0, async |context| context.id()).await.unwrap();
        let drain = async {
            sleep(SECOND / 10).await;
            context.operator("test").drain(member).await.unwrap();
        };
        let calls = async {
            for _ in 0..200 {
                add_on(world, 0, "a").await;
                sleep(SECOND / 100).await;
            }
        };
        tokio::join!(drain, calls);

        let [flushed] = TotalClient::new(&context, "all").batches().await.unwrap()[..] else { panic!("not one batch") };
        assert_eq!(flushed + add_on(world, 1, "a").await, 201);
    });
}

#[test]
fn activations_of_one_name_send_durable_calls_together() {
    run(async |world| {
        let context = world.start(3, kinds()).await;
        let send = async |context| {
            let batcher = BatcherClient::new(&context, "a");
            for _ in 0..10 {
                batcher.add().await.unwrap();
                batcher.send().await.unwrap();
            }
        };
        for sent in [0, 1, 2].map(|member| world.spawn_on(member, send)) {
            sent.await.unwrap();
        }
        assert_eq!(batches(world, &context).await, [1; 30]);
    });
}

#[test]
fn batch_survives_a_flush_during_an_outage() {
    run(async |world| {
        let context = world.start(1, kinds()).await;
        let batcher = BatcherClient::new(&context, "a");
        batcher.add().await.unwrap();
        inject(world, Action::Outage, 0, SECOND * 20).await;
        let (sent, count) = tokio::join!(batcher.send(), batcher.add());
        assert!(!sent.unwrap_err().may_have_committed());
        assert_eq!(count.unwrap(), 2);

        world.await_recovery().await;
        batcher.send().await.unwrap();
        assert_eq!(batches(world, &context).await, [2]);
    });
}

#[test]
fn only_a_call_to_the_same_activation_is_a_cycle() {
    run(async |world| {
        world.start(2, kinds()).await;
        assert!(is_cycle_through(world, 0).await);
        assert!(!is_cycle_through(world, 1).await);
    });
    run(async |world| {
        start_with_one_host(world).await;
        assert!(is_cycle_through(world, 1).await);
    });
}

#[test]
fn local_grain_stores_nothing_under_its_identity() {
    run(async |world| {
        let context = world.start(1, kinds()).await;
        let batcher = BatcherClient::new(&context, "a");
        batcher.add().await.unwrap();

        assert_unsupported(batcher.add().once("key").await);
        assert_unsupported(RelayClient::new(&context, "a").send().await);
        for misuse in [Misuse::SendToItself, Misuse::FallBackToItself, Misuse::Schedule, Misuse::Subscribe] {
            assert_unsupported(batcher.misuse(misuse).await);
        }
        assert_eq!(batcher.add().await.unwrap(), 2);
    });
}

#[test]
fn local_trait_grain_has_no_state_and_no_rows() {
    struct Loader;

    impl Grain for Loader {
        async fn receive(&mut self, _: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
            assert!(matches!(State::<u64>::load(context).await, Err(StorageError::Invalid(_))));
            assert!(matches!(Rows::<u64, u64>::open(context, "rows").await, Err(StorageError::Invalid(_))));
            Reply::empty()
        }
    }

    run(async |world| {
        let context = world.start(1, [Kind::new("loader", || Loader).local()]).await;
        context.grain(("loader", "a")).request_encoded("load", "".into()).await.unwrap();
    });
}

#[test]
fn durable_call_from_another_member_is_rejected() {
    run(async |world| {
        let context = start_with_one_host(world).await;
        RelayClient::new(&context, relay_on(world, 1).await).send().await.unwrap();
        assert_eq!(batches(world, &context).await, [0], "the fallback was not sent");
        assert_eq!(add_on(world, 1, "a").await, 1);
    });
}

#[test]
fn stored_local_kind_is_a_configuration_error() {
    let error = ClusterConfig::builder("test").kind(Kind::of::<Total>().local()).build().unwrap_err();
    assert!(error.rule.starts_with("a local kind has no"), "{error}");
}
