//! The grain. Its state names the execution that has produced it, so each commit and reply shows where it comes from.

use gristmill::calls::MetadataKey;
use gristmill::storage::Sql;
use gristmill::{Turn, View};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::plan::{Method, Part};
use super::trace::{ExecutionId, Recorder, RequestId, State};

pub(super) const TABLES: &str = "CREATE TABLE entries (amount INTEGER NOT NULL)";

/// Not an argument, because it differs between duplicates.
pub(super) const REQUEST: MetadataKey<u64> = MetadataKey::new("request");

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Account {
    balance: u32,
    pub(super) state: State,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Empty(pub(super) ExecutionId);

#[gristmill::grain]
impl Account {
    pub(super) async fn change(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        part: Part,
    ) -> Result<ExecutionId, Empty> {
        let execution = self.execute(recorder, turn.metadata(REQUEST), part).await?;
        self.state = Some(execution);
        match part.method {
            Method::Deposit => self.balance += 1,
            Method::Withdraw => self.balance -= 1,
            Method::Redeem => _ = turn.send(turn.me().close()),
            Method::Violate => turn.execute(Sql::new("INSERT INTO entries VALUES (NULL)")),
            Method::Read | Method::Check => {}
        }
        Ok(execution)
    }

    pub(super) async fn inspect(
        &self,
        view: &View<Self>,
        recorder: &Recorder,
        part: Part,
    ) -> Result<ExecutionId, Empty> {
        self.execute(recorder, view.metadata(REQUEST), part).await
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }
}

impl Account {
    async fn execute(&self, recorder: &Recorder, request: Option<u64>, part: Part) -> Result<ExecutionId, Empty> {
        let Some(request) = request else { panic!("{part:?} has lost its metadata") };
        let execution = recorder.execute(RequestId(request as usize), part.grain, self.state);
        if !part.duration.is_zero() {
            sleep(part.duration).await;
        }
        let needs_money = matches!(part.method, Method::Check | Method::Withdraw | Method::Redeem);
        if needs_money && self.balance == 0 { Err(Empty(execution)) } else { Ok(execution) }
    }
}

impl std::fmt::Display for Empty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} finds the account empty", self.0)
    }
}

impl std::error::Error for Empty {}
