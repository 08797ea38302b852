//! Commits that are reported as failed and land afterwards.

use gristmill::{Commit, ErrorCode, GrainContext, GrainError, RequestError, Rows, Sql, SqliteStorage, State, Turn};
use gristmill_support::folder::Folder;
use gristmill_support::wait::poll;

use crate::journal::{Batch, Fixture, MINUTE, becomes};
use crate::scripted::{Fault, Scripted, saves};

#[gristmill::grain]
trait Counter {
    async fn add(&mut self, amount: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Saves the state outside a transaction.
    async fn visit(&mut self) -> Result<(), GrainError>;
    async fn total(&self) -> Result<i64, GrainError>;
}

/// Caches a total that is stored in a table of its own, or else in a collection.
#[derive(Default)]
struct Cache<const IN_TABLE: bool> {
    visits: State<u64>,
    rows: Rows<u8, i64>,
    total: i64,
}

impl<const IN_TABLE: bool> Counter for Cache<IN_TABLE> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.visits = State::load(context).await?;
        self.rows = Rows::open(context, "total").await?;
        self.total = if IN_TABLE {
            context.query(Sql::new("SELECT total FROM totals")).await?[0].get("total")?
        } else {
            self.rows.get(&0).await?.unwrap_or_default()
        };
        Ok(())
    }

    async fn add(&mut self, amount: i64, turn: &Turn) -> Result<i64, GrainError> {
        self.total += amount;
        if IN_TABLE {
            turn.execute(Sql::new("UPDATE totals SET total = $1").bind(self.total));
        } else {
            self.rows.insert(turn, &0, &self.total);
        }
        Ok(self.total)
    }

    async fn visit(&mut self) -> Result<(), GrainError> {
        Ok(self.visits.save(|visits| *visits += 1).await?)
    }

    async fn total(&self) -> Result<i64, GrainError> {
        Ok(self.total)
    }
}

fn writes_total(commit: &Commit) -> bool {
    !commit.sql.is_empty() || commit.rows.iter().any(|(key, _)| key.starts_with(b"C"))
}

/// Adds 100 in a late commit, and then 1 behind a plain save.
async fn add_behind_stale_save<const IN_TABLE: bool>(storage: Scripted) {
    let cluster = storage.start(Cache::<IN_TABLE>::kind(Cache::default)).await;
    let counter = CounterClient::new(cluster.member(0).context(), "counter");
    let total = async || poll(MINUTE, async || counter.total().await, Result::is_ok).await.unwrap();
    counter.visit().await.unwrap();

    storage.fail_next(Fault::Late, writes_total);
    let first = counter.add(100).await;
    assert_eq!(storage.injected(), 1);
    let loaded = total().await;
    let has_landed = storage.land().await;
    let before = if first.is_ok() || loaded == 100 || has_landed { 100 } else { 0 };

    let (_, second) = tokio::join!(biased; counter.visit(), counter.add(1));
    counter.grain().deactivate().await.unwrap();
    let stored = total().await;
    match second {
        Ok(answer) => assert_eq!((answer, stored), (before + 1, before + 1), "answered and stored"),
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::Aborted => assert_eq!(stored, before),
        Err(error) => assert!([before, before + 1].contains(&stored), "{stored} after {error}"),
    }
}

#[tokio::test]
async fn stale_activation_does_not_overwrite_its_table() {
    let folder = Folder::new("late_commit");
    let sqlite = SqliteStorage::open(folder.0.join("data.sqlite")).unwrap();
    sqlite.execute_batch("CREATE TABLE totals (total BIGINT); INSERT INTO totals VALUES (0)").await.unwrap();
    add_behind_stale_save::<true>(Scripted::over(sqlite)).await;
}

#[tokio::test(start_paused = true)]
async fn stale_activation_does_not_overwrite_its_rows() {
    add_behind_stale_save::<false>(Scripted::new()).await;
}

#[tokio::test(start_paused = true)]
async fn read_sees_write_whose_answer_was_replayed() {
    let fixture = Fixture::start().await;
    fixture.storage.fail_next(Fault::LandsAfterLoad, saves("alice"));
    let keyed = fixture.journal("alice").once("key");
    assert_eq!(poll(MINUTE, async || keyed.append(100).await, Result::is_ok).await, Ok(1));
    assert_eq!(fixture.storage.injected(), 1);
    assert_eq!(fixture.numbers("alice").await, [100]);
}

#[tokio::test(start_paused = true)]
async fn read_sees_durable_call_of_late_commit() {
    let fixture = Fixture::start().await;
    fixture.storage.fail_next(Fault::LandsAfterLoad, saves("bob"));
    fixture.journal("alice").post(Batch::new("bob", 0..1)).await.unwrap();
    becomes("the inbox is empty", 0, async || fixture.storage.keys(b"Q").await.len()).await;
    assert_eq!(fixture.storage.injected(), 1);
    assert_eq!(fixture.received("bob", 1).await, [0]);
}
