use std::time::{Duration, SystemTime};

use futures_util::{Stream, StreamExt as _};
use gristmill::{CallError, Collection, Turn, View, query::Index, storage::Sql};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Auction {
    ends: Option<SystemTime>, // `None` before the opening and after the settlement
    is_settled: bool,
    price: i64, // the highest bid, in cents
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Refused {
    #[error("the name is taken")]
    Taken,
    #[error("the auction is not open")]
    NotOpen,
    #[error("the bid must be more than {price} cents")]
    TooLow { price: i64 },
}

#[gristmill::grain]
impl Auction {
    const BIDDERS: Collection<i64, String> = Collection::new("bidders"); // by the cents that they have bid
    pub(crate) const RUNNING: Index<AuctionClient, Self, SystemTime> = Index::new("ends", |auction| auction.ends);

    pub(crate) fn open(&mut self, turn: &Turn<Self>, duration: Duration) -> Result<(), Refused> {
        if self.ends.is_some() || self.is_settled {
            return Err(Refused::Taken);
        }
        self.ends = Some(turn.now() + duration);
        turn.after(duration).send(turn.me().settle());
        Ok(())
    }

    pub(crate) fn bid(&mut self, turn: &Turn<Self>, bidder: String, cents: i64) -> Result<(), Refused> {
        if self.ends.is_none_or(|ends| ends <= turn.now()) {
            return Err(Refused::NotOpen);
        }
        if cents <= self.price {
            return Err(Refused::TooLow { price: self.price });
        }
        self.price = cents;
        Self::BIDDERS.insert(turn, &cents, &bidder);
        Ok(())
    }

    pub(crate) async fn show(&self, view: &View<Self>, below: i64) -> Result<(Self, Vec<(i64, String)>), CallError> {
        Ok((self.clone(), Self::BIDDERS.descending(view, ..below, 20).await?))
    }

    /// Tells a watcher to read again.
    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = ()> {
        view.changes().map(drop)
    }

    #[call(self_only)]
    async fn settle(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        if let Some(buyer) = Self::BIDDERS.get(turn, &self.price).await? {
            let sale = Sql::new("INSERT INTO sales VALUES ($1, $2, $3)");
            turn.execute(sale.bind(turn.name()).bind(buyer).bind(self.price));
        }
        self.ends = None;
        self.is_settled = true;
        Ok(())
    }
}
