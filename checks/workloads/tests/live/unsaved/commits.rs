//! The commits of one grain fail, hang or arrive late, while the rest of the database works.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::storage::{Commit, GrainStorage as _, MemoryStorage, Record, StorageError};
use gristmill::{GrainClient as _, Kind, OnPanic, ShutdownError, Timing};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::time::{Instant, sleep};

use super::truck::{LastTurn, Truck, TruckClient, identity, stored};
use crate::harness::{MINUTE, SECOND};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Refuse,
    TimeOut,
    /// The commit is sent after a minute, unless it is cancelled.
    Hang,
    Reject,
}

const FAULTS: [Fault; 3] = [Fault::Refuse, Fault::TimeOut, Fault::Hang];

/// Two members. Member 0 owns the truck, and member 1 calls it.
struct Depot {
    cluster: TestCluster,
    name: String,
    truck: TruckClient,
    /// The backend without faults.
    database: FaultyStorage,
    connection: FaultyStorage,
    /// The commits that a fault has hit.
    attempts: Arc<Mutex<Vec<Commit>>>,
}

impl Depot {
    async fn start() -> Self {
        Self::with(Kind::of::<Truck>()).await
    }

    async fn with(kind: Kind) -> Self {
        let database = FaultyStorage::new(MemoryStorage::new());
        let connection = FaultyStorage::new(database.clone());
        let shared = connection.clone();
        let builder = TestCluster::builder().members(2).timing(Timing::lan()).kind(kind.write_behind_delay(SECOND));
        let cluster = builder.configure(move |config| config.storage(shared.clone())).start().await;
        let name = cluster.owned_by(0, TruckClient::KIND).next().unwrap().identity;
        let truck = TruckClient::new(cluster.member(1).context(), &*name);
        Self { cluster, name, truck, database, connection, attempts: Arc::default() }
    }

    fn inject(&self, fault: Fault) {
        let attempts = Arc::clone(&self.attempts);
        self.connection.before(move |operation| {
            let commit = commit_of_truck(operation);
            let fault = commit.is_some().then_some(fault);
            attempts.lock().unwrap().extend(commit);
            async move {
                match fault {
                    None => {}
                    Some(Fault::Hang) => sleep(MINUTE).await,
                    Some(Fault::Refuse) => return Err(StorageError::Unavailable("refused".into())),
                    Some(Fault::TimeOut) => return Err(StorageError::Failed("no response".into())),
                    Some(Fault::Reject) => return Err(StorageError::Invalid("rejected".into())),
                }
                Ok(())
            }
        });
    }

    /// Leaves one report in a flush that has met the fault, and another behind it.
    async fn report_twice(&self, fault: Fault) {
        self.inject(fault);
        self.truck.report().await.unwrap();
        sleep(SECOND).await;
        self.truck.report().await.unwrap();
    }

    /// Other writes of member 0 succeed, so it sees no outage.
    fn keep_writing(&self) {
        let other = self.cluster.member(0).context().grain(("unhosted", "a"));
        tokio::spawn(async move {
            while other.delete().await.is_ok() {
                sleep(SECOND).await;
            }
        });
    }

    async fn apply_first_attempt(&self) -> Result<(), StorageError> {
        let commit = self.attempts.lock().unwrap()[0].clone();
        self.database.commit(&commit).await
    }

    async fn apply_attempt_of_successor(&self) {
        sleep(SECOND).await;
        let commit = self.attempts.lock().unwrap().pop().unwrap();
        self.database.commit(&commit).await.unwrap();
    }

    /// Ends the fault, and checks the state, its index entry and that no loss is counted.
    async fn assert_recovers(&self, reports: u64) {
        self.connection.heal();
        assert_eq!(self.truck.reports().deadline(2 * MINUTE).await, Ok(reports));
        sleep(3 * SECOND).await;
        assert_eq!(self.stored().await, Some(reports));
        let entries = || self.cluster.member(1).context().find(Truck::REPORTS);
        assert_eq!(entries().count().await.unwrap(), 1);
        assert_eq!(entries().equal(reports).count().await.unwrap(), 1);
        assert_eq!(self.losses(), 0);
    }

    async fn stored(&self) -> Option<u64> {
        stored(&self.database, &self.name).await.map(|truck| truck.reports)
    }

    fn losses(&self) -> u64 {
        (0..2).map(|member| self.cluster.member(member).context().metrics().unwrap().lost_unsaved_states).sum()
    }

    fn failed_hooks(&self) -> u64 {
        self.cluster.member(0).context().metrics().unwrap().failed_deactivations
    }

    /// Ends the fault within the grace period, which is 10 s.
    async fn shut_down_and_heal(&mut self, member: usize, after: Duration) -> Result<(), ShutdownError> {
        let heal = async {
            sleep(after).await;
            self.connection.heal();
        };
        tokio::join!(self.cluster.shutdown(member), heal).0
    }
}

fn commit_of_truck(operation: StorageOperation) -> Option<Commit> {
    let StorageOperation::Commit(commit) = operation else { return None };
    (commit.state.as_ref()?.grain.kind == TruckClient::KIND).then_some(commit)
}

#[tokio::test(start_paused = true)]
async fn successor_retries_until_the_state_is_stored() {
    for fault in FAULTS {
        let mut depot = Depot::start().await;
        depot.report_twice(fault).await;
        assert_eq!(depot.cluster.shutdown(0).await, Ok(()), "{fault:?}");
        depot.truck.reports().deadline(5 * SECOND).await.unwrap_err();
        assert!(depot.cluster.member(1).context().metrics().unwrap().unsaved_state_age >= 5 * SECOND);
        depot.assert_recovers(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failing_flush_does_not_delay_a_shutdown() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    let begun = Instant::now();
    depot.cluster.shutdown(0).await.unwrap();
    assert!(begun.elapsed() < 5 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn hung_flush_moves_although_other_writes_succeed() {
    let mut depot = Depot::start().await;
    depot.keep_writing();
    depot.report_twice(Fault::Hang).await;
    depot.connection.heal();
    depot.cluster.shutdown(0).await.unwrap();
    depot.assert_recovers(2).await;
}

#[tokio::test(start_paused = true)]
async fn successor_that_leaves_passes_the_state_on() {
    for fault in FAULTS {
        let mut depot = Depot::start().await;
        depot.report_twice(fault).await;
        depot.cluster.shutdown(0).await.unwrap();
        let database = depot.database.clone();
        depot.cluster.add_member_with(|config| config.storage(database)).await;
        assert_eq!(depot.cluster.shutdown(1).await, Ok(()));
        sleep(3 * SECOND).await;
        assert_eq!(depot.stored().await, Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn flush_in_doubt_may_be_applied_after_the_move() {
    let mut depot = Depot::start().await;
    depot.truck.set(10).await.unwrap();
    depot.report_twice(Fault::TimeOut).await;
    depot.cluster.shutdown(0).await.unwrap();
    depot.apply_first_attempt().await.unwrap();
    depot.assert_recovers(12).await;
}

#[tokio::test(start_paused = true)]
async fn successor_recognizes_its_own_commit() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::TimeOut).await;
    depot.cluster.shutdown(0).await.unwrap();
    depot.apply_attempt_of_successor().await;
    depot.assert_recovers(2).await;
}

#[tokio::test(start_paused = true)]
async fn newer_state_is_kept_and_the_loss_is_counted() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    depot.cluster.shutdown(0).await.unwrap();
    let data = r#"{"reports":50}"#.into();
    depot.database.replace(&identity(&depot.name), None, Some(Record { version: 7, schema: 1, data })).await.unwrap();
    depot.connection.heal();
    assert_eq!(depot.truck.reports().await, Ok(50));
    assert_eq!(depot.losses(), 1);
}

#[tokio::test(start_paused = true)]
async fn rejected_state_does_not_block_its_grain() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Reject).await;
    depot.cluster.shutdown(0).await.unwrap();
    assert_eq!(depot.truck.reports().await, Ok(0));
    assert_eq!(depot.losses(), 1);
}

#[tokio::test(start_paused = true)]
async fn deleted_grain_does_not_return() {
    for fault in FAULTS {
        let mut depot = Depot::start().await;
        depot.report_twice(fault).await;
        depot.inject(Fault::Refuse);
        depot.cluster.shutdown(0).await.unwrap();
        depot.connection.heal();
        depot.truck.as_ref().delete().await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(depot.stored().await, None, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moved_state_runs_no_hook() {
    let mut depot = Depot::start().await;
    depot.truck.report_each_start().await.unwrap();
    depot.report_twice(Fault::Refuse).await;
    depot.truck.retire().await.unwrap();
    depot.cluster.shutdown(0).await.unwrap();
    depot.connection.heal();
    sleep(5 * SECOND).await;
    assert_eq!(depot.stored().await, Some(2));
    assert_eq!(depot.truck.reports().await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn turn_behind_the_flush_does_not_move() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Hang).await;
    depot.truck.set(50).deadline(SECOND).await.unwrap_err();
    depot.connection.heal();
    assert_eq!(depot.cluster.shutdown(0).await, Err(ShutdownError::CutOff { grains: 1 }));
    depot.assert_recovers(2).await;
}

#[tokio::test(start_paused = true)]
async fn turn_in_doubt_costs_the_successor_nothing() {
    for fault in [Fault::TimeOut, Fault::Hang] {
        let mut depot = Depot::start().await;
        depot.truck.set(10).await.unwrap();
        depot.inject(fault);
        assert!(depot.truck.set(50).await.unwrap_err().may_have_committed());
        depot.inject(Fault::Refuse);
        assert_eq!(depot.cluster.shutdown(0).await, Err(ShutdownError::CutOff { grains: 1 }));
        depot.connection.heal();
        assert_eq!(depot.truck.report().await, Ok(11));
        assert_eq!(depot.apply_first_attempt().await, Err(StorageError::StaleWriter));
        depot.assert_recovers(11).await;
    }
}

#[tokio::test(start_paused = true)]
async fn grain_that_has_ended_its_turns_moves_its_state() {
    for end in ["deactivate", "stop", "panic", "turn_timeout"] {
        let mut depot = Depot::with(Kind::of::<Truck>().on_panic(OnPanic::Deactivate).turn_timeout(SECOND)).await;
        depot.report_twice(Fault::Refuse).await;
        match end {
            "deactivate" => depot.truck.as_ref().deactivate().await.unwrap(),
            "stop" => depot.truck.retire().await.unwrap(),
            "panic" => drop(depot.truck.crash().await.unwrap_err()),
            _ => drop(depot.truck.hang().await.unwrap_err()),
        }
        assert_eq!(depot.cluster.shutdown(0).await, Ok(()), "{end}");
        depot.assert_recovers(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn state_outlasts_a_deactivation_timeout_on_its_member() {
    for fault in FAULTS {
        let depot = Depot::start().await;
        depot.report_twice(fault).await;
        depot.keep_writing();
        depot.truck.as_ref().deactivate().await.unwrap();
        sleep(20 * SECOND).await;
        depot.assert_recovers(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn state_moves_to_a_member_that_joins() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    let database = depot.database.clone();
    let weight = 1_000.try_into().unwrap();
    let joined = depot.cluster.add_member_with(|config| config.storage(database).weight(weight)).await;
    let owns = |cluster: &TestCluster| {
        cluster.member(1).context().owner(identity(&depot.name)).unwrap().id == cluster.member(joined).id()
    };
    depot.cluster.eventually("the new member owns the truck", owns).await;
    assert_eq!(depot.truck.reports().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn change_of_on_deactivate_moves_too() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    depot.truck.plan(LastTurn::Return).await.unwrap();
    depot.cluster.shutdown(0).await.unwrap();
    depot.assert_recovers(3).await;
    assert_eq!(depot.failed_hooks(), 0);
}

#[tokio::test(start_paused = true)]
async fn hook_that_cannot_commit_costs_no_earlier_change() {
    for last_turn in [LastTurn::Send, LastTurn::Invalidate] {
        let mut depot = Depot::start().await;
        depot.report_twice(Fault::Refuse).await;
        depot.truck.plan(last_turn).await.unwrap();
        assert_eq!(depot.cluster.shutdown(0).await, Err(ShutdownError::CutOff { grains: 1 }));
        depot.assert_recovers(2).await;
        assert_eq!(depot.failed_hooks(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_state_costs_no_earlier_flush() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    depot.truck.invalidate().await.unwrap();
    assert_eq!(depot.cluster.shutdown(0).await, Err(ShutdownError::UnsavedState { grains: 1 }));
    depot.connection.heal();
    assert_eq!(depot.truck.reports().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn state_that_is_too_large_waits_for_the_database() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    depot.truck.load(16 << 20).await.unwrap();
    assert_eq!(depot.shut_down_and_heal(0, 5 * SECOND).await, Ok(()));
    assert_eq!(depot.stored().await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn last_host_waits_for_the_database() {
    // A state that has moved is given up when the reserve begins.
    for (first, outage) in [(0, 6 * SECOND), (1, SECOND * 78 / 10)] {
        let mut depot = Depot::start().await;
        depot.report_twice(Fault::Refuse).await;
        depot.cluster.shutdown(first).await.unwrap();
        assert_eq!(depot.shut_down_and_heal(1 - first, outage).await, Ok(()));
        assert_eq!(depot.stored().await, Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn last_host_reports_a_moved_state_that_it_loses() {
    let mut depot = Depot::start().await;
    depot.report_twice(Fault::Refuse).await;
    depot.cluster.shutdown(0).await.unwrap();
    assert_eq!(depot.cluster.shutdown(1).await, Err(ShutdownError::UnsavedState { grains: 1 }));
}

#[tokio::test(start_paused = true)]
async fn waiting_job_sees_a_moved_state_after_a_crash() {
    let mut depot = Depot::start().await;
    depot.truck.service_at(2).await.unwrap();
    // After its first wake-up, a job that only waits has no other before its deadline.
    sleep(15 * SECOND).await;
    depot.report_twice(Fault::Refuse).await;
    depot.cluster.shutdown(0).await.unwrap();
    depot.apply_attempt_of_successor().await;
    depot.cluster.restart(1).await;
    depot.connection.heal();
    sleep(MINUTE).await;
    assert!(stored(&depot.database, &depot.name).await.unwrap().is_serviced);
}
