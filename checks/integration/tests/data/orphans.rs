//! A deletion leaves no `D` row of version 0.1.1, but scans for them only while some may exist.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gristmill::storage::{MemoryStorage, StorageError, copy_storage};
use gristmill::{
    Call, ClusterConfigBuilder, ClusterIdentity, Commit, Grain, GrainContext, GrainError, GrainStorage, Kind, Record,
    Reply, RowChange, Timing, Turn,
};
use gristmill_core::ownership::{self, Owners};
use gristmill_core::topology::Topology;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use prost::Message as _;

use crate::Database;

/// In the year 2286.
const LATER: u64 = 9_999_999_999_999;

#[gristmill::value]
#[derive(Default, Clone)]
struct Note {
    renewals: u64,
}

#[gristmill::grain]
impl Note {
    fn renew(&mut self, turn: &Turn<Self>) {
        self.renewals += 1;
        turn.after(Duration::from_secs(3_600)).send(turn.me().renew());
    }
}

struct Unused;

impl Grain for Unused {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

struct Site {
    storage: FaultyStorage,
    scans: Arc<Scans>,
}

#[derive(Default)]
struct Scans {
    /// Those of all `D` rows of a slot.
    of_slots: AtomicUsize,
    blocks_pass: AtomicBool,
}

impl Site {
    fn new() -> Self {
        let site = Self { storage: FaultyStorage::new(MemoryStorage::new()), scans: Arc::default() };
        let scans = Arc::clone(&site.scans);
        site.storage.before(move |operation| std::future::ready(scans.observe(&operation)));
        site
    }

    async fn start(&self) -> TestCluster {
        let storage = self.storage.clone();
        let builder = TestCluster::builder().timing(Timing::lan()).kind(Kind::of::<Note>());
        builder.configure(move |config| config.storage(storage.clone())).start().await
    }

    async fn start_clean(&self) -> TestCluster {
        let cluster = self.start().await;
        await_record(&self.storage, true).await;
        cluster
    }

    /// Creates and deletes a grain. Returns whether that has scanned a slot.
    async fn deletion_scans(&self, cluster: &TestCluster, name: &str) -> bool {
        let context = cluster.member(0).context();
        NoteClient::new(context, name).renew().await.unwrap();
        context.grain(("note", name)).delete().await.unwrap();
        self.scans.of_slots.swap(0, Ordering::Relaxed) > 0
    }

    /// Starts on the orphans of Alice and Bob, and deletes Alice before the pass.
    async fn check_upgrade(&self) {
        self.scans.blocks_pass.store(true, Ordering::Relaxed);
        let cluster = self.start().await;
        assert!(self.deletion_scans(&cluster, "alice").await);
        assert_eq!(due_rows(&self.storage).await, 1);

        self.scans.blocks_pass.store(false, Ordering::Relaxed);
        self.check_pass(&cluster).await;
    }

    async fn check_pass(&self, cluster: &TestCluster) {
        await_record(&self.storage, true).await;
        assert!(!self.deletion_scans(cluster, "bob").await);
        assert_eq!(due_rows(&self.storage).await, 0);
    }
}

impl Scans {
    fn observe(&self, operation: &StorageOperation) -> Result<(), StorageError> {
        let StorageOperation::Scan { keys, .. } = operation else { return Ok(()) };
        if *keys == Table::Due.all() && self.blocks_pass.load(Ordering::Relaxed) {
            return Err(StorageError::Unavailable("injected".into()));
        }
        if keys.start.get(1).is_some_and(|slot| *keys == Table::Due.of_slot(*slot)) {
            self.of_slots.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn scheduled(name: &str) -> Bytes {
    Table::Schedule.key(&("note", name).into(), &[&[7; 16]])
}

fn due_row(name: &str, time: u64) -> (Bytes, RowChange) {
    (keys::due(&scheduled(name), time), RowChange::Set(Bytes::new()))
}

async fn plant_orphans(storage: &dyn GrainStorage) {
    storage.commit(&Commit::new(None, vec![due_row("alice", LATER), due_row("bob", LATER)])).await.unwrap();
}

async fn due_rows(storage: &dyn GrainStorage) -> u64 {
    storage.count_rows(b"D\0"..b"D\xff").await.unwrap()
}

async fn await_record(storage: &dyn GrainStorage, is_clean: bool) {
    eventually("the members record the state of the schedule", async || {
        let record = storage.load(&ownership::record()).await.unwrap().unwrap();
        Owners::decode(record.data).unwrap().has_no_orphans == is_clean
    })
    .await;
}

/// Leaves no room for stored topics, so that the member advertises what one of version 0.1.1 does.
fn like_old_member(config: ClusterConfigBuilder) -> ClusterConfigBuilder {
    (3..Topology::MAX_KINDS).fold(config, |config, number| config.kind(Kind::new(number.to_string(), || Unused)))
}

#[tokio::test(start_paused = true)]
async fn erasure_right_after_the_upgrade_leaves_nothing() {
    let site = Site::new();
    plant_orphans(&site.storage).await;
    site.check_upgrade().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_member_and_client_need_no_pass() {
    let site = Site::new();
    site.start_clean().await.shutdown(0).await.unwrap();
    site.scans.blocks_pass.store(true, Ordering::Relaxed);
    let mut cluster = site.start().await;
    let client = cluster.add_client().await;
    cluster.member(client).context().grain(("removed", "bob")).delete().await.unwrap();
    assert!(!site.deletion_scans(&cluster, "alice").await);
}

#[tokio::test(start_paused = true)]
async fn pass_is_repeated_after_a_rollback() {
    let site = Site::new();
    site.start_clean().await.shutdown(0).await.unwrap();
    let record = site.storage.load(&ownership::record()).await.unwrap().unwrap();
    let data = Owners { cluster: "test".into(), ..Owners::default() }.encode_to_vec().into();
    site.storage.replace(&ownership::record(), Some(record.version), Some(Record { data, ..record })).await.unwrap();
    plant_orphans(&site.storage).await;
    site.check_upgrade().await;
}

#[tokio::test(start_paused = true)]
async fn pass_is_repeated_after_a_copy() {
    let site = Site::new();
    site.start_clean().await.shutdown(0).await.unwrap();
    let source = MemoryStorage::new();
    plant_orphans(&source).await;
    copy_storage(&source, &site.storage).await.unwrap();
    site.check_upgrade().await;
}

#[tokio::test(start_paused = true)]
async fn deletions_scan_while_an_old_member_runs() {
    let site = Site::new();
    let mut cluster = site.start_clean().await;
    let old = cluster.add_member_with(like_old_member).await;
    await_record(&site.storage, false).await;
    plant_orphans(&site.storage).await;
    assert!(site.deletion_scans(&cluster, "alice").await);
    assert_eq!(due_rows(&site.storage).await, 1);

    cluster.shutdown(old).await.unwrap();
    site.check_pass(&cluster).await;
}

on_each_database!(pass_keeps_only_the_rows_of_scheduled_calls);

async fn pass_keeps_only_the_rows_of_scheduled_calls(database: &Database) {
    let alice = ClusterIdentity::new("note", "alice");
    let call = StoredCall { next: LATER, ..StoredCall::new(&alice, "renew", Bytes::new(), 1) };
    let mut rows: Vec<_> = (0..600).map(|number| due_row(&number.to_string(), LATER)).collect();
    rows.extend([due_row("alice", LATER - 1), due_row("alice", LATER)]);
    rows.push((scheduled("alice"), RowChange::Set(call.encode_to_vec().into())));
    database.storage().commit(&Commit::new(None, rows)).await.unwrap();

    let cluster = database.member(Kind::of::<Note>()).await;
    await_record(database.storage(), true).await;
    assert_eq!(due_rows(database.storage()).await, 1);
    cluster.member(0).context().grain(alice).delete().await.unwrap();
    assert_eq!(due_rows(database.storage()).await, 0);
}
