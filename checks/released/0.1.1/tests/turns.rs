//! Transactional turns, durable calls, dead letters, and the options that the macro gained.

use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill::{
    ClusterContext, ClusterIdentity, ErrorCode, GrainCall, GrainClient, GrainContext, GrainError, GrainRef, Later,
    RefusedCall, RequestError, Sent, Sql, SqlRow, State, StorageError, Turn,
};
use gristmill_testkit::TestCluster;

use crate::{typed, until};

#[gristmill::grain(kind = "wallet", client = Teller)]
pub trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    async fn pay(&mut self, to: String, turn: &Turn) -> Result<String, GrainError>;
    async fn pay_later(&mut self, turn: &gristmill::Turn, to: String) -> Result<(), GrainError>;
    #[call(idempotent)]
    async fn balance(&self, turn: &Turn) -> Result<i64, GrainError>;
    #[call(one_way)]
    async fn close(&mut self, turn: &Turn);
}

#[gristmill::grain("short", client = ShortForm,)]
trait Positional {}

#[derive(Default)]
pub struct Wallet {
    cents: State<i64, 1, 2>,
    is_closed: bool,
}

impl Account for Wallet {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.cents = State::load(context).await?;
        self.is_closed = context.identity().identity == "closed";
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        if self.is_closed {
            return Err(GrainError::new(ErrorCode::NotFound, "closed"));
        }
        self.cents.save(|balance| *balance += cents).await?;
        Ok(*self.cents)
    }

    async fn pay(&mut self, to: String, turn: &Turn) -> Result<String, GrainError> {
        self.cents.save(|balance| *balance -= 10).await?;
        let sent: Sent<'_> = turn.send(Teller::new(turn.cluster(), to).deposit(10));
        let () = sent.or(Teller::new(turn.cluster(), turn.name()).deposit(10));
        Ok(turn.id())
    }

    async fn pay_later(&mut self, turn: &Turn, to: String) -> Result<(), GrainError> {
        let to = Teller::new(turn.cluster(), to);
        let later: Later<'_> = turn.after(Duration::from_secs(3_600));
        let _: Sent<'_> = later.send(to.deposit(1));
        turn.at(turn.time_of_day() + Duration::from_secs(60)).send(to.deposit(100));
        let () = turn.cancel(to.deposit(100));
        Ok(())
    }

    async fn balance(&self, _: &Turn) -> Result<i64, GrainError> {
        Ok(*self.cents)
    }

    async fn close(&mut self, _: &Turn) {
        self.is_closed = true;
    }
}

pub async fn wallets() -> TestCluster {
    TestCluster::builder().kind(Wallet::kind(Wallet::default)).start().await
}

#[tokio::test(start_paused = true)]
async fn durable_call_arrives_or_its_fallback_does() {
    let cluster = wallets().await;
    let [alice, bob] = ["alice", "bob"].map(|name| Teller::new(cluster.member(0).context(), name));
    assert_ne!(alice.pay("bob".into()).await.unwrap(), alice.pay("closed".into()).await.unwrap());
    until("both calls arrive", async || (alice.balance().await, bob.balance().await) == (Ok(-10), Ok(10))).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_arrives_unless_cancelled() {
    let cluster = wallets().await;
    let context = cluster.member(0).context();
    let [alice, bob] = ["alice", "bob"].map(|name| Teller::new(context, name));
    alice.pay_later("bob".into()).await.unwrap();
    alice.pay_later("closed".into()).await.unwrap();
    assert_eq!(bob.balance().await, Ok(0));
    cluster.jump(Duration::from_secs(3_600));
    until("the call arrives", async || bob.balance().await != Ok(0)).await;
    assert_eq!(bob.balance().await, Ok(1));
    until("the other is a dead letter", async || context.refused_calls().await.unwrap().len() == 1).await;
    let call: RefusedCall = context.refused_calls().await.unwrap().remove(0);
    assert_eq!(call.clone().remove().await, Ok(()));
    assert_eq!(call.send_again().await, Err(StorageError::StaleWriter));
}

#[tokio::test(start_paused = true)]
async fn method_with_a_turn_runs_without_a_host() {
    let cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).grain_context(("wallet", "alice"));
    let mut wallet = Wallet::default();
    wallet.on_activate(&context).await.unwrap();
    let turn: Result<Turn, GrainError> = cluster.member(0).turn(&context);
    wallet.pay("bob".into(), &turn.unwrap()).await.unwrap();
    assert_eq!(*wallet.cents, -10);
}

#[tokio::test(start_paused = true)]
async fn client_implements_grain_client() {
    let cluster = wallets().await;
    let grain: GrainRef = cluster.member(0).context().grain((<Teller as GrainClient>::KIND, "alice"));
    let alice = <Teller as GrainClient>::from_grain(grain);
    assert_eq!((Teller::KIND, ShortForm::KIND, GrainClient::grain_name(&alice)), ("wallet", "short", "alice"));
    assert_eq!(alice.deposit(1).await, Ok(1));
}

/// The trait has exactly these required items.
struct Handwritten(GrainRef);

impl GrainClient for Handwritten {
    const KIND: &'static str = "wallet";

    fn from_grain(grain: GrainRef) -> Self {
        Self(grain)
    }

    fn grain_name(&self) -> &str {
        &self.0.identity().identity
    }
}

const fn at_is_const(turn: &Turn) -> Later<'_> {
    turn.at(SystemTime::UNIX_EPOCH)
}

fn call_is_a_future<T>(call: GrainCall<impl Future<Output = Result<T, RequestError>> + Send>) {
    fn bounds<T>(_: impl Future<Output = Result<T, RequestError>> + Send + Debug) {}
    bounds(call);
}

async fn signatures(turn: &Turn, client: Teller, context: ClusterContext, call: RefusedCall, state: State<i64>) {
    fn bounds<T: Debug + Send + Sync>() {}
    bounds::<(Turn, Sent<'_>, Later<'_>, RefusedCall)>();
    let _: &GrainContext = turn;
    call_is_a_future::<i64>(client.deposit(1));
    call_is_a_future::<()>(client.close());
    typed! {
        turn.name() => &str,
        turn.id() => String,
        turn.due() => SystemTime,
        turn.execute(Sql::new("")) => (),
        GrainContext::time_of_day(turn) => SystemTime,
        GrainContext::query(turn, Sql::new("")).await => Result<Vec<SqlRow>, StorageError>,
        State::is_saved(&state) => bool,
        context.refused_calls().await => Result<Vec<RefusedCall>, StorageError>,
        call.grain() => ClusterIdentity,
        call.method() => &str,
        call.message() => &Bytes,
        call.refusal() => &str,
        call.refused() => SystemTime,
        call.clone().send_again().await => Result<(), StorageError>,
        call.remove().await => Result<(), StorageError>,
    }
}
