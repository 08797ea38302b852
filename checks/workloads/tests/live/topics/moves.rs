//! Planned moves keep the subscriptions of grains, also without a database.

use std::collections::BTreeMap;

use gristmill::{Call, Grain, GrainContext, GrainError, Reply};

use super::*;
use crate::harness::{metrics_of, run_with, without_database};

const PLAYERS: usize = 8;

/// The messages of each player, over all its activations.
type Received = Arc<Mutex<BTreeMap<String, Vec<u32>>>>;

/// Subscribed to the untyped topic that has its name.
struct Player(Received);

impl Grain for Player {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        self.0.lock().unwrap().entry(context.identity().identity.clone()).or_default().push(call.decode()?);
        Reply::empty()
    }
}

fn names() -> impl Iterator<Item = String> {
    (0..PLAYERS).map(|number| number.to_string())
}

async fn start_players(world: &World) -> (ClusterContext, Received) {
    let received = Received::default();
    let shared = Arc::clone(&received);
    let context = world.start(3, [Kind::new("player", move || Player(Arc::clone(&shared)))]).await;
    for name in names() {
        context.subscribe_grain(&name, ("player", &name)).await.unwrap();
    }
    (context, received)
}

/// Returns the number of players that have accepted the message.
async fn publish_to_all(context: &ClusterContext, number: u32) -> usize {
    let receipts = try_join_all(names().map(|name| context.publish(name, number))).await.unwrap();
    assert!(receipts.iter().all(|receipt| receipt.failed.is_empty()), "{receipts:?}");
    receipts.iter().map(|receipt| receipt.delivered as usize).sum()
}

async fn restart_each_member(world: &World) {
    inject(world, Action::RollingRestart, 0, SECOND / 2).await;
    world.await_recovery().await;
}

#[test]
fn grains_miss_nothing_in_a_rolling_restart() {
    run_with(without_database, async |world| {
        let (context, received) = start_players(world).await;
        let publish = async |number| assert_eq!(publish_to_all(&context, number).await, PLAYERS);
        let numbers = Vec::from_iter(publish_during(world, Action::RollingRestart, publish).await);
        world.settle().await;
        assert_eq!(*received.lock().unwrap(), names().map(|name| (name, numbers.clone())).collect());
    });
}

#[test]
fn late_delivery_follows_its_grain_to_the_next_owner() {
    run_with(without_database, async |world| {
        let (context, received) = start_players(world).await;
        let name = names().find(|name| context.owner(("topic", name)) != context.owner(("player", name))).unwrap();
        for other in names().filter(|other| *other != name) {
            context.unsubscribe_grain(&other, ("player", &other)).await.unwrap();
        }
        context.publish(&name, 0_u32).await.unwrap();

        let member = owner_of(world, &context, ("topic", &name)).await;
        let peer = owner_of(world, &context, ("player", &name)).await;
        world.inject(Fault { action: Action::CutLink, member, peer, duration: SECOND / 2 });
        let restart = async {
            sleep(SECOND / 20).await;
            inject(world, Action::Restart, peer, 2 * SECOND).await;
        };
        let (receipt, ()) = tokio::join!(context.publish(&name, 1_u32), restart);
        assert_eq!(receipt.unwrap().failed, []);
        world.settle().await;
        assert_eq!(received.lock().unwrap()[&name], [0, 1]);
    });
}

#[test]
fn quiet_topic_keeps_its_grains_in_a_drain_and_a_join() {
    run_with(without_database, async |world| {
        let (context, _) = start_players(world).await;
        let operator = context.operator("test");
        let owner = owner_of(world, &context, ("topic", "0")).await;
        let id = async || world.spawn_on(owner, async |context| context.id()).await.unwrap();
        operator.drain(id().await).await.unwrap();
        operator.host(id().await).await.unwrap();
        restart_each_member(world).await;
        assert_eq!(publish_to_all(&context, 0).await, PLAYERS);
    });
}

#[test]
fn ended_subscription_does_not_return_after_a_move() {
    run_with(without_database, async |world| {
        let (context, _) = start_players(world).await;
        restart_each_member(world).await;
        context.unsubscribe_grain("0", ("player", "0")).await.unwrap();
        restart_each_member(world).await;
        assert_eq!(publish_to_all(&context, 0).await, PLAYERS - 1);
    });
}

#[test]
fn deactivated_topic_counts_the_loss_of_unstored_grains() {
    for (builder, lost) in [(without_database as fn() -> _, 1), (World::builder, 0)] {
        run_with(builder, async |world| {
            let (context, _) = start_players(world).await;
            context.grain(("topic", "0")).deactivate().await.unwrap();
            assert_eq!(publish_to_all(&context, 0).await, PLAYERS - lost);
            let owner = owner_of(world, &context, ("topic", "0")).await;
            assert_eq!(metrics_of(world, owner).await.lost_memory_states, lost as u64);
        });
    }
}

#[test]
fn subscription_is_kept_if_its_topic_is_just_stopping() {
    const IDLE_CHECK: Duration = Duration::from_secs(30);

    async fn subscribe_at_idle_check(context: ClusterContext, yields: u32) -> u32 {
        let topic = yields.to_string();
        let check = sleep(IDLE_CHECK);
        context.publish(&topic, 0_u32).await.unwrap();
        check.await;
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }
        context.subscribe_grain(&topic, ("player", "a")).await.unwrap();
        sleep(SECOND).await;
        context.publish(&topic, 1_u32).await.unwrap().delivered
    }

    run_with(without_database, async |world| {
        world.start(1, [Kind::new("player", || Player(Received::default()))]).await;
        let subscribe = |yields| world.spawn_on(0, move |context| subscribe_at_idle_check(context, yields));
        assert_eq!(try_join_all((0..64).map(subscribe)).await.unwrap(), [1; 64]);
    });
}

#[test]
fn typed_subscription_fails_without_a_database() {
    #[derive(Default, Clone)]
    struct Screen;

    #[gristmill::grain(memory)]
    impl Screen {
        fn listen(&mut self, turn: &Turn<Self>) {
            turn.subscribe(&LIVE);
        }

        #[call(subscriber)]
        fn show(&mut self, number: u32) {
            unreachable!("it has received {number}");
        }
    }

    run_with(without_database, async |world| {
        let context = world.start(1, [Kind::of::<Screen>()]).await;
        let error = ScreenClient::new(&context, "a").listen().await.unwrap_err();
        assert!(error.to_string().contains("storage"), "{error}");
    });
}

#[test]
fn topic_that_moves_in_an_outage_keeps_its_grains() {
    run(async |world| {
        let (context, _) = start_players(world).await;
        let owner = owner_of(world, &context, ("topic", "0")).await;
        inject(world, Action::Outage, 0, 60 * SECOND).await;
        sleep(2 * SECOND).await;
        inject(world, Action::Restart, owner, 60 * SECOND).await;
        sleep(10 * SECOND).await;
        assert_eq!(publish_to_all(&context, 0).await, PLAYERS);
    });
}
