//! Bidders compete until the last moment, while the simulation crashes the cluster at every commit.

use std::time::Duration;

use gristmill::storage::Sql;
use gristmill::{GrainClient as _, Kind};
use gristmill_testkit::World;
use tokio::time::sleep;

use crate::house::{Auction, AuctionClient};

const SALES: &str = "CREATE TABLE sales (lot TEXT, buyer TEXT, cents BIGINT)";
const DURATION: Duration = Duration::from_secs(60 * 60);

#[test]
fn a_lot_is_sold_once_to_the_highest_bidder() {
    World::builder().seeds(5).tables(SALES).simulate(async |world| {
        let context = world.start(3, [Kind::of::<Auction>()]).await;
        let vase = AuctionClient::new(&context, "vase");
        // The gateway opens without an idempotency key, so a retry may find the name taken.
        let _ = world.retry(|| vase.open(DURATION)).await;
        let (alice, bob) = tokio::join!(bid(world, &vase, "alice"), bid(world, &vase, "bob"));
        world.settle().await;

        let running = context.find(Auction::RUNNING).page(20).await.unwrap().grains;
        assert_eq!(running.iter().map(AuctionClient::grain_name).collect::<Vec<_>>(), ["vase"]);
        assert_eq!(sales(world).await, []);

        // Carol's bid races with the end of the auction.
        let end = async {
            sleep(Duration::from_millis(world.random(0..20))).await;
            world.jump(DURATION);
        };
        let (carol, ()) = tokio::join!(bid(world, &vase, "carol"), end);
        world.settle().await;

        let mut accepted: Vec<_> = [alice, bob, carol].into_iter().flatten().collect();
        accepted.sort();
        accepted.reverse();
        let (_, shown) = vase.show(i64::MAX).await.unwrap();
        assert_eq!(shown, accepted);
        assert_eq!(sales(world).await, accepted[..1]);
        assert!(context.find(Auction::RUNNING).page(20).await.unwrap().grains.is_empty());
    });
}

/// The cents and the bidder, as `show` returns them.
type Bid = (i64, String);

/// Bids one of a few amounts, so that some runs have a tie. Returns the bid if it was accepted.
async fn bid(world: &World, auction: &AuctionClient, bidder: &str) -> Option<Bid> {
    let cents = 100 * world.random(1..6);
    let answer = world.retry(|| auction.bid(bidder.into(), cents).once(bidder)).await;
    answer.is_ok().then(|| (cents, bidder.into()))
}

async fn sales(world: &World) -> Vec<Bid> {
    let rows = world.query(Sql::new("SELECT cents, buyer FROM sales WHERE lot = 'vase'")).await;
    rows.iter().map(|row| (row.get("cents").unwrap(), row.get("buyer").unwrap())).collect()
}
