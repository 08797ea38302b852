//! Scheduled calls, and the clocks that durable calls depend on.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use gristmill::{GrainError, Turn};
use gristmill_support::wait::poll;
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

use crate::journal::{Batch, Fixture, MINUTE, SECOND, becomes, time_of_day};
use crate::stored::Call;

#[tokio::test(start_paused = true)]
async fn call_rescheduled_after_cancellation_runs() {
    const GRAINS: u32 = 40;
    let fixture = Fixture::start().await;
    // Widens the gap between reading a schedule and cleaning it up.
    fixture.storage.delay_scans(|start| if start.starts_with(b"S") { SECOND / 4 } else { Duration::ZERO });
    let due = fixture.now() + 5 * SECOND;
    let counts = join_all((0..GRAINS).map(async |number| {
        let name = number.to_string();
        let journal = fixture.journal(&name);
        let batch = Batch::new(&name, 0..1).at(due);
        journal.post(batch.clone()).await.unwrap();
        journal.grain().deactivate().await.unwrap();
        journal.cancel(batch.clone()).await.unwrap();
        // Together the grains cover the two seconds after the due time.
        sleep(due.duration_since(fixture.now()).unwrap() + 2 * SECOND * number / GRAINS).await;
        journal.post(batch).await.unwrap();
        fixture.received(&name, 1).await.len()
    }));
    assert_eq!(counts.await, [1; GRAINS as usize]);
}

#[gristmill::grain]
trait Alarm {
    /// The time is in nanoseconds since 1970.
    async fn set(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn ring(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError>;
}

/// Records the time that was asked for, and `Turn::due`.
struct Bell(Arc<Mutex<Vec<(SystemTime, SystemTime)>>>);

impl Alarm for Bell {
    async fn set(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError> {
        let this = AlarmClient::new(turn.cluster(), turn.name());
        turn.at(SystemTime::UNIX_EPOCH + Duration::from_nanos(time)).send(this.ring(time));
        Ok(())
    }

    async fn ring(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError> {
        self.0.lock().unwrap().push((SystemTime::UNIX_EPOCH + Duration::from_nanos(time), turn.due()));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn due_is_never_before_the_given_time() {
    let rings = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&rings);
    let cluster = TestCluster::builder().kind(Bell::kind(move || Bell(Arc::clone(&shared)))).start().await;
    let second = time_of_day(&cluster).duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() + 5;
    for nanos in [0, 1, 499_999, 999_999] {
        AlarmClient::new(cluster.member(0).context(), "alarm").set(second * 1_000_000_000 + nanos).await.unwrap();
    }
    becomes("calls that came", 4, async || rings.lock().unwrap().len()).await;
    for (given, due) in rings.lock().unwrap().clone() {
        let late = due.duration_since(given);
        assert!(late.as_ref().is_ok_and(|late| *late < Duration::from_millis(1)), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn equal_times_keep_order_within_a_turn() {
    let fixture = Fixture::start().await;
    for target in ["alice", "bob"] {
        fixture.journal("alice").post(Batch::new(target, 0..20).at(fixture.now() + SECOND)).await.unwrap();
        assert_eq!(fixture.received(target, 20).await, Vec::from_iter(0..20), "to {target}");
    }
}

#[tokio::test(start_paused = true)]
async fn equal_times_keep_order_across_activations() {
    let fixture = Fixture::start().await;
    let alice = fixture.journal("alice");
    for target in ["alice", "bob"] {
        let due = fixture.now() + 10 * SECOND;
        for number in 0..20 {
            alice.post(Batch::new(target, number..number + 1).at(due)).await.unwrap();
            if number % 2 == 0 {
                alice.grain().deactivate().await.unwrap();
            }
        }
        assert_eq!(fixture.received(target, 20).await, Vec::from_iter(0..20), "to {target}");
    }
}

#[tokio::test(start_paused = true)]
async fn unscheduled_call_ignores_the_clock_of_its_sender() {
    let fixture = Fixture::start().await;
    fixture.storage.insert([Call::append("bob", 0, fixture.now() + 2 * MINUTE).queued()]).await;
    let attempts = poll(5 * SECOND, async || fixture.controls().attempts, |attempts| *attempts > 0).await;
    assert_eq!(attempts, 1);
}
