//! Calls of the backend that together run each of its statements. They remove the grains that they create.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join_all};
use gristmill::{
    ClusterIdentity, Commit, GrainStorage as _, NewState, Order, PostgresStorage, RowChange, Sql, StateChange,
};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{IndexScan, RowScan};
use gristmill_storage::internal::Caller;

use crate::{record, reminder};

/// The prefix of a range that is empty in the full table.
pub(super) const COUNTED: &str = "Z";

/// Divides by zero if the backend has left a setting of the planner to the application's SQL.
const CHECK_SETTINGS: &str = "SELECT 1 / bool_and(current_setting(name) IN ('on', 'auto'))::int
    FROM unnest('{enable_seqscan, enable_bitmapscan, enable_sort, plan_cache_mode, jit}'::text[]) AS name";

/// The methods that read no table of the backend.
pub(super) const WITHOUT_TABLES: [&str; 10] = [
    "append_horizon",
    "appended",
    "check_configuration",
    "connection_usage",
    "fingerprint",
    "has_control_connection",
    "locks_missing_records",
    "runs_sql",
    "select",
    "set_cluster_size",
];

/// The name begins with that of the method.
type Operation = (&'static str, fn(&Scene) -> LocalBoxFuture<'_, ()>);

macro_rules! operations {
    ($scene:ident; $($name:literal => $run:expr,)*) => {
        &[$(($name, |$scene| Box::pin(async move { _ = $run; }))),*]
    };
}

pub(super) const OPERATIONS: &[Operation] = operations! { it;
    "replace: creation" => it.create_first().await,
    "replace: update" => it.replace(&it.first, Some(1), Some(1)).await,
    "replace: creation by the witness" => as_witness(it.replace(&it.second, None, Some(1))).await,
    "replace: update by the witness" => as_witness(it.replace(&it.first, Some(1), Some(1))).await,
    "load" => it.storage.load(&it.first).await.unwrap(),
    "load: by the witness" => as_witness(it.storage.load(&it.first)).await.unwrap(),
    "load: batch" => try_join_all([&it.first, &it.second, &it.huge].map(|grain| it.storage.load(grain))).await.unwrap(),
    "load_with_rows" => it.storage.load_with_rows(&it.first, &[RowScan { keys: it.inbox(), limit: 2 }]).await.unwrap(),
    "load_many" => it.storage.load_many("many", &[it.first.identity.clone(), "missing".into()]).await.unwrap(),

    "commit_and_locate: small" => it.storage.commit_and_locate(&it.update([it.append(), it.add(1)])).await.unwrap(),
    "commit_owned: small removal" => it.storage.commit_owned(it.update([it.remove(1)])).await.unwrap(),
    "commit: new rows" => it.commit([it.append(), it.add(1), it.set(2)]).await,
    "commit: changed rows" => it.commit([it.remove(1), it.set(2), it.clear(3)]).await,
    "commit: with SQL" => it.commit_with_sql().await,
    "commit_all" => it.storage.commit_all(&[it.update([]), touch(&it.second, [])]).await.unwrap(),
    "commit_all: missing record" => it.commit_with_missing_record().await,

    "scan: ascending" => it.scan(it.inbox(), Order::Ascending).await,
    "scan: descending" => it.scan(it.inbox(), Order::Descending).await,
    "scan: poll of a slot" => it.scan(Table::Inbox.of_slot(it.slot), Order::Ascending).await,
    "scan: all slots" => it.scan(Table::Inbox.all(), Order::Ascending).await,
    "scan_index" => it.scan_indexes().await,
    "count_rows" => it.count_rows(keys::prefixed(COUNTED.into())).await,
    "count_rows: of a grain" => it.count_rows(keys::collections(&it.first)).await,

    "names: ascending" => it.storage.names("many", None, Order::Ascending, 2).await.unwrap(),
    "names: descending" => it.storage.names("many", None, Order::Descending, 2).await.unwrap(),
    "names: descending after one" => it.storage.names("many", Some("z"), Order::Descending, 2).await.unwrap(),
    "count_names" => it.storage.count_names("few").await.unwrap(),
    "stored_kinds" => it.storage.stored_kinds().await.unwrap(),
    "grains" => it.storage.grains(None, 2).await.unwrap(),

    "replace_reminder: creation" => it.remind(None, Some(1)).await,
    "reminders" => it.storage.reminders(&it.first).await.unwrap(),
    "replace_reminder: update" => it.remind(Some(1), Some(2)).await,
    "due_reminders" => it.storage.due_reminders(100_000, 200_000, 2).await.unwrap(),
    "replace_reminder: deletion" => it.remind(Some(2), None).await,

    "replace: deletion" => it.replace(&it.first, Some(1), None).await,
    "replace: deletion by the witness" => as_witness(it.replace(&it.second, Some(1), None)).await,
    "replace: missing record" => it.replace(&it.first, None, None).await,
};

type Row = (Bytes, RowChange);

/// The grains have the kind of the full table, and share a slot.
pub(super) struct Scene {
    storage: PostgresStorage,
    pub(super) first: ClusterIdentity,
    second: ClusterIdentity,
    /// Has all rows of the full table, and no record.
    pub(super) huge: ClusterIdentity,
    slot: u8,
}

impl Scene {
    pub(super) fn new(storage: PostgresStorage) -> Self {
        let huge = ClusterIdentity::new("many", "huge".repeat(100));
        let slot = keys::slot(&huge);
        let grains = (0..).map(|number| ClusterIdentity::new("many", format!("subject {number}")));
        let mut grains = grains.filter(|grain| keys::slot(grain) == slot);
        Self { storage, first: grains.next().unwrap(), second: grains.next().unwrap(), huge, slot }
    }

    pub(super) async fn create_first(&self) {
        self.replace(&self.first, None, Some(1)).await;
    }

    async fn replace(&self, grain: &ClusterIdentity, old: Option<u64>, new: Option<u64>) {
        self.storage.replace(grain, old, new.map(|version| record(version, b""))).await.unwrap();
    }

    async fn remind(&self, old: Option<u64>, new: Option<u64>) {
        self.storage.replace_reminder(&self.first, "ring", old, new.map(|due| reminder("ring", due))).await.unwrap();
    }

    async fn commit<const N: usize>(&self, rows: [Row; N]) {
        self.storage.commit(&self.update(rows)).await.unwrap();
    }

    async fn commit_with_sql(&self) {
        let mut commit = self.update([self.clear(2)]);
        commit.sql.push(Sql::new(CHECK_SETTINGS));
        self.storage.commit(&commit).await.unwrap();
    }

    async fn commit_with_missing_record(&self) {
        let missing = StateChange { grain: self.huge.clone(), old: None, new: NewState::Nothing };
        let commits = [self.update([self.clear(2)]), Commit::new(Some(missing), Vec::new())];
        self.storage.commit_all(&commits).await.unwrap();
    }

    async fn scan(&self, keys: Range<Bytes>, order: Order) {
        self.storage.scan(&keys.start..&keys.end, order, 30).await.unwrap();
    }

    async fn scan_indexes(&self) {
        let slot = self.slot;
        let answers = IndexScan::Answers { slot, times: 0..u64::MAX, limit: 30 };
        for scan in [answers, IndexScan::Inbox { slot, after: 0, limit: 30 }] {
            self.storage.scan_index(&scan).await.unwrap();
        }
    }

    async fn count_rows(&self, keys: Range<Bytes>) {
        self.storage.count_rows(&keys.start..&keys.end).await.unwrap();
        self.storage.select(&Sql::new(CHECK_SETTINGS)).await.unwrap();
    }

    fn update<const N: usize>(&self, rows: [Row; N]) -> Commit {
        touch(&self.first, rows)
    }

    fn inbox(&self) -> Range<Bytes> {
        Table::Inbox.of_grain(&self.huge)
    }

    fn append(&self) -> Row {
        (Table::Inbox.key(&self.huge, &[]), RowChange::Append(Bytes::new()))
    }

    fn add(&self, number: u8) -> Row {
        (self.key(number), RowChange::Add(Bytes::new()))
    }

    fn set(&self, number: u8) -> Row {
        (self.key(number), RowChange::Set(Bytes::new()))
    }

    fn remove(&self, number: u8) -> Row {
        (self.key(number), RowChange::Remove)
    }

    fn clear(&self, number: u8) -> Row {
        (self.key(number), RowChange::Clear)
    }

    fn key(&self, number: u8) -> Bytes {
        [&keys::collection(&self.first, "rows")[..], &[number]].concat().into()
    }
}

fn touch<const N: usize>(grain: &ClusterIdentity, rows: [Row; N]) -> Commit {
    Commit::new(Some(StateChange { grain: grain.clone(), old: Some(1), new: NewState::Version(1) }), rows.into())
}

async fn as_witness<T>(operation: impl Future<Output = T>) -> T {
    Caller { is_control_plane: true, ..Caller::default() }.scope(operation).await
}
