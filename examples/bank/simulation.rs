//! Customers pay concurrently, while the simulation crashes the cluster at every commit.

use gristmill::Kind;
use gristmill_testkit::World;

use crate::accounts::{Account, AccountClient, Declined};

const OPENING: u64 = 1_000;

#[test]
fn no_cent_is_lost_or_booked_twice() {
    World::builder().seeds(5).simulate(async |world| {
        let context = world.start(3, [Kind::of::<Account>()]).await;
        let [alice, bob, closed] = ["alice", "bob", "closed"].map(|name| AccountClient::new(&context, name));
        world.retry(|| alice.deposit(OPENING).once("opening")).await.unwrap();
        world.retry(|| bob.deposit(OPENING).once("opening")).await.unwrap();
        world.retry(|| closed.close()).await;

        // In some runs, Alice cannot afford both of her payments.
        let (to_bob, to_alice, _refunded) =
            tokio::join!(pay(world, &alice, "bob"), pay(world, &bob, "alice"), pay(world, &alice, "closed"),);
        world.settle().await;

        assert_eq!(alice.balance().await, Ok(OPENING + to_alice - to_bob));
        assert_eq!(bob.balance().await, Ok(OPENING + to_bob - to_alice));
        assert_eq!(closed.balance().await, Ok(0));
    });
}

#[test]
fn a_refund_reaches_an_account_that_was_closed_since() {
    World::builder().seeds(2).simulate(async |world| {
        let context = world.start(2, [Kind::of::<Account>()]).await;
        let [alice, closed] = ["alice", "closed"].map(|name| AccountClient::new(&context, name));
        world.retry(|| alice.deposit(OPENING).once("opening")).await.unwrap();
        world.retry(|| closed.close()).await;

        pay(world, &alice, "closed").await;
        world.retry(|| alice.close()).await;
        world.settle().await;

        assert_eq!(alice.balance().await, Ok(OPENING));
    });
}

/// Pays a random amount. Returns the cents that were debited, according to the answer.
async fn pay(world: &World, from: &AccountClient, to: &str) -> u64 {
    let cents = world.random(1..700);
    let key = format!("invoice of {to}");
    match world.retry(|| from.pay(to.into(), cents).once(&key)).await {
        Ok(_) => cents,
        Err(declined) => {
            assert_eq!(declined, Declined::TooLittle);
            0
        }
    }
}
