use std::time::{Duration, UNIX_EPOCH};

use gristmill::{ErrorCode, GrainContext, GrainError, Rows, State, Turn, query::Index, storage::Sql};

#[derive(Clone, PartialEq, prost::Message, serde::Serialize, serde::Deserialize)]
pub(crate) struct Bid {
    #[prost(string, tag = "1")]
    bidder: String,
    #[prost(int64, tag = "2")]
    cents: i64,
}

#[derive(Clone, PartialEq, prost::Message, serde::Serialize)]
pub(crate) struct Lot {
    #[prost(uint64, optional, tag = "1")]
    ends: Option<u64>, // Unix time in seconds; `None` once the auction is settled
    #[prost(message, repeated, tag = "2")]
    bids: Vec<Bid>, // highest first; the state stores only the highest
}

pub(crate) const RUNNING: Index<AuctionClient, Lot, u64> = Index::new("running", |lot| lot.ends);
pub(crate) const SALES: &str = "CREATE TABLE IF NOT EXISTS sales (lot TEXT, buyer TEXT, cents BIGINT)";

#[gristmill::grain]
pub(crate) trait Auction {
    async fn open(&mut self, seconds: u32, turn: &Turn) -> Result<(), GrainError>;
    async fn bid(&mut self, bid: Bid, turn: &Turn) -> Result<(), GrainError>;
    async fn settle(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn announce(&self, turn: &Turn) -> Result<(), GrainError>;
    async fn show(&self, below: i64) -> Result<Lot, GrainError>;
}

#[derive(Default)]
pub(crate) struct House {
    lot: State<Lot>,
    bids: Rows<i64, Bid>,
}

impl Auction for House {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        (self.lot, self.bids) = (State::load(context).await?, Rows::open(context, "bids").await?);
        Ok(())
    }

    async fn open(&mut self, seconds: u32, turn: &Turn) -> Result<(), GrainError> {
        require(!State::is_saved(&self.lot), "the name is taken")?;
        let ends = now(turn) + u64::from(seconds);
        turn.at(UNIX_EPOCH + Duration::from_secs(ends)).send(AuctionClient::new(turn.cluster(), turn.name()).settle());
        Ok(self.lot.save(|lot| lot.ends = Some(ends)).await?)
    }

    async fn bid(&mut self, bid: Bid, turn: &Turn) -> Result<(), GrainError> {
        require(self.lot.ends > Some(now(turn)), "the auction is closed")?;
        require(bid.cents > self.lot.bids.first().map_or(0, |best| best.cents), "the bid is too low")?;
        self.bids.insert(turn, &bid.cents, &bid);
        turn.send(AuctionClient::new(turn.cluster(), turn.name()).announce()); // runs after the bid is committed
        Ok(self.lot.save(|lot| lot.bids = vec![bid]).await?)
    }

    async fn settle(&mut self, turn: &Turn) -> Result<(), GrainError> {
        if let Some(Bid { bidder, cents }) = self.lot.bids.first() {
            turn.execute(Sql::new("INSERT INTO sales VALUES ($1, $2, $3)").bind(turn.name()).bind(bidder).bind(*cents));
        }
        turn.send(AuctionClient::new(turn.cluster(), turn.name()).announce());
        Ok(self.lot.save(|lot| lot.ends = None).await?)
    }

    async fn announce(&self, turn: &Turn) -> Result<(), GrainError> {
        Ok(turn.cluster().publish(turn.name(), serde_json::json!(*self.lot).to_string()).await.map(drop)?)
    }

    async fn show(&self, below: i64) -> Result<Lot, GrainError> {
        let bids = self.bids.descending(..below, 20).await?;
        Ok(Lot { ends: self.lot.ends, bids: bids.into_iter().map(|(_, bid)| bid).collect() })
    }
}

fn now(turn: &Turn) -> u64 {
    turn.due().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn require(condition: bool, message: &str) -> Result<(), GrainError> {
    condition.then_some(()).ok_or_else(|| GrainError::new(ErrorCode::FailedPrecondition, message))
}
