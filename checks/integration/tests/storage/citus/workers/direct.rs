//! Commits that a worker coordinates, and changes of the cluster while members run.

use std::time::Duration;

use gristmill_support::wait::Wait;

use super::*;

/// The first key of the backend's advisory locks.
const LOCK_CLASS: i32 = 1_735_551_347;

async fn connect(target: &Target) -> PostgresStorage {
    PostgresStorage::builder(&target.url).citus_direct().connect().await.unwrap()
}

/// Returns a grain of each of the first two workers.
async fn grains_apart(target: &Target, workers: &[Worker]) -> [ClusterIdentity; 2] {
    let grains = grains_by_slot(&target.session().await).await;
    [0, 1].map(|index| grains.iter().find(|(_, address)| *address == workers[index].address).unwrap().0.clone())
}

fn part_of(grain: &ClusterIdentity) -> i32 {
    PARTS[usize::from(keys::slot(grain))]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_whose_own_worker_crashes_is_never_missed() {
    let Some(target) = crashable().await else { return };
    let other = target.connect().await;
    let workers = target.workers().await;
    let [sender, receiver] = grains_apart(&target, &workers).await;
    // Its next check would bypass a worker that never recovers, so it connects as late as possible.
    let direct = connect(&target).await;
    let [victim, participant, ..] = &*workers else { unreachable!() };

    // The worker commits its own part, and then waits for a standby before the second phase.
    let recovery = victim.configure("citus.recover_2pc_interval", "-1").await;
    let standbys = victim.configure("synchronous_standby_names", "absent").await;
    let admin = victim.session().await;
    let is_waiting = async || {
        !admin.query("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'", &[]).await.unwrap().is_empty()
    };
    let crash = async {
        let has_waited = Wait::up_to(Duration::from_secs(10)).poll(is_waiting, |it| *it).await;
        victim.kill().await;
        has_waited
    };
    let first = Commit::new(create(&sender), vec![send(&receiver, "first")]);
    let (outcome, has_waited) = tokio::join!(direct.commit(&first), crash);
    RECOVERY.until("the worker has gone down", async || admin.is_closed()).await;
    standbys.restore().await;

    let hidden = participant.prepared().await;
    let loaded = RECOVERY.until_ok("the sender loads", async || other.load(&sender).await).await;
    let second = other.commit(&Commit::new(update(&sender), vec![send(&receiver, "second")])).await;
    let inbox = async |storage| values(storage, Table::Inbox.of_grain(&receiver)).await;
    let early = tokio::join!(inbox(&direct), inbox(&other), count(&other, "gristmill_rows"));
    recovery.restore().await;

    assert!(has_waited && matches!(outcome, Err(StorageError::Failed(_))), "{outcome:?}");
    assert!(matches!(&*hidden, [id] if !id.starts_with("citus_0_")), "{hidden:?}");
    assert_eq!((loaded, second), (Some(record(1, b"new")), Ok(())));
    for (error, why) in [(early.0.err(), "lock timeout"), (early.1.err(), "lock timeout"), (early.2.err(), "recovered")]
    {
        assert!(error.as_ref().is_some_and(|error| error.to_string().contains(why)), "{error:?}");
    }
    assert_eq!(RECOVERY.until_ok("the inbox is read", async || inbox(&direct).await).await, ["first", "second"]);
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_that_recovers_late_or_never_is_reported() {
    let Some(target) = crashable().await else { return };
    let worker = target.workers().await.remove(0);
    let mut warnings = Vec::new();
    for interval in ["1min", "-1"] {
        let recovery = worker.configure("citus.recover_2pc_interval", interval).await;
        warnings.push(connect(&target).await.check_configuration().await.unwrap().concat());
        recovery.restore().await;
    }
    assert!(warnings[0].contains("another 60 s") && warnings[0].contains(&worker.address), "{warnings:?}");
    assert!(warnings[1].contains("go through the coordinator, because Citus never completes"), "{warnings:?}");
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_that_cannot_reach_the_others_is_bypassed() {
    let Some(target) = crashable().await else { return };
    let workers = target.workers().await;
    let logins = workers[0].configure("citus.node_conninfo", "sslmode=verify-full sslrootcert=/nonexistent").await;
    let storage = connect(&target).await;
    let [sender, receiver] = grains_apart(&target, &workers).await;
    let sent = storage.commit(&Commit::new(create(&sender), vec![send(&receiver, "call")])).await;
    let warnings = storage.without_durability_warnings().check_configuration().await;
    logins.restore().await;

    assert_eq!(sent, Ok(()));
    let expected = format!("{} go through the coordinator, because it cannot query all shards", workers[0].address);
    assert!(matches!(warnings.as_deref(), Ok([only]) if only.contains(&expected)), "{warnings:?}");
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_choice_of_a_worker_changes_no_result() {
    let Some(target) = crashable().await else { return };
    let other = target.connect().await;
    let admin = target.session().await;
    let workers = target.workers().await;
    let [sender, receiver] = grains_apart(&target, &workers).await;
    other.commit(&Commit::new(create(&sender), vec![send(&receiver, "first")])).await.unwrap();

    // It learns of the move only with its next check.
    let direct = connect(&target).await;
    admin.batch_execute(&workers[1].move_here(part_of(&sender), "block_writes")).await.unwrap();
    let old = workers[0].session().await;
    // The records of its decisions stay until this transaction ends.
    old.batch_execute("BEGIN; SELECT recover_prepared_transactions()").await.unwrap();
    let decisions = async || old.query("SELECT FROM pg_dist_transaction", &[]).await.unwrap().len();
    let before = decisions().await;
    direct.commit(&Commit::new(update(&sender), vec![send(&receiver, "second")])).await.unwrap();
    assert!(decisions().await > before, "the old worker has not coordinated two phases");
    old.batch_execute("COMMIT").await.unwrap();

    for storage in [direct, other] {
        assert_eq!(storage.load(&sender).await, Ok(Some(record(2, b"new"))));
        assert_eq!(values(&storage, Table::Inbox.of_grain(&receiver)).await, Ok(vec!["first".into(), "second".into()]));
    }
    target.remove().await;
}

/// Otherwise a reader on the new worker would not wait for the commit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_that_waits_for_a_move_locks_the_new_worker() {
    let Some(target) = crashable().await else { return };
    let storage = target.connect().await;
    let workers = target.workers().await;
    let mover = target.session().await;
    let mut neighbours = grains_by_slot(&mover).await.into_iter().filter(|(_, address)| *address == workers[0].address);
    let [sender, receiver] = [(); 2].map(|()| neighbours.next().expect("the worker has too few shards").0);
    let reader = workers[1].session().await;
    let lock = format!("SELECT pg_advisory_lock({LOCK_CLASS}, {})", receiver.stable_hash() % 512);
    reader.batch_execute(&lock).await.unwrap();
    mover.batch_execute(&format!("BEGIN; {}", workers[1].move_here(part_of(&receiver), "block_writes"))).await.unwrap();

    let nodes = [target.session().await, workers[0].session().await];
    let finish_move = async {
        RECOVERY.until("the commit waits", async || has_lock_wait(&nodes).await).await;
        mover.batch_execute("COMMIT").await.unwrap();
    };
    let commit = Commit::new(create(&sender), vec![send(&receiver, "call")]);
    let (early, ()) = tokio::join!(storage.commit(&commit), finish_move);
    assert!(matches!(&early, Err(StorageError::Unavailable(why)) if why.contains("lock timeout")), "{early:?}");
    reader.batch_execute("SELECT pg_advisory_unlock_all()").await.unwrap();
    assert_eq!(storage.commit(&commit).await, Ok(()));
    target.remove().await;
}

/// Until a move has ended on a worker, that worker cannot know whether it has ended on the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_reads_no_shard_that_is_moving() {
    let Some(target) = crashable().await else { return };
    let direct = connect(&target).await;
    let workers = target.workers().await;
    let [grain, _] = grains_apart(&target, &workers).await;
    direct.commit(&Commit::new(create(&grain), vec![send(&grain, "call")])).await.unwrap();
    let mover = target.session().await;
    mover.batch_execute(&format!("BEGIN; {}", workers[1].move_here(part_of(&grain), "block_writes"))).await.unwrap();

    let source = [workers[0].session().await];
    for keys in [Table::Inbox.of_grain(&grain), Table::Inbox.of_slot(keys::slot(&grain))] {
        let read = async {
            loop {
                assert_eq!(values(&direct, keys.clone()).await, Ok(vec!["call".into()]), "through the coordinator");
            }
        };
        tokio::select! {
            () = RECOVERY.until("the read waits on the worker", async || has_lock_wait(&source).await) => {}
            () = read => {}
        }
        RECOVERY.until("the read has given up", async || !has_lock_wait(&source).await).await;
    }
    mover.batch_execute("COMMIT").await.unwrap();
    target.remove().await;
}

/// Citus cannot end a transaction while one of its workers hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_to_a_hung_worker_blocks_no_read_on_its_own() {
    let Some(target) = crashable().await else { return };
    let direct = connect(&target).await;
    let workers = target.workers().await;
    let [sender, receiver] = grains_apart(&target, &workers).await;
    direct.commit(&Commit::new(create(&sender), vec![send(&receiver, "first")])).await.unwrap();
    let own = workers[0].session().await;

    workers[1].pause(Duration::from_secs(15)).await;
    direct.commit(&Commit::new(update(&sender), vec![send(&receiver, "second")])).await.unwrap_err();
    let loaded = direct.load(&sender).await;
    let stuck = "SELECT FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%pg_advisory_xact_lock_shared%'
        AND pid <> pg_backend_pid()";
    assert_eq!(own.query(stuck, &[]).await.unwrap().len(), 1);
    assert_eq!(loaded, Ok(Some(record(1, b"new"))));
    workers[1].session().await;
    target.remove().await;
}

async fn has_lock_wait(nodes: &[Client]) -> bool {
    let waits = nodes.iter().map(|node| node.query("SELECT FROM pg_locks WHERE NOT granted", &[]));
    try_join_all(waits).await.unwrap().iter().any(|rows| !rows.is_empty())
}
