//! The struct grain in which all features meet.

pub(crate) mod job;

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::durable::Job;
use gristmill::query::Index;
use gristmill::{CallError, Collection, Turn, View};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use self::job::JobRefused;
use super::client::topic;
use super::execution::{Execution, Refused, execute};
use crate::change::job::{JobNumber, Program};
use crate::change::{Change, Effect, ExecutionId};
use crate::recorder::Recorder;

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) log: Vec<ExecutionId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    approvals: Vec<JobNumber>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RowsOfTurn {
    pub(crate) entries: Vec<ExecutionId>,
    /// The last entry of the log that the turn has found.
    pub(crate) previous: Option<ExecutionId>,
}

#[gristmill::grain]
impl Ledger {
    /// The number of rows that a ledger keeps.
    pub const MAX_ROWS: usize = 4;

    /// The newest entries of the log, by their position.
    const ROWS: Collection<u64, ExecutionId> = Collection::new("rows");

    pub const LATEST: Index<LedgerClient, Self, u32> = Index::new("latest", |ledger| Some(ledger.log.last()?.0));

    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        self.execute(turn, recorder, change).finish().await
    }

    pub async fn run(job: &Job<Self>, recorder: &Recorder, program: Program) -> Result<(), CallError<JobRefused>> {
        job::run(job, recorder, &program).await
    }

    #[call(subscriber)]
    async fn receive(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<(), CallError<Refused>> {
        self.apply(turn, recorder, change).await.map(drop)
    }

    pub async fn log(&self, delay: Duration) -> Vec<ExecutionId> {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        self.log.clone()
    }

    /// A read that is not `async` has a path of its own in the library.
    pub fn log_at_once(&self) -> Vec<ExecutionId> {
        self.log.clone()
    }

    pub async fn rows(&self, view: &View<Self>) -> Result<Vec<ExecutionId>, CallError> {
        let rows = Self::ROWS.ascending(view, .., 100).await?;
        Ok(rows.into_iter().map(|(_, execution)| execution).collect())
    }

    /// A change, so that it sees rows that are not committed yet.
    pub async fn rows_in_turn(&mut self, turn: &Turn<Self>) -> Result<RowsOfTurn, CallError> {
        let rows = Self::ROWS.ascending(turn, .., 100).await?;
        let entries = rows.into_iter().map(|(_, execution)| execution).collect();
        Ok(RowsOfTurn { entries, previous: self.log.last().copied() })
    }

    pub fn watch(&self, view: &View<Self>) -> impl Stream<Item = Vec<ExecutionId>> {
        view.changes().map(|ledger| ledger.log.clone())
    }

    pub fn count_to(&self, end: usize, interval: Duration) -> impl Stream<Item = usize> {
        stream::iter(0..end).then(move |number| async move {
            sleep(interval).await;
            number
        })
    }
}

impl Ledger {
    fn execute(&mut self, turn: &Turn<Self>, recorder: &Recorder, change: Change) -> Execution {
        let position = self.log.len() as u64;
        let execution = execute(turn, recorder, &mut self.log, change);

        Self::ROWS.insert(turn, &position, &execution.id);
        if let Some(oldest) = position.checked_sub(Self::MAX_ROWS as u64) {
            Self::ROWS.remove(turn, &oldest);
        }
        for effect in &execution.change.effects {
            match effect {
                Effect::Subscribe(delivery) => turn.subscribe(&topic(*delivery)),
                Effect::Unsubscribe(delivery) => turn.unsubscribe(&topic(*delivery)),
                Effect::Job(effect) => job::perform(self, turn, effect),
                _ => {}
            }
        }
        execution
    }
}
