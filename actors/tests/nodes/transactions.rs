//! The README's transfer on the memory backend. It is a trait grain here, because a plain `cargo test` has no serde.
#![allow(clippy::unwrap_used)]

use gristmill::storage::MemoryStorage;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, RequestError, Shutdown, State, Turn,
};
use gristmill_support::wait::{eventually, eventually_ok};

#[gristmill::grain]
trait Account {
    async fn balance(&self) -> Result<i64, GrainError>;
    async fn deposit(&mut self, cents: i64, turn: &Turn) -> Result<(), GrainError>;
    /// Returns the new balance.
    async fn pay_bob(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct Balance(State<i64>);

impl Account for Balance {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn balance(&self) -> Result<i64, GrainError> {
        Ok(*self.0)
    }

    async fn deposit(&mut self, cents: i64, _: &Turn) -> Result<(), GrainError> {
        Ok(self.0.save(|balance| *balance += cents).await?)
    }

    async fn pay_bob(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError> {
        self.deposit(-cents, turn).await?;
        turn.send(AccountClient::new(turn.cluster(), "bob").deposit(cents));
        if *self.0 < 0 { Err(GrainError::new(ErrorCode::InvalidArgument, "overdrawn")) } else { Ok(*self.0) }
    }
}

struct Bank {
    cluster: Cluster,
    alice: AccountClient,
    bob: AccountClient,
}

impl Bank {
    async fn start(storage: &MemoryStorage) -> Self {
        let config = ClusterConfig::builder("bank").storage(storage.clone()).witness();
        let config = config.kind(Balance::kind(Balance::default)).build().unwrap();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        Self { cluster, alice: AccountClient::new(&context, "alice"), bob: AccountClient::new(&context, "bob") }
    }

    /// Durable calls keep their order, so Bob then has all earlier payments.
    async fn balances_after_a_last_cent(&self) -> [i64; 2] {
        self.alice.pay_bob(1).await.unwrap();
        eventually("the cent has arrived", async || self.bob.balance().await.unwrap() % 10 == 1).await;
        [self.alice.balance().await.unwrap(), self.bob.balance().await.unwrap()]
    }
}

#[tokio::test]
async fn error_undoes_the_state_and_the_durable_call() {
    let bank = Bank::start(&MemoryStorage::new()).await;
    bank.alice.deposit(100).await.unwrap();
    assert!(matches!(bank.alice.pay_bob(200).await, Err(RequestError::Rejected(_))));
    assert_eq!(bank.balances_after_a_last_cent().await, [99, 1]);
}

#[tokio::test]
async fn transfer_that_is_retried_after_a_crash_happens_once() {
    let storage = MemoryStorage::new();
    let bank = Bank::start(&storage).await;
    bank.alice.deposit(100).await.unwrap();
    assert_eq!(bank.alice.once("rent").pay_bob(30).await, Ok(70));
    bank.cluster.shutdown(Shutdown::immediate()).await.unwrap();

    let bank = Bank::start(&storage).await;
    assert_eq!(eventually_ok("Alice answers", async || bank.alice.once("rent").pay_bob(30).await).await, 70);
    assert_eq!(bank.balances_after_a_last_cent().await, [69, 31]);
}
