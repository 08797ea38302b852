use futures_util::{Stream, StreamExt as _, stream};
use gristmill::calls::MetadataKey;
use gristmill::durable::{Job, JobLimit};
use gristmill::{CallError, Turn, View};
use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("no")]
pub struct No;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("never")]
pub struct Other;

pub struct Plain;

pub const PLAIN: MetadataKey<Plain> = MetadataKey::new("plain");
//^ `Plain`

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Signatures;

#[gristmill::grain]
impl Signatures {
    pub fn changing(&mut self) -> impl Stream<Item = u64> {
        //^ `changing` | takes `&self`
        stream::empty()
    }

    pub fn borrowing(&self) -> impl Stream<Item = &str> {
        //^ `&str` cannot be sent to a caller | `String`
        stream::empty()
    }

    pub fn two(&self) -> Result<impl Stream<Item = Result<u64, Other>>, No> {
        //^ one type of refusal | `No`
        Ok(stream::empty())
    }

    pub async fn with_self(&mut self, _job: &Job<Self>) {}
    //^ remove `self` to make it a job

    pub fn blocking(_job: &Job<Self>) {}
    //^ `blocking` | `async fn`

    pub async fn returning(_job: &Job<Self>) -> impl Stream<Item = u64> {
        //^ `returning` | `job.update`
        stream::empty()
    }

    pub async fn with_turn(_job: &Job<Self>, _turn: &Turn<Self>) {}
    //^ `update` has a turn

    #[call(subscriber)]
    pub fn subscriber(&mut self) {}
    //^ one argument
}

#[derive(Default, Clone)]
pub struct Volatile;

#[gristmill::grain(memory)]
impl Volatile {
    pub async fn work(_job: &Job<Self>) {}
    //^ `Volatile` stores nothing | remove `memory`
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Limits;

#[gristmill::grain]
impl Limits {
    #[call(job_limit)]
    fn changing(&mut self) -> JobLimit {
        //^ takes `&self`
        JobLimit::new()
    }

    #[call(job_limit)]
    fn plain_name(&self, _queue: String) -> JobLimit {
        //^ `queue: Option<Name>`
        JobLimit::new()
    }

    #[call(job_limit)]
    fn number(&self) -> usize {
        //^ returns a `JobLimit`
        5
    }

    #[call(job_limit)]
    fn first(&self) -> JobLimit {
        JobLimit::new()
    }

    #[call(job_limit)]
    fn second(&self) -> JobLimit {
        //^ one `job_limit` | `first`
        JobLimit::new()
    }

    pub fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().work().queue("acme"));
        //^ not the name of a queue | `#[call(job_limit)]
    }

    async fn work(_job: &Job<Self>) {}
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Uses;

#[gristmill::grain]
impl Uses {
    pub fn watch(&self, view: &View<Self>) -> Result<impl Stream<Item = Result<(), CallError>>, No> {
        Ok(view.changes().map(|_| Ok(())))
    }

    pub async fn work(job: &Job<Self>) {
        job.me().work().await;
        //^ JobCall
    }

    pub fn send(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().watch());
        //^ a read or a stream
    }
}
