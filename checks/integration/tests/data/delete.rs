//! Deleting a grain leaves nothing of it in the database.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{
    ClusterContext, DurableCallStatus, ErrorCode, GrainContext, GrainError, GrainStorage as _, Index, Kind,
    RedbStorage, Rows, Sql, State, Turn,
};
use gristmill_support::folder::Folder;
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use rusqlite::types::ValueRef;
use tokio::sync::Notify;

use crate::{Database, rejection};

const NAME: &str = "marguerite";

/// Has the name of the deleted grain as a prefix.
const NEIGHBOR: &str = "marguerite2";

const HOUR: Duration = Duration::from_secs(60 * 60);

#[derive(Clone, PartialEq, prost::Message)]
struct Texts {
    #[prost(string, repeated, tag = "1")]
    all: Vec<String>,
}

/// A durable call of `read`.
#[derive(Clone, PartialEq, prost::Message)]
struct Letter {
    #[prost(string, tag = "1")]
    to: String,
    #[prost(string, tag = "2")]
    text: String,
    /// If the call is rejected, the sender reads "returned" and the text.
    #[prost(bool, tag = "3")]
    has_fallback: bool,
}

const TEXTS: Index<CustomerClient, Texts, String> = Index::many("texts", |texts| texts.all.clone());

#[gristmill::grain]
trait Customer {
    /// Stores rows, a recurring call, and a call that `unplan` cancels.
    async fn plan(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn unplan(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn recur(&mut self, turn: &Turn) -> Result<(), GrainError>;
    /// Saves a state and two reminders, outside a transaction.
    async fn subscribe(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    async fn renew(&mut self) -> Result<(), GrainError>;
    async fn post(&mut self, letter: Letter, turn: &Turn) -> Result<(), GrainError>;
    /// Stores the text, unless it is "fail", "refuse" or "close".
    async fn read(&mut self, text: String, turn: &Turn) -> Result<(), GrainError>;
    /// Deletes the grain and says goodbye to "friend". Then runs the statement, or fails if it is empty.
    async fn close(&mut self, statement: String, turn: &Turn) -> Result<(), GrainError>;
    /// Blocks the grain until the test releases it.
    async fn hold(&mut self) -> Result<(), GrainError>;
    async fn texts(&self) -> Result<Texts, GrainError>;
}

#[derive(Default)]
struct Controls {
    is_broken: AtomicBool,
    held: Notify,
    released: Notify,
}

struct Account {
    texts: State<Texts>,
    controls: Arc<Controls>,
}

impl Account {
    async fn add(&mut self, text: &str) -> Result<(), GrainError> {
        Ok(self.texts.save(|texts| texts.all.push(text.into())).await?)
    }
}

impl Customer for Account {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if self.controls.is_broken.load(Ordering::SeqCst) && context.identity().identity == NAME {
            return Err(GrainError::new(ErrorCode::NotFound, "on purpose"));
        }
        self.texts = State::load(context).await?;
        Ok(())
    }

    async fn plan(&mut self, turn: &Turn) -> Result<(), GrainError> {
        for (name, count) in [("orders", 1_100), ("visits", 3)] {
            let rows = Rows::<u32, u32>::open(turn, name).await?;
            (0..count).for_each(|key| rows.insert(turn, &key, &key));
        }
        let this = CustomerClient::new(turn.cluster(), turn.name());
        turn.after(HOUR).send(this.recur());
        turn.after(HOUR).send(this.read("cancelled".into()));
        Ok(())
    }

    async fn unplan(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(CustomerClient::new(turn.cluster(), turn.name()).read("cancelled".into()));
        Ok(())
    }

    async fn recur(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.after(HOUR).send(CustomerClient::new(turn.cluster(), turn.name()).recur());
        self.add("recurred").await
    }

    #[allow(deprecated, reason = "reminders are still supported")]
    async fn subscribe(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        context.remind_every("renew", HOUR).await?;
        context.remind("texts", 100 * HOUR).await?;
        self.add("subscribed").await
    }

    async fn renew(&mut self) -> Result<(), GrainError> {
        self.add("renewed").await
    }

    async fn post(&mut self, Letter { to, text, has_fallback }: Letter, turn: &Turn) -> Result<(), GrainError> {
        let sent = turn.send(CustomerClient::new(turn.cluster(), to).read(text.clone()));
        if has_fallback {
            sent.or(CustomerClient::new(turn.cluster(), turn.name()).read(format!("returned {text}")));
        }
        Ok(())
    }

    async fn read(&mut self, text: String, turn: &Turn) -> Result<(), GrainError> {
        match &*text {
            "fail" => return Err(GrainError::internal("on purpose")),
            "refuse" => return Err(GrainError::new(ErrorCode::FailedPrecondition, "on purpose")),
            "close" => turn.delete_grain(),
            _ => {}
        }
        self.add(&text).await
    }

    async fn close(&mut self, statement: String, turn: &Turn) -> Result<(), GrainError> {
        turn.delete_grain();
        turn.send(CustomerClient::new(turn.cluster(), "friend").read("goodbye".into()));
        // These changes are dropped.
        self.recur(turn).await?;
        turn.send(CustomerClient::new(turn.cluster(), turn.name()).recur());
        if statement.is_empty() {
            return Err(GrainError::internal("on purpose"));
        }
        turn.execute(Sql::new(statement));
        Ok(())
    }

    async fn hold(&mut self) -> Result<(), GrainError> {
        self.controls.held.notify_one();
        self.controls.released.notified().await;
        Ok(())
    }

    async fn texts(&self) -> Result<Texts, GrainError> {
        Ok((*self.texts).clone())
    }
}

fn kind(controls: &Arc<Controls>) -> Kind {
    let controls = Arc::clone(controls);
    Account::kind(move || Account { texts: State::default(), controls: Arc::clone(&controls) })
}

struct Shop<'a> {
    database: &'a Database,
    cluster: TestCluster,
    controls: Arc<Controls>,
}

impl<'a> Shop<'a> {
    async fn start(database: &'a Database) -> Self {
        let controls = Arc::default();
        Self { database, cluster: database.member(kind(&controls).index(TEXTS)).await, controls }
    }

    fn context(&self) -> &ClusterContext {
        self.cluster.member(0).context()
    }

    fn customer(&self, name: &str) -> CustomerClient {
        CustomerClient::new(self.context(), name)
    }

    async fn post(&self, from: &str, to: &str, text: &str, has_fallback: bool) {
        self.customer(from).post(Letter { to: to.into(), text: text.into(), has_fallback }).await.unwrap();
    }

    async fn texts(&self, name: &str) -> Vec<String> {
        self.customer(name).texts().await.unwrap().all
    }

    async fn await_calls(&self, name: &str, status: DurableCallStatus, count: usize) {
        eventually(&format!("{count} calls of {name} are {status:?}"), async || {
            let calls = self.context().durable_calls(status).page(100).await.unwrap().calls;
            calls.iter().filter(|call| call.target().identity == name).count() == count
        })
        .await;
    }

    /// Gives a grain everything that stays unchanged while it is idle.
    async fn fill(&self, name: &str) -> CustomerClient {
        let customer = self.customer(name);
        customer.subscribe().await.unwrap();
        customer.plan().await.unwrap();
        customer.unplan().await.unwrap();
        customer.once("key").read("keyed".into()).await.unwrap();
        self.post("office", name, "refuse", false).await;
        self.await_calls(name, DurableCallStatus::Refused, 1).await;
        customer
    }

    /// Runs `meanwhile` while this grain is busy with a call.
    async fn while_held(&self, name: &str, meanwhile: impl Future<Output = ()>) {
        let customer = self.customer(name);
        let controls = &self.controls;
        let (held, ()) = tokio::join!(customer.hold(), async {
            controls.held.notified().await;
            meanwhile.await;
        });
        held.unwrap();
    }

    /// The rows of all tables that contain this name.
    async fn search(&self, name: &str) -> BTreeSet<String> {
        dump(self.database).await.into_iter().filter(|row| mentions(row, name)).collect()
    }

    /// Reads the tables once, because the neighbor's rows can change between two reads.
    async fn assert_deleted(&self) {
        let left = self.search(NAME).await.into_iter().filter(|row| !mentions(row, NEIGHBOR));
        assert_eq!(Vec::from_iter(left.take(5)), Vec::<String>::new());
    }
}

fn mentions(row: &str, name: &str) -> bool {
    row.contains(name) || row.contains(&hex(name.as_bytes()))
}

/// The rows of all tables, with binary values in hexadecimal.
async fn dump(database: &Database) -> Vec<String> {
    let mut rows = Vec::new();
    if database.is_postgres() {
        let select = async |query: String| database.storage().select(&Sql::new(query)).await.unwrap();
        for table in select("SELECT relname::text AS it FROM pg_stat_user_tables".into()).await {
            let table: String = table.get("it").unwrap();
            let found = select(format!("SELECT '{table}' || t::text AS it FROM {table} t")).await;
            rows.extend(found.iter().map(|row| row.get::<String>("it").unwrap()));
        }
        return rows;
    }
    let connection = rusqlite::Connection::open(&database.address).unwrap();
    let mut tables = connection.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").unwrap();
    for table in tables.query_map([], |row| row.get::<_, String>(0)).unwrap().map(Result::unwrap) {
        let mut statement = connection.prepare(&format!("SELECT * FROM {table}")).unwrap();
        let columns = 0..statement.column_count();
        let found = statement.query_map([], |row| {
            let values = columns.clone().map(|column| match row.get_ref_unwrap(column) {
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => hex(bytes),
                number => format!("{number:?}"),
            });
            Ok(format!("{table} {:?}", Vec::from_iter(values)))
        });
        rows.extend(found.unwrap().map(Result::unwrap));
    }
    rows
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|it| char::from_digit(it.into(), 16)).collect()
}

on_each_database!(
    deletion_leaves_nothing_and_spares_others,
    calls_of_a_deleted_grain_are_delivered,
    every_kind_of_caller_can_delete,
    failed_turn_deletes_nothing,
    member_deletes_a_grain_that_cannot_activate,
);

async fn deletion_leaves_nothing_and_spares_others(database: &Database) {
    let shop = Shop::start(database).await;
    let customer = shop.fill(NAME).await;
    shop.fill(NEIGHBOR).await;
    shop.post("office", NAME, "fail", false).await;
    shop.post("office", NAME, "fail", true).await;
    shop.await_calls(NAME, DurableCallStatus::Failing, 2).await;
    let neighbor = shop.search(NEIGHBOR).await;
    assert!(neighbor.len() > 1_100 && shop.search(NAME).await.len() > 2 * neighbor.len());

    // The deletion is ahead of two durable calls in the mailbox.
    shop.while_held(NAME, async {
        let (deleted, ()) = tokio::join!(biased; customer.grain().delete(), async {
            shop.post("office", NAME, "queued", false).await;
            shop.post("office", NAME, "queued", true).await;
            shop.controls.released.notify_one();
        });
        deleted.unwrap();
    })
    .await;
    shop.assert_deleted().await;
    assert!(shop.search(NEIGHBOR).await == neighbor, "the neighbor has changed");
    assert_eq!(shop.context().find(TEXTS).equal("subscribed".into()).count().await, Ok(1));
    eventually("the fallbacks arrive", async || shop.texts("office").await.len() >= 2).await;

    shop.cluster.jump(HOUR);
    eventually("the neighbor's call and reminder come", async || shop.texts(NEIGHBOR).await.len() >= 4).await;
    shop.assert_deleted().await;
    assert_eq!(shop.texts("office").await, ["returned fail", "returned queued"]);

    // A later call finds a new grain, for which the old key is unused.
    customer.once("key").read("again".into()).await.unwrap();
    assert_eq!(shop.texts(NAME).await, ["again"]);
}

async fn calls_of_a_deleted_grain_are_delivered(database: &Database) {
    let shop = Shop::start(database).await;
    database.run(&format!("CREATE TABLE people (name TEXT); INSERT INTO people VALUES ('{NAME}')")).await;
    let customer = shop.fill(NAME).await;
    shop.while_held("friend", async {
        shop.post(NAME, "friend", "hello", false).await;
        customer.close("DELETE FROM people".into()).await.unwrap();
        shop.controls.released.notify_one();
    })
    .await;
    eventually("both calls arrive", async || shop.texts("friend").await == ["hello", "goodbye"]).await;
    shop.assert_deleted().await;
}

async fn every_kind_of_caller_can_delete(database: &Database) {
    let mut shop = Shop::start(database).await;
    shop.fill(NAME).await.once("last").read("close".into()).await.unwrap();
    shop.assert_deleted().await;

    // The durable call that deletes the grain is handled, so its fallback is not sent.
    shop.fill(NAME).await;
    shop.post("office", NAME, "close", true).await;
    eventually("a durable call deletes it", async || shop.search(NAME).await.is_empty()).await;
    shop.await_calls("office", DurableCallStatus::Waiting, 0).await;
    assert_eq!(shop.texts("office").await, Vec::<String>::new());

    shop.fill(NAME).await.grain().deactivate().await.unwrap();
    let client = shop.cluster.add_client().await;
    let customer = CustomerClient::new(shop.cluster.member(client).context(), NAME).once("ignored");
    for _ in 0..2 {
        customer.grain().delete().await.unwrap();
        shop.assert_deleted().await;
    }
}

async fn failed_turn_deletes_nothing(database: &Database) {
    let shop = Shop::start(database).await;
    database.run("CREATE TABLE people (name TEXT NOT NULL)").await;
    let customer = shop.fill(NAME).await;
    let before = shop.search(NAME).await;
    for (statement, code) in
        [("", ErrorCode::Internal), ("INSERT INTO people VALUES (NULL)", ErrorCode::FailedPrecondition)]
    {
        assert_eq!(rejection(customer.close(statement.into()).await).code, code);
        assert_eq!(shop.texts(NAME).await, ["subscribed", "keyed"]);
        let after = shop.search(NAME).await;
        assert_eq!(Vec::from_iter(before.symmetric_difference(&after).take(5)), Vec::<&String>::new(), "{code:?}");
    }
    assert_eq!(shop.texts("friend").await, Vec::<String>::new());
}

async fn member_deletes_a_grain_that_cannot_activate(database: &Database) {
    let shop = Shop::start(database).await;
    let customer = shop.fill(NAME).await;
    shop.controls.is_broken.store(true, Ordering::SeqCst);
    customer.grain().deactivate().await.unwrap();
    shop.post("office", NAME, "queued", true).await;

    customer.grain().delete().await.unwrap();
    shop.assert_deleted().await;
    eventually("the fallback arrives", async || shop.texts("office").await == ["returned queued"]).await;
}

#[tokio::test(start_paused = true)]
async fn client_without_a_storage_needs_an_activation() {
    let controls = Arc::default();
    let mut cluster = TestCluster::builder().kind(kind(&controls)).start().await;
    let client = cluster.add_client().await;
    let customer = CustomerClient::new(cluster.member(client).context(), NAME);
    customer.subscribe().await.unwrap();
    controls.is_broken.store(true, Ordering::SeqCst);
    customer.grain().deactivate().await.unwrap();
    let error = customer.grain().delete().await.unwrap_err();
    assert!(error.to_string().contains("on purpose"), "{error}");

    controls.is_broken.store(false, Ordering::SeqCst);
    assert_eq!(customer.texts().await.unwrap().all, ["subscribed"]);
    customer.grain().delete().await.unwrap();
    assert_eq!(customer.texts().await, Ok(Texts::default()));
}

#[tokio::test]
async fn redb_refuses_deletion_and_loses_nothing() {
    let folder = Folder::new("delete-redb");
    let storage = RedbStorage::open(folder.0.join("data.redb")).unwrap();
    let shared = storage.clone();
    let builder = TestCluster::builder().kind(kind(&Arc::default()));
    let cluster = builder.configure(move |config| config.storage(shared.clone()).request_timeout(crate::TIMEOUT));
    let cluster = cluster.start().await;
    let customer = CustomerClient::new(cluster.member(0).context(), NAME);
    customer.subscribe().await.unwrap();

    let error = rejection(customer.grain().delete().await);
    assert!(error.message.contains("use SqliteStorage"), "{error}");
    assert_eq!(customer.texts().await.unwrap().all, ["subscribed"]);
    assert_eq!(storage.reminders(customer.grain().identity()).await.unwrap().len(), 2);
}
