//! An atomic call whose commit was never sent leaves no grain waiting for the end of an outage.

use std::future::pending;

use gristmill::storage::StorageError;
use gristmill::{GrainClient as _, Kind};
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::sleep;

use super::Shop;
use crate::{SECOND, builder};

/// It is visited before the cards.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Avatar {
    steps: u64,
}

#[gristmill::grain]
impl Avatar {
    #[call(write_behind)]
    fn walk(&mut self) -> u64 {
        self.steps += 1;
        self.steps
    }

    fn steps(&self) -> u64 {
        self.steps
    }
}

/// Why the last grain of a trade needs the database before the commit.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Need {
    /// It is the first grain that does, for its unsaved changes.
    Flush,
    Activation,
    EarlierCommit,
    KeyLookup,
    CheckOfRefusal,
}

#[derive(Debug, Clone, Copy)]
enum Outage {
    Hangs,
    Refuses,
}

async fn trade_in_outage(need: Need, outage: Outage, hosts: [usize; 2], has_middle: bool) {
    let case = format!("{need:?}, {outage:?}, {hosts:?}, middle: {has_middle}");
    let shop = Shop::start_with(builder().members(2).kind(Kind::of::<Avatar>()), |cards| cards).await;
    let name = shop.cluster.owned_by(hosts[0], AvatarClient::KIND).next().unwrap().identity;
    let avatar = AvatarClient::new(&shop.context, name);
    let [middle, last] = shop.pair_on(hosts).await;
    // After these, the earlier grains need no lookup for a new key.
    for key in ["one", "two", "three"] {
        shop.context.atomically((avatar.walk(), middle.add(0))).once(key).await.unwrap();
    }
    if need != Need::Activation {
        last.points().await.unwrap();
    }

    shop.cluster.storage().before(move |_| async move {
        match outage {
            Outage::Hangs => pending().await,
            Outage::Refuses => Err(StorageError::Unavailable("down".into())),
        }
    });
    if need == Need::EarlierCommit {
        last.add(1).one_way().await.unwrap();
    }
    let steps = if need == Need::Flush { avatar.walk().await.unwrap() } else { 3 };
    let price = u64::from(need == Need::CheckOfRefusal);
    let trade = shop.context.atomically((avatar.walk(), has_middle.then(|| middle.add(1)), last.spend(price)));
    let trade = spawn(if need == Need::KeyLookup { trade.once("key") } else { trade });

    for _ in 0..12 {
        sleep(SECOND / 2).await;
        assert_eq!(avatar.steps().deadline(3 * SECOND).await, Ok(steps), "{case}");
    }
    assert_eq!(avatar.walk().await, Ok(steps + 1), "{case}");
    let error = trade.await.unwrap().unwrap_err();
    assert!(!error.may_have_committed(), "{case}: {error}");
}

async fn only_the_trade_fails(need: Need) {
    for outage in [Outage::Hangs, Outage::Refuses] {
        for hosts in [[0, 0], [1, 0], [0, 1]] {
            for has_middle in [false, true] {
                trade_in_outage(need, outage, hosts, has_middle).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn inactive_grain_fails_only_the_trade() {
    only_the_trade_fails(Need::Activation).await;
}

#[tokio::test(start_paused = true)]
async fn grain_with_an_earlier_commit_fails_only_the_trade() {
    only_the_trade_fails(Need::EarlierCommit).await;
}

#[tokio::test(start_paused = true)]
async fn lookup_of_a_key_fails_only_the_trade() {
    only_the_trade_fails(Need::KeyLookup).await;
}

#[tokio::test(start_paused = true)]
async fn unchecked_refusal_fails_only_the_trade() {
    only_the_trade_fails(Need::CheckOfRefusal).await;
}

#[tokio::test(start_paused = true)]
async fn flush_that_hangs_fails_only_the_trade() {
    trade_in_outage(Need::Flush, Outage::Hangs, [0, 1], false).await;
}
