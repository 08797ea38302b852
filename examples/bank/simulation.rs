//! Customers pay concurrently, while the simulation crashes the cluster at every commit.

use gristmill::{ClusterContext, GrainClient as _, Kind};
use gristmill_testkit::World;

use crate::accounts::{Account, AccountClient};

const OPENING: u64 = 1_000;

#[test]
fn no_cent_is_lost_or_booked_twice() {
    World::builder().seeds(5).simulate(async |world| {
        let context = world.start(3, [Kind::of::<Account>()]).await;
        let [alice, bob, closed] = ["alice", "bob", "closed"].map(|name| AccountClient::new(&context, name));
        world.retry(|| alice.deposit(OPENING).once("opening")).await.unwrap();
        world.retry(|| bob.deposit(OPENING).once("opening")).await.unwrap();
        world.retry(|| closed.close()).await;

        let (to_bob, to_alice, to_closed, (first, second)) = tokio::join!(
            pay(world, &context, &alice, &bob),
            pay(world, &context, &bob, &alice),
            pay(world, &context, &alice, &closed),
            world.retry(|| context.atomically((alice.balance(), bob.balance()))),
        );
        assert_eq!(first + second, 2 * OPENING, "no money is in flight");
        world.settle().await;

        assert_eq!(alice.balance().await, Ok(OPENING + to_alice - to_bob));
        assert_eq!(bob.balance().await, Ok(OPENING + to_bob - to_alice));
        assert_eq!((to_closed, closed.balance().await), (0, Ok(0)));
    });
}

/// Pays a random amount, which the payer may not have. Returns the cents that were debited, according to the answer.
async fn pay(world: &World, context: &ClusterContext, from: &AccountClient, to: &AccountClient) -> u64 {
    let cents = world.random(1..1_400);
    let key = format!("invoice of {}", to.grain_name());
    let paid = world.retry(|| context.atomically((from.withdraw(cents), to.deposit(cents))).once(&key)).await;
    paid.map_or(0, |_| cents)
}
