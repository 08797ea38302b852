//! Reads run on stored snapshots, concurrently with each other and with changes.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::join_all;
use gristmill::calls::Undelivered;
use gristmill::storage::StorageError;
use gristmill::{CallError, ErrorCode, Kind, RequestError};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use tokio::spawn;
use tokio::time::{Instant, sleep};

use crate::account::{Account, AccountClient, Ending, Gate, account, local_and_remote, start, start_with};
use crate::{SECOND, failure};

#[tokio::test(start_paused = true)]
async fn reads_pass_a_hanging_change_and_do_not_see_it() {
    let (mut cluster, alice, gate) = start().await;
    alice.deposit(10).await.unwrap();
    let change = spawn(alice.slow_deposit(5));
    gate.holds(1).await;
    let queued = spawn(alice.deposit(100));
    for alice in local_and_remote(&mut cluster).await {
        assert_eq!((alice.balance().await, alice.log().await), (Ok(10), Ok(vec![])));
    }
    gate.open_for(1);
    assert_eq!((change.await.unwrap(), queued.await.unwrap()), (Ok(1), Ok(115)));
    assert_eq!(alice.balance().await, Ok(115));
}

#[tokio::test(start_paused = true)]
async fn read_that_arrives_during_activation_passes_a_change() {
    let (cluster, alice, gate) = start().await;
    cluster.storage().before(async |_| {
        sleep(SECOND / 10).await;
        Ok(())
    });
    let change = spawn(alice.slow_deposit(5));
    sleep(SECOND / 100).await;
    assert_eq!(alice.balance().await, Ok(0));
    gate.open_for(1);
    change.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn reads_run_concurrently_and_keep_their_snapshot() {
    let (_cluster, alice, gate) = start().await;
    let reads = spawn(join_all((0..50).map(|_| alice.slow_balance())));
    gate.holds(50).await;
    assert_eq!(alice.deposit(5).await, Ok(5), "a change does not wait for reads");
    gate.open_for(50);
    assert_eq!(reads.await.unwrap(), vec![Ok(0); 50]);
}

#[tokio::test(start_paused = true)]
async fn read_begins_only_when_its_snapshot_is_stored() {
    let (cluster, alice, gate) = start().await;
    alice.deposit(10).await.unwrap();
    let commits = Gate::after_commits(&cluster, Ok(()));
    let change = spawn(alice.deposit(5));
    commits.holds(1).await;
    let reads = [spawn(alice.balance()), spawn(alice.slow_balance())];
    sleep(SECOND).await;
    gate.holds(0).await;
    assert!(!reads[0].is_finished());
    // The reads do not wait for the commit of a later change.
    let later = spawn(alice.deposit(100));
    sleep(SECOND / 10).await;
    commits.open_for(1);
    gate.open_for(1);
    for read in reads {
        assert_eq!(read.await.unwrap(), Ok(15));
    }
    assert!(change.await.unwrap().is_ok() && !later.is_finished());
}

#[tokio::test(start_paused = true)]
async fn read_is_retried_if_the_commit_fails() {
    let (cluster, alice, _) = start().await;
    alice.deposit(10).await.unwrap();
    for (is_applied, expected) in [(false, 10), (true, 15)] {
        let hold = if is_applied { Gate::after_commits } else { Gate::before_commits };
        let commits = hold(&cluster, Err(StorageError::Failed("injected".into())));
        let change = spawn(alice.deposit(5));
        commits.holds(1).await;
        let read = spawn(alice.balance());
        sleep(SECOND / 10).await;
        cluster.storage().heal();
        commits.open_for(1);
        failure(change.await.unwrap(), ErrorCode::Unknown);
        assert_eq!(read.await.unwrap(), Ok(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn read_does_not_see_the_state_of_a_deleting_change() {
    let (cluster, alice, _) = start().await;
    alice.change_everything(Ending::Succeed).await.unwrap();
    let commits = Gate::before_commits(&cluster, Ok(()));
    let deletion = spawn(alice.delete());
    commits.holds(1).await;
    let read = spawn(alice.balance());
    sleep(SECOND / 10).await;
    commits.open_for(1);
    assert_eq!((deletion.await.unwrap(), read.await.unwrap(), alice.log().await), (Ok(()), Ok(0), Ok(vec![])));
}

#[tokio::test(start_paused = true)]
async fn read_is_dropped_when_its_caller_has_gone() {
    let (mut cluster, _, gate) = start().await;
    for alice in local_and_remote(&mut cluster).await {
        // The read that it awaits is dropped with it.
        let read = spawn(alice.slow_balance_of("bob".into()).deadline(1_000 * SECOND));
        gate.holds(1).await;
        let begin = Instant::now();
        read.abort();
        gate.holds(0).await;
        // Each of the two reads notices it within 50 ms, and the test polls too.
        assert!(begin.elapsed() <= SECOND / 8);

        let late = alice.slow_balance().deadline(SECOND).await;
        assert_eq!(late, Err(CallError::Failed(RequestError::DeadlineExceeded { after: SECOND })));
        gate.holds(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reads_have_their_own_bound() {
    let (_cluster, alice, gate) = start_with(|kind| kind.mailbox(NonZeroUsize::new(3).unwrap())).await;
    alice.deposit(1).await.unwrap();
    for _ in 0..2 {
        let reads = spawn(join_all((0..3).map(|_| alice.slow_balance())));
        gate.holds(3).await;
        // No retry fits into this timeout. One that fell on the deadline would report that instead.
        assert_eq!(alice.balance().deadline(SECOND / 50).await, Err(CallError::Failed(RequestError::Overloaded)));
        assert_eq!(alice.deposit(0).await, Ok(1));
        gate.open_for(3);
        assert_eq!(reads.await.unwrap(), vec![Ok(1); 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_that_time_out_do_not_fill_the_pipeline() {
    let (cluster, alice, _) = start().await;
    alice.deposit(1).await.unwrap();
    let commits = Gate::before_commits(&cluster, Ok(()));
    let _change = spawn(alice.deposit(1));
    commits.holds(1).await;
    for _ in 0..=gristmill_core::transaction::MAX_TURNS / 1_000 {
        let reads = join_all((0..1_000).map(|_| alice.balance().deadline(SECOND / 100))).await;
        assert!(reads.iter().all(Result::is_err));
    }
    // A full pipeline would keep this change from running.
    let _later = spawn(alice.deposit(1));
    sleep(SECOND / 100).await;
    let read = spawn(alice.balance());
    sleep(SECOND / 100).await;
    commits.open_for(2);
    assert_eq!(read.await.unwrap(), Ok(3));
}

#[tokio::test(start_paused = true)]
async fn panic_fails_only_its_read() {
    let (_cluster, alice, _) = start().await;
    alice.deposit(6).await.unwrap();
    alice.visit().await.unwrap();
    let [one, panicked, other] = join_all([2, 0, 3].map(|parts| alice.share(parts))).await.try_into().unwrap();
    failure(panicked, ErrorCode::Panicked);
    assert_eq!((one, other, alice.visits().await), (Ok(3), Ok(2), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn read_is_never_part_of_a_call_cycle() {
    let (_cluster, alice, gate) = start().await;
    gate.open_for(1);
    assert_eq!(alice.deposit_and_look().await, Ok(0), "it sees the state before the change");
    assert_eq!(alice.balance_of("alice".into()).await, Ok(1));
    assert_eq!(alice.read_and_deposit().await, Ok((1, 2)));
}

#[tokio::test(start_paused = true)]
async fn draining_grain_answers_reads_while_a_change_runs() {
    let (_cluster, alice, gate) = start().await;
    let change = spawn(alice.deposit_and_look());
    gate.holds(1).await;
    alice.as_ref().deactivate().await.unwrap();
    assert_eq!(alice.balance().await, Ok(0));
    gate.open_for(1);
    assert_eq!((change.await.unwrap(), alice.balance().await), (Ok(0), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn running_read_continues_on_the_next_member() {
    let gate = Gate::new();
    let mut cluster = TestCluster::builder().members(3).kind(Kind::with::<Account>(gate.clone())).start().await;
    for member in [1, 2] {
        let grain = account(&cluster, &cluster.owned_by(member, "account").next().unwrap().identity);
        let cents = grain.deposit(5).await;
        let read = spawn(grain.slow_balance());
        gate.holds(1).await;
        if member == 1 {
            cluster.shutdown(member).await.unwrap()
        } else {
            cluster.crash(member).await
        }
        cluster.eventually("the member is gone", TestCluster::all_agree).await;
        sleep(SECOND).await;
        // The first attempt was dropped.
        gate.holds(1).await;
        gate.open_for(1);
        assert_eq!(read.await.unwrap().ok(), Some(cents.unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn member_without_its_lease_begins_no_read() {
    let gate = Gate::new();
    let builder = crate::builder().members(2).configure(gristmill::ClusterConfigBuilder::witness);
    let cluster = builder.kind(Kind::with::<Account>(gate.clone())).start().await;
    cluster.settled().await;
    let name = cluster.owned_by(1, "account").next().unwrap().identity;
    let there = AccountClient::new(cluster.member(1).context(), name);
    assert_eq!((there.deposit(5).await, there.balance().await), (Ok(5), Ok(5)));
    // While the database is down, a member that misses a peer pauses, but is not evicted.
    cluster.storage().before(async |_| Err(StorageError::Unavailable("injected".into())));
    cluster.stall(0);
    sleep(5 * SECOND).await;
    gate.open_for(1);
    let reads = [there.balance(), there.slow_balance()].map(|read| spawn(read.deadline(60 * SECOND)));
    sleep(SECOND).await;
    assert!(reads.iter().all(|read| !read.is_finished()));
    cluster.heal();
    for read in reads {
        assert_eq!(read.await.unwrap(), Ok(5));
    }
}

#[tokio::test(start_paused = true)]
async fn reads_keep_a_grain_from_becoming_idle() {
    let (_cluster, alice, _) = start_with(|kind| kind.idle_after(20 * SECOND)).await;
    alice.visit().await.unwrap();
    for _ in 0..12 {
        sleep(5 * SECOND).await;
        assert_eq!(alice.visits().await, Ok(1));
    }
    sleep(45 * SECOND).await;
    assert_eq!(alice.visits().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn read_reports_why_the_activation_has_failed() {
    let (cluster, alice, _) = start().await;
    cluster.storage().before(async |operation| match operation {
        StorageOperation::Load(grain) if grain.identity == "alice" => Err(StorageError::Invalid("injected".into())),
        _ => Ok(()),
    });
    for result in [alice.balance().await, alice.slow_balance().await] {
        let Err(CallError::Failed(RequestError::NotDelivered { reason: Undelivered::Unresolved(why), attempts: 1 })) =
            result
        else {
            panic!("{result:?}")
        };
        assert!(why.to_string().contains("injected"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn moving_grain_answers_the_reads_of_known_callers() {
    let gate = Gate::new();
    let mut cluster = TestCluster::builder().kind(Kind::with::<Account>(gate.clone())).start().await;
    let accounts: Vec<_> = (0..16).map(|name| account(&cluster, &name.to_string())).collect();
    let _changes = spawn(join_all(accounts.iter().map(|it| it.slow_deposit(1).deadline(100 * SECOND))));
    gate.holds(16).await;
    cluster.add_member().await;
    sleep(SECOND / 2).await;
    let reads = join_all(accounts.iter().map(|it| it.balance().deadline(SECOND))).await;
    assert_eq!(reads, vec![Ok(0); 16]);
}

#[tokio::test(start_paused = true)]
async fn read_passes_changes_that_overload_the_mailbox() {
    let (_cluster, alice, gate) = start_with(|kind| kind.mailbox(NonZeroUsize::MIN)).await;
    let _change = spawn(alice.slow_deposit(5).deadline(100 * SECOND));
    gate.holds(1).await;
    let _others = [spawn(alice.deposit(1)), spawn(alice.deposit(1))];
    let _one_way = spawn(alice.deposit(1).one_way());
    sleep(SECOND / 10).await;
    assert_eq!(alice.balance().deadline(SECOND).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn many_running_reads_survive_a_deactivation() {
    let (_cluster, alice, gate) = start().await;
    let reads = spawn(join_all((0..900).map(|_| alice.slow_balance())));
    gate.holds(900).await;
    alice.as_ref().deactivate().await.unwrap();
    sleep(SECOND).await;
    gate.open_for(900);
    assert_eq!(reads.await.unwrap().into_iter().find(Result::is_err), None);
}

#[tokio::test(start_paused = true)]
async fn read_is_retried_if_reading_its_rows_fails() {
    let (cluster, alice, _) = start().await;
    alice.deposit(1).await.unwrap();
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    cluster.storage().before(move |operation| {
        let is_log = matches!(operation, StorageOperation::Scan { limit: 100, .. });
        let fails = is_log && !HAS_FAILED.swap(true, SeqCst);
        async move { if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) } }
    });
    assert_eq!((alice.log().await, HAS_FAILED.load(SeqCst)), (Ok(vec![]), true));
}

#[tokio::test(start_paused = true)]
async fn read_reports_an_activation_that_has_timed_out() {
    let (cluster, alice, _) = start_with(|kind| kind.activation_timeout(SECOND)).await;
    cluster.storage().before(async |operation| match operation {
        StorageOperation::Load(grain) if grain.identity == "alice" => std::future::pending().await,
        _ => Ok(()),
    });
    let change = alice.deposit(1).await.unwrap_err().to_string();
    assert!(change.contains("took longer"), "{change}");
    sleep(60 * SECOND).await;
    assert_eq!(alice.balance().await.unwrap_err().to_string(), change);
}

/// The client of a trait grain can send one while that grain is being migrated.
#[tokio::test(start_paused = true)]
async fn read_with_an_idempotency_key_waits_in_the_mailbox() {
    let (_cluster, alice, gate) = start().await;
    let _change = spawn(alice.slow_deposit(5));
    gate.holds(1).await;
    let keyed = alice.as_ref().clone().once("key");
    let mut read = std::pin::pin!(keyed.request_encoded("balance", "{}".into()));
    assert!(futures_util::FutureExt::now_or_never(&mut read).is_none());
    assert_eq!(alice.balance().await, Ok(0));
    gate.open_for(1);
    assert_eq!(read.await.unwrap().data(), "5");
    alice.deposit(1).await.unwrap();
    assert_eq!(keyed.request_encoded("balance", "{}".into()).await.unwrap().data(), "5");
}
