use futures_util::{Stream, stream};
use gristmill::durable::Job;
use gristmill::{ClusterContext, GrainError};
use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("no")]
pub struct No;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("other")]
pub struct Other;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Card;

#[gristmill::grain]
impl Card {
    pub fn add(&mut self) -> Result<u64, No> {
        Err(No)
    }

    pub fn check(&self) -> Result<(), Other> {
        Err(Other)
    }

    pub fn watch(&self) -> impl Stream<Item = u64> {
        stream::empty()
    }

    pub async fn work(_job: &Job<Self>) {}
}

#[gristmill::grain]
pub trait Legacy {
    async fn touch(&mut self) -> Result<(), GrainError>;
}

pub fn calls(context: &ClusterContext, card: &CardClient, legacy: &LegacyClient) {
    drop(context.atomically((card.add(), card.watch())));
    //^ cannot be a part of an atomic call
    drop(context.atomically((card.add(), card.work())));
    //^ cannot be a part of an atomic call | `turn.send`
    drop(context.atomically((card.add(), legacy.touch())));
    //^ cannot be a part of an atomic call | `turn.send`
    drop(context.atomically((card.add(), card.check())));
    //^ `No` | `Other` | map_refusal
}
