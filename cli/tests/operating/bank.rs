//! Grains with stored data, durable calls and jobs, and a cluster that hosts them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::storage::MemoryStorage;
use gristmill::{CallError, ClusterConfig, ClusterConfigBuilder, Collection, Kind, Turn};
use gristmill_testkit::storage::FaultyStorage;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::node::{DEADLINE, Node, WAIT, block_on};
use crate::server::TestServer;

/// Part of every message, state and row, and of no error.
pub(crate) const SECRET: &str = "s3cret";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A payment provider. Until it is repaired, it declines or fails everything.
#[derive(Clone)]
pub(crate) struct Provider {
    is_repaired: Arc<AtomicBool>,
    /// Has no permits, and is closed by the repair.
    gate: Arc<Semaphore>,
    pub(crate) reservations: Arc<AtomicU64>,
}

impl Provider {
    pub(crate) fn repair(&self) {
        self.is_repaired.store(true, SeqCst);
        self.gate.close();
    }

    fn pay(&self) -> std::io::Result<()> {
        if self.is_repaired.load(SeqCst) { Ok(()) } else { Err(std::io::Error::other("the provider is down")) }
    }
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Declined {
    #[error("the wallet is frozen")]
    Frozen,
    #[error("above 100% of the limit & more")]
    Limit,
}

/// What [`Wallet::send`] sends. The text is the name of the target.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Order {
    /// A dead letter, whose error depends on whether the amount is below 1,000.
    Credit(String, u64),
    /// A dead letter of another method.
    Refund(String),
    /// A failing call, whose fallback adds 500 cents to the sender.
    Charge(String),
    /// A call that is scheduled for tomorrow.
    Later(String),
    /// A call that waits, because no member hosts its kind.
    Park(String),
    Add(String),
    /// A failing job.
    Settle,
    /// A job that becomes a dead letter.
    Payout,
    /// A job that sleeps for a day.
    Remind,
    /// A job whose step runs until the repair.
    Import,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Wallet {
    cents: u64,
    points: u128,
    note: String,
}

#[gristmill::grain]
impl Wallet {
    const ENTRIES: Collection<u64, (String, u128)> = Collection::new("entries");
    const TAGS: Collection<String, bool> = Collection::new("tags/all of them");

    pub(crate) fn cents(&self) -> u64 {
        self.cents
    }

    pub(crate) fn add(&mut self, cents: u64, _memo: String) {
        self.cents += cents;
    }

    pub(crate) fn fill(&mut self, turn: &Turn<Self>, note: String, rows: u64) {
        (0..rows).for_each(|row| Self::ENTRIES.insert(turn, &row, &(SECRET.into(), u128::MAX)));
        Self::TAGS.insert(turn, &"vip".into(), &true);
        self.points = u128::MAX;
        self.note = note;
    }

    pub(crate) fn send(&mut self, turn: &Turn<Self>, orders: Vec<Order>) {
        let wallet = |name| WalletClient::new(turn, name);
        let memo = || SECRET.to_owned();
        for (number, order) in (1..).zip(orders) {
            match order {
                Order::Credit(to, cents) => _ = turn.send(wallet(to).credit(cents, memo())),
                Order::Refund(to) => _ = turn.send(wallet(to).refund(memo())),
                Order::Charge(to) => turn.send(wallet(to).charge(memo())).or(turn.me().add(500, memo())),
                Order::Later(to) => _ = turn.after(DAY).send(wallet(to).add(1, format!("{SECRET} {number}"))),
                Order::Park(to) => _ = turn.send(VaultClient::new(turn, to).keep(u128::MAX, memo())),
                Order::Add(to) => _ = turn.send(wallet(to).add(1, memo())),
                Order::Settle => _ = turn.send(turn.me().settle(memo())),
                Order::Payout => _ = turn.send(turn.me().payout(memo())),
                Order::Remind => _ = turn.send(turn.me().remind(memo())),
                Order::Import => _ = turn.send(turn.me().import()),
            }
        }
    }

    pub(crate) async fn hold(&mut self, provider: &Provider) {
        drop(provider.gate.acquire().await);
    }

    fn credit(&mut self, provider: &Provider, cents: u64, _memo: String) -> Result<(), Declined> {
        provider.pay().map_err(|_| if cents < 1_000 { Declined::Frozen } else { Declined::Limit })?;
        self.cents += cents;
        Ok(())
    }

    fn refund(&mut self, provider: &Provider, memo: String) -> Result<(), Declined> {
        self.credit(provider, 1, memo)
    }

    fn charge(&mut self, provider: &Provider, _memo: String) -> Result<(), CallError> {
        provider.pay().map_err(CallError::failed)?;
        self.cents += 1;
        Ok(())
    }

    async fn settle(job: &Job<Self>, provider: &Provider, _memo: String) {
        job.step("prepare", |_| async { Ok(()) }).await;
        job.step("pay", |_| async { Ok(provider.pay()?) }).await;
        job.update("book", |wallet, _| wallet.cents += 1).await;
    }

    async fn payout(job: &Job<Self>, provider: &Provider, _memo: String) -> Result<(), Declined> {
        job.step("reserve", |_| async { Ok(provider.reservations.fetch_add(1, SeqCst)) }).await;
        // Outside a step, so that the replay gets another answer.
        provider.pay().map_err(|_| Declined::Frozen)?;
        job.update("book", |wallet, _| wallet.cents += 1).await;
        Ok(())
    }

    async fn remind(job: &Job<Self>, memo: String) {
        job.step("draft", |_| async { Ok(memo) }).await;
        job.sleep("grace", DAY).await;
    }

    async fn import(job: &Job<Self>, provider: &Provider) {
        job.step("download", |_| async { Ok(provider.gate.acquire().await.is_ok()) }).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
#[allow(dead_code, reason = "no member hosts this kind")]
pub(crate) struct Vault;

#[gristmill::grain]
impl Vault {
    #[allow(dead_code)]
    pub(crate) fn keep(&mut self, _points: u128, _memo: String) {}
}

/// Two members with one storage backend, and a client without it.
pub(crate) struct Bank {
    pub(crate) members: [Node; 2],
    pub(crate) client: Node,
    pub(crate) storage: FaultyStorage,
    pub(crate) provider: Provider,
}

impl Bank {
    pub(crate) async fn start() -> Self {
        Self::start_with(|config, _| config).await
    }

    /// `configure` also gets the number of the member.
    pub(crate) async fn start_with(configure: impl Fn(ClusterConfigBuilder, usize) -> ClusterConfigBuilder) -> Self {
        let storage = FaultyStorage::new(MemoryStorage::new());
        let provider =
            Provider { is_repaired: Arc::default(), gate: Arc::new(Semaphore::new(0)), reservations: Arc::default() };
        let node = || ClusterConfig::builder("bank").listen("127.0.0.1:0").request_timeout(DEADLINE);
        let member = |number| {
            let config = node().version(format!("{}.0.0", number + 1)).storage(storage.clone());
            configure(config.kind(Kind::with::<Wallet>(provider.clone())), number)
        };
        let first = Node::start(member(0)).await;
        let second = Node::start(member(1).seeds([&*first.address])).await;
        let client = Node::start_client(node().seeds([&*first.address])).await;
        WAIT.value_blocking(
            || [&first, &second, &client].map(|it| it.context.topology().members().len()),
            |sizes| *sizes == [2; 3],
        );
        Self { members: [first, second], client, storage, provider }
    }

    /// The admin servers of a member and of the client.
    pub(crate) fn servers(&self) -> [&TestServer; 2] {
        [&self.members[0].server, &self.client.server]
    }

    pub(crate) fn wallet(&self, name: &str) -> WalletClient {
        WalletClient::new(&self.client.context, name)
    }

    pub(crate) fn cents(&self, name: &str) -> u64 {
        block_on(self.wallet(name).cents()).unwrap()
    }

    pub(crate) fn send(&self, sender: &str, orders: impl IntoIterator<Item = Order>) {
        block_on(self.wallet(sender).send(orders.into_iter().collect())).unwrap();
    }

    /// Lists the calls that match these options, through the client.
    #[track_caller]
    pub(crate) fn calls(&self, filter: &[&str]) -> Vec<Value> {
        let list = || self.client.server.run(&[&["calls", "--json", "--limit", "10000"], filter].concat());
        // On a loaded machine, the client's request to a member may time out.
        let reply = WAIT.value_blocking(list, |it| it.code != 3);
        reply.assert_text(0, r#""next":null"#).json()["calls"].as_array().unwrap().clone()
    }

    #[track_caller]
    pub(crate) fn await_calls(&self, status: &str, count: usize) -> Vec<Value> {
        WAIT.value_blocking(|| self.calls(&["--status", status]), |calls| calls.len() == count)
    }

    /// Returns the values of a series on both members; zero where it is missing.
    pub(crate) fn metric(&self, series: &str) -> [f64; 2] {
        self.members.each_ref().map(|member| {
            let scrape = member.server.get("/metrics").text;
            let prefix = format!("gristmill_{series} ");
            scrape.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0.0, |value| value.parse().unwrap())
        })
    }

    /// Waits until the sum of a series over both members satisfies the condition.
    #[track_caller]
    pub(crate) fn await_metric(&self, series: &str, holds: impl Fn(f64) -> bool) {
        WAIT.value_blocking(|| (series, self.metric(series)), |(_, values)| holds(values.iter().sum()));
    }
}
