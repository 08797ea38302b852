//! The grain that most tests use, and what it shares with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use gristmill::query::Index;
use gristmill::storage::{Sql, StorageError};
use gristmill::{CallError, Collection, Kind, Turn, View};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::builder;

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) cents: u64,
    closed: bool,
    rate: f64,
    #[serde(skip)]
    visits: u32,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Declined {
    #[error("the account is closed")]
    Closed,
    #[error("{missing} cents are missing")]
    TooLittle { missing: u64 },
}

/// How a change ends after it has changed everything.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Ending {
    Succeed,
    Refuse,
    Fail,
    Panic,
}

/// Holds methods or commits until the test opens it.
#[derive(Debug, Clone)]
pub(crate) struct Gate(Arc<(Semaphore, AtomicUsize)>);

impl Gate {
    pub(crate) fn new() -> Self {
        Self(Arc::new((Semaphore::new(0), AtomicUsize::new(0))))
    }

    pub(crate) async fn pass(&self) {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        self.0.1.fetch_add(1, SeqCst);
        let _waiting = Waiting(&self.0.1);
        self.0.0.acquire().await.unwrap().forget();
    }

    pub(crate) fn open_for(&self, waiting: usize) {
        self.0.0.add_permits(waiting);
    }

    pub(crate) async fn holds(&self, waiting: usize) {
        crate::becomes(async || self.0.1.load(SeqCst), waiting).await;
    }

    /// Holds the commits of accounts before they are applied. They then end with `result`.
    pub(crate) fn before_commits(cluster: &TestCluster, result: Result<(), StorageError>) -> Self {
        let gate = Self::new();
        cluster.storage().before(gate.clone().hook(result));
        gate
    }

    /// Holds the responses to the commits of accounts.
    pub(crate) fn after_commits(cluster: &TestCluster, result: Result<(), StorageError>) -> Self {
        let gate = Self::new();
        cluster.storage().after(gate.clone().hook(result));
        gate
    }

    fn hook(
        self,
        result: Result<(), StorageError>,
    ) -> impl Fn(StorageOperation) -> gristmill::storage::StorageFuture<'static, ()> {
        move |operation| {
            let gate = self.clone();
            let result = result.clone();
            Box::pin(async move {
                if !is_commit_of_alice(&operation) {
                    return Ok(());
                }
                gate.pass().await;
                result
            })
        }
    }
}

pub(crate) fn is_commit_of_alice(operation: &StorageOperation) -> bool {
    let StorageOperation::Commit(commit) = operation else { return false };
    commit.state.as_ref().is_some_and(|state| state.grain.identity == "alice")
}

#[gristmill::grain]
impl Account {
    pub(crate) const LOG: Collection<u64, String> = Collection::new("log");
    pub(crate) const BALANCE: Index<AccountClient, Self, u64> =
        Index::new("balance", |account| Some(account.cents + u64::from(account.visits)));

    pub(crate) fn deposit(&mut self, cents: u64) -> Result<u64, Declined> {
        self.cents += cents;
        if self.closed { Err(Declined::Closed) } else { Ok(self.cents) }
    }

    pub(crate) fn pay(&mut self, turn: &Turn<Self>, to: String, cents: u64) -> Result<u64, Declined> {
        let missing = cents.saturating_sub(self.cents);
        self.cents = self.cents.checked_sub(cents).ok_or(Declined::TooLittle { missing })?;
        turn.send(AccountClient::new(turn, to).deposit(cents)).or(turn.me().deposit(cents));
        Ok(self.cents)
    }

    pub(crate) fn close(&mut self) {
        self.closed = true;
    }

    pub(crate) fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }

    pub(crate) fn divide(&mut self, dividend: f64, divisor: f64) {
        self.rate = dividend / divisor;
    }

    pub(crate) fn change_everything(&mut self, turn: &Turn<Self>, ending: Ending) -> Result<(), CallError<Declined>> {
        self.cents += 1;
        self.visits += 1;
        Self::LOG.insert(turn, &self.cents, &"changed".into());
        turn.send(AccountClient::new(turn, "bob").deposit(1));
        match ending {
            Ending::Succeed => Ok(()),
            Ending::Refuse => Err(Declined::Closed)?,
            Ending::Fail => Err(CallError::failed("the model is down"))?,
            Ending::Panic => panic!("told to panic"),
        }
    }

    /// Returns the rows that the turn sees.
    pub(crate) async fn slow_deposit(
        &mut self,
        turn: &Turn<Self>,
        gate: &Gate,
        cents: u64,
    ) -> Result<usize, CallError> {
        self.cents += cents;
        Self::LOG.insert(turn, &self.cents, &"slow".into());
        gate.pass().await;
        Ok(Self::LOG.ascending(turn, .., 100).await?.len())
    }

    pub(crate) async fn deposit_unless_cancelled(&mut self, turn: &Turn<Self>, gate: &Gate) -> Result<(), CallError> {
        self.cents += 1;
        tokio::select! {
            () = gate.pass() => Ok(()),
            () = turn.cancelled() => Err(CallError::failed("cancelled")),
        }
    }

    pub(crate) fn deposit_later(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().deposit_unless_cancelled());
    }

    /// Returns the balance that this grain reads from itself, through another grain.
    pub(crate) async fn deposit_and_look(&mut self, turn: &Turn<Self>, gate: &Gate) -> Result<u64, CallError> {
        self.cents += 1;
        gate.pass().await;
        AccountClient::new(turn, "mirror").balance_of(turn.name().clone()).await
    }

    pub(crate) async fn deposit_after_a_timeout(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        self.cents += AccountClient::new(turn, "bob").slow_balance().deadline(Duration::from_secs(1)).await?;
        Ok(())
    }

    #[allow(deprecated, reason = "reminders are still supported")]
    pub(crate) async fn remind_to_visit(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        Ok(turn.remind("visit", Duration::from_secs(1)).await.map(drop)?)
    }

    pub(crate) fn spawn(&mut self, turn: &Turn<Self>, gate: &Gate) {
        let gate = gate.clone();
        turn.spawn(async move { gate.pass().await });
    }

    pub(crate) fn start_visiting(&mut self, turn: &Turn<Self>) {
        turn.timer("visit", Duration::from_secs(1));
    }

    pub(crate) fn book(&mut self, turn: &Turn<Self>, seat: u32) {
        self.cents += 1;
        turn.execute(Sql::new("INSERT INTO seats VALUES ($1, $2)").bind(seat).bind(turn.name()));
    }

    pub(crate) fn delete(&mut self, turn: &Turn<Self>) {
        self.cents = 999;
        turn.delete_grain();
    }

    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }

    pub(crate) fn visits(&self) -> u32 {
        self.visits
    }

    pub(crate) fn rate(&self) -> f64 {
        self.rate
    }

    pub(crate) fn share(&self, parts: u64) -> u64 {
        self.cents / parts
    }

    pub(crate) async fn slow_balance(&self, gate: &Gate) -> u64 {
        gate.pass().await;
        self.cents
    }

    pub(crate) async fn balance_of(&self, view: &View<Self>, name: String) -> Result<u64, CallError> {
        AccountClient::new(view, name).balance().await
    }

    pub(crate) async fn slow_balance_of(&self, view: &View<Self>, name: String) -> Result<u64, CallError> {
        AccountClient::new(view, name).slow_balance().await
    }

    /// Returns the balance of its snapshot, and that after a change which it awaits.
    pub(crate) async fn read_and_deposit(&self, view: &View<Self>) -> Result<(u64, u64), CallError<Declined>> {
        let after = view.me().deposit(1).await?;
        Ok((self.cents, after))
    }

    pub(crate) async fn log(&self, view: &View<Self>) -> Result<Vec<(u64, String)>, CallError> {
        Self::LOG.descending(view, .., 100).await
    }

    pub(crate) async fn seats(&self, view: &View<Self>) -> Result<Vec<u32>, CallError> {
        let rows = view.query(Sql::new("SELECT seat FROM seats WHERE name = $1").bind(view.name())).await?;
        rows.iter().map(|row| Ok(row.get("seat")?)).collect()
    }
}

pub(crate) const SEATS: &str = "CREATE TABLE seats (seat INT UNIQUE, name TEXT)";

/// Starts one member, and returns the account of alice.
pub(crate) async fn start() -> (TestCluster, AccountClient, Gate) {
    start_with(|kind| kind).await
}

pub(crate) async fn start_with(configure: impl FnOnce(Kind) -> Kind) -> (TestCluster, AccountClient, Gate) {
    let gate = Gate::new();
    let cluster = builder().tables(SEATS).kind(configure(Kind::with::<Account>(gate.clone()))).start().await;
    let alice = account(&cluster, "alice");
    (cluster, alice, gate)
}

pub(crate) fn account(cluster: &TestCluster, name: &str) -> AccountClient {
    AccountClient::new(cluster.member(0).context(), name)
}

/// Returns the account of alice through the member, and through a client.
pub(crate) async fn local_and_remote(cluster: &mut TestCluster) -> [AccountClient; 2] {
    [0, cluster.add_client().await].map(|node| AccountClient::new(cluster.member(node).context(), "alice"))
}
