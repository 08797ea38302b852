//! A member sweeps all its slots at once, but limits the connections and the memory that this takes.

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use gristmill::{ClusterIdentity, Commit, GrainStorage as _, Kind, RowChange, Timing, Turn};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::journal::{DAY, MINUTE, SECOND, becomes};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Alarm {}

#[gristmill::grain]
impl Alarm {
    fn set(&mut self, turn: &Turn<Self>) {
        turn.after(DAY).send(turn.me().ring());
    }

    fn ring(&mut self) {}
}

async fn start() -> TestCluster {
    TestCluster::builder().timing(Timing::lan()).kind(Kind::of::<Alarm>()).start().await
}

fn grains_in(slot: u8, kind: &str) -> impl Iterator<Item = ClusterIdentity> {
    let all = (0..).map(move |number: u32| ClusterIdentity::new(kind, number.to_string()));
    all.filter(move |grain| keys::slot(grain) == slot)
}

/// Holds the selected scans until the returned sender is dropped. It has one receiver for each, and one of the hook.
fn hold_scans(cluster: &TestCluster, selects: fn(&Range<Bytes>) -> bool) -> watch::Sender<()> {
    let (lock, observed) = watch::channel(());
    cluster.storage().before(move |operation| {
        let is_held = matches!(&operation, StorageOperation::Scan { keys, .. } if selects(keys));
        let observed = is_held.then(|| observed.clone());
        async move {
            if let Some(mut observed) = observed {
                observed.changed().await.unwrap_err();
            }
            Ok(())
        }
    });
    lock
}

#[tokio::test(start_paused = true)]
async fn two_large_pages_of_inboxes_are_read_at_a_time() {
    let cluster = start().await;
    let mut rows = Vec::new();
    for grain in (0..keys::SLOTS).flat_map(|slot| grains_in(slot, "unhosted").take(20)) {
        let call = StoredCall::new(&grain, "work", Bytes::new(), 0).encode_to_vec().into();
        rows.push((Table::Inbox.key(&grain, &[]), RowChange::Append(call)));
    }
    cluster.storage().commit(&Commit::new(None, rows)).await.unwrap();

    let begun = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&begun);
    cluster.storage().before(move |operation| {
        let is_large =
            matches!(&operation, StorageOperation::Scan { keys, limit: 17.., .. } if Table::Inbox.has(&keys.start));
        counter.fetch_add(is_large.into(), Ordering::Relaxed);
        async move { if is_large { pending().await } else { Ok(()) } }
    });
    sleep(2 * SECOND).await;
    assert_eq!(begun.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn two_scans_wait_for_a_locked_table() {
    let cluster = start().await;
    let alarm = AlarmClient::new(cluster.member(0).context(), "alarm");
    alarm.set().await.unwrap();

    let lock = hold_scans(&cluster, |_| true);
    sleep(MINUTE).await;
    assert_eq!(lock.receiver_count() - 1, 2);

    drop(lock);
    cluster.jump(DAY);
    let due = Table::Due.all();
    let count = async || cluster.storage().count_rows(&due.start[..]..&due.end[..]).await;
    becomes("the scheduled calls", Ok(0), count).await;
}

#[tokio::test(start_paused = true)]
async fn gauges_omit_a_slot_that_moves_during_a_scan() {
    let mut cluster = start().await;
    let context = cluster.member(0).context().clone();
    for grain in (0..keys::SLOTS).flat_map(|slot| grains_in(slot, "alarm").take(1)) {
        AlarmClient::new(&context, grain.identity).set().await.unwrap();
    }
    let scheduled = async || context.metrics().unwrap().durable_calls_scheduled;
    becomes("all slots", keys::SLOTS.into(), scheduled).await;

    let _lock = hold_scans(&cluster, |keys| Table::Due.has(&keys.start));
    sleep(2 * SECOND).await;
    cluster.add_member().await;
    cluster.eventually("all agree", TestCluster::all_agree).await;

    let owners = (0..keys::SLOTS).filter_map(|slot| context.owner(("gristmill/watcher", slot.to_string())));
    let kept = owners.filter(|owner| owner.id == context.id()).count();
    assert!(kept < keys::SLOTS.into());
    becomes("its own slots", kept as u64, scheduled).await;
}
