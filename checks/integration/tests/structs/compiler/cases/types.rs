//! Mistakes that the type checker finds.
#![allow(unused)]

use std::cell::RefCell;
use std::rc::Rc;

use gristmill::query::Index;
use gristmill::{CallError, Collection, GrainError, Kind, Turn, View};
use serde::{Deserialize, Serialize};

/// It has no derives.
pub struct Bid;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("declined")]
pub struct Declined;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("sold out")]
pub struct SoldOut;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Account;

#[gristmill::grain]
impl Account {
    const ALL: Index<AccountClient, Self, bool> = Index::new("all", |_| Some(true));

    pub fn pay(&mut self) -> Result<(), Declined> {
        Ok(())
    }

    pub fn balance(&self) -> u64 {
        0
    }
}

mod values {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct Auction;

    #[gristmill::grain]
    impl Auction {
        const BIDS: Collection<u64, Bid> = Collection::new("bids");
        //^ `Bid` cannot be sent to or from a grain, or stored by one | `#[derive(Serialize, Deserialize)]`

        pub async fn bid(&mut self, turn: &Turn<Self>, cents: u64, bid: Bid) {
            //^ `Bid` cannot be sent | `#[derive(Serialize, Deserialize)]`
            Self::BIDS.insert(turn, &cents, &bid);
            Self::BIDS.get(turn, &cents).await;
        }

        pub fn bid_often(&mut self, bids: Vec<Bid>) {}
        //^ Bid>` cannot be sent | `#[derive(Serialize, Deserialize)]`

        pub fn best(&self) -> Bid {
            //^ `Bid` cannot be sent | `#[derive(Serialize, Deserialize)]` | another `impl` block
            Bid
        }
    }
}

mod errors {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("no serde")]
    pub struct NoSerde;

    #[derive(Debug, Serialize, Deserialize)]
    pub struct NoError;

    type Outcome = Result<u64, Declined>;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct Shop;

    #[gristmill::grain]
    impl Shop {
        pub fn io(&mut self) -> Result<(), std::io::Error> {
            //^ Error` cannot be the refusal | write `CallError` | `.map_err(CallError::failed)?`
            Ok(())
        }

        pub fn text(&mut self) -> Result<(), String> {
            //^ String` cannot be the refusal | thiserror::Error
            Ok(())
        }

        pub fn of_trait_grain(&mut self) -> Result<(), GrainError> {
            //^ GrainError` cannot be the refusal | write `CallError`
            Ok(())
        }

        pub fn no_serde(&mut self) -> Result<(), CallError<NoSerde>> {
            //^ NoSerde` cannot be the refusal | Serialize, Deserialize
            Ok(())
        }

        pub fn no_error(&mut self) -> Result<(), NoError> {
            //^ `NoError` cannot be the refusal | thiserror::Error
            Ok(())
        }

        pub fn alias(&mut self) -> Outcome {
            //^ `Outcome` hides the error type: write `Result<T, E>`
            Ok(0)
        }

        pub async fn other_refusal(&mut self, turn: &Turn<Self>) -> Result<(), CallError<SoldOut>> {
            AccountClient::new(turn, "alice").pay().await?;
            //^ Declined | SoldOut
            Ok(())
        }

        pub fn foreign_error(&mut self) -> Result<(), CallError> {
            std::fs::read("prices")?;
            //^ io::Error | CallError
            Ok(())
        }
    }
}

mod states {
    use super::*;

    #[derive(Default, Clone)]
    pub struct NoSerde;

    #[gristmill::grain]
    impl NoSerde {
        //^ NoSerde` cannot be stored | `#[derive(Serialize, Deserialize)]` | `#[gristmill::grain(memory)]`
        pub fn touch(&mut self) {}
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub struct NoDefault;

    #[gristmill::grain]
    impl NoDefault {
        //^ NoDefault | Default | A new grain has the default state
        pub fn touch(&mut self, turn: &Turn<Self>) {
            turn.send(turn.me().touch());
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    pub struct NoClone;

    #[gristmill::grain]
    impl NoClone {
        //^ NoClone | each change runs on a clone
        pub fn touch(&mut self) {}
    }

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct NoSync(RefCell<u64>);

    #[gristmill::grain]
    impl NoSync {
        //^ NoSync | RefCell<u64> | as a parameter by reference
        pub async fn look(&self) {}
    }

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct NoSend {
        #[serde(skip)]
        cache: Rc<u64>,
    }

    #[gristmill::grain]
    impl NoSend {
        //^ NoSend | Rc<u64> | as a parameter by reference
        //^ NoSend | Rc<u64> | as a parameter by reference
        pub async fn touch(&mut self) {}
    }

    fn kinds() -> [Kind; 4] {
        [Kind::of::<NoSerde>(), Kind::of::<NoDefault>(), Kind::of::<NoSync>(), Kind::of::<NoSend>()]
    }
}

mod hosting {
    use super::*;

    pub struct Cart;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct Auction;

    #[gristmill::grain]
    impl Auction {
        pub fn bid(&mut self, bid: &Bid) {}
    }

    fn bid(auction: AuctionClient) {
        auction.bid(&Bid);
        //^ `&Bid`
    }

    fn kinds() {
        Kind::of::<Cart>();
        //^ `Cart` is not a grain | `#[gristmill::grain]` on its `impl` block
        Kind::of::<AccountClient>();
        //^ `AccountClient` is not a grain | name its struct instead
        Kind::of::<Auction>();
        //^ Auction` takes a parameter by reference | `Bid` | `Kind::with::< | by value
        Kind::of::<Account>().index(Account::ALL);
        //^ `Kind::index` is for trait grains | `Account` | constant in its `#[grain]` block
    }
}

mod turns {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct Shop;

    #[gristmill::grain]
    impl Shop {
        pub async fn send(&mut self, turn: &Turn<Self>) {
            let account = AccountClient::new(turn, "alice");
            turn.send(account.balance());
            //^ a turn cannot send `ReadRequest<u64>` | await it instead
            turn.send(account.pay().await);
            //^ a turn cannot send | Declined | without awaiting it
            AccountClient::new(self, "alice");
            //^ a client cannot be created from | Shop | `&Turn<Self>`
        }

        pub fn other_turn(&mut self, turn: &Turn<Account>) {}
        //^ Account | Shop
    }

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub struct Till;

    #[gristmill::grain]
    impl Till {
        pub async fn hold(&self, view: &View<Self>) {
            //^ Rc<u64> | a block `{ … }` that ends before the await
            let shared = Rc::new(0_u64);
            AccountClient::new(view, "alice").balance().await;
            drop(shared);
        }
    }
}

#[derive(Default, Clone)]
pub struct Lobby;

#[gristmill::grain(memory, movable)]
impl Lobby {}
//^ `Lobby` cannot be sent to another member | #[derive(Serialize, Deserialize)]
