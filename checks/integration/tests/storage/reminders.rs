//! Timers, and reminders that outlive activations, members and the whole cluster.
#![allow(deprecated, reason = "reminders are still supported")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{ErrorCode, GrainContext, GrainError, GrainStorage, MemoryStorage, Reminder, StorageError, Timing};
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::contract::StateOnly;

/// The time of each call to a grain, in seconds since the start, and its delay.
#[derive(Clone)]
struct CallLog(Arc<Mutex<Vec<(u64, u64)>>>, Instant);

impl CallLog {
    fn new() -> Self {
        Self(Arc::default(), Instant::now())
    }

    /// Returns the number of calls since the last [`take`](Self::take).
    fn write(&self, reminder: &Reminder) -> usize {
        let mut calls = self.0.lock().unwrap();
        calls.push((self.1.elapsed().as_secs(), reminder.late().as_secs()));
        calls.len()
    }

    fn take(&self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Sleeps until the end of this second since the start.
    async fn at(&self, seconds: u64) {
        tokio::time::sleep_until(self.1 + Duration::from_millis(1000 * seconds + 990)).await;
    }
}

#[gristmill::grain]
trait Clock {
    async fn once(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn tick_every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    /// Cancels all reminders, and returns how many there were.
    async fn cancel(&mut self, context: &GrainContext) -> Result<u32, GrainError>;
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    /// Fails twice, and then registers one more reminder.
    async fn fail(&mut self, reminder: Reminder, context: &GrainContext) -> Result<(), GrainError>;
    /// Takes three seconds.
    #[call(one_way)]
    async fn tick(&mut self);
}

struct Alarm(CallLog);

impl Clock for Alarm {
    async fn once(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError> {
        context.remind(Self::FAIL, Duration::MAX).await?;
        context.remind(Self::FAIL, Duration::from_secs(seconds)).await?;
        Ok(())
    }

    async fn every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError> {
        Ok(context.remind_every(Self::RING, Duration::from_secs(seconds)).await?)
    }

    async fn tick_every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError> {
        context.timer(Self::RING, Duration::from_secs(seconds)).abort();
        context.timer(Self::TICK, Duration::from_secs(seconds));
        Ok(())
    }

    async fn cancel(&mut self, context: &GrainContext) -> Result<u32, GrainError> {
        let reminders = context.reminders().await?;
        for reminder in &reminders {
            context.cancel_reminder(&reminder.method).await?;
        }
        context.cancel_reminder("unknown").await?;
        assert_eq!(context.reminders().await?, []);
        Ok(reminders.len() as u32)
    }

    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        self.0.write(&reminder);
        Ok(())
    }

    async fn fail(&mut self, reminder: Reminder, context: &GrainContext) -> Result<(), GrainError> {
        match self.0.write(&reminder) {
            1 => Err(GrainError::new(ErrorCode::Internal, "on purpose")),
            2 => panic!("on purpose"),
            3 => {
                let next = context.remind(Self::FAIL, Duration::ZERO).await?;
                assert_eq!(context.reminders().await?, [next]);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn tick(&mut self) {
        self.0.write(&Reminder { due: u64::MAX, ..Reminder::default() });
        sleep(Duration::from_secs(3)).await;
    }
}

async fn start(log: &CallLog, members: usize, storage: impl GrainStorage + Clone) -> TestCluster {
    let log = log.clone();
    let configure = move |builder: gristmill::ClusterConfigBuilder| builder.storage(storage.clone());
    let kind = Alarm::kind(move || Alarm(log.clone()));
    TestCluster::builder().members(members).timing(Timing::lan()).kind(kind).configure(configure).start().await
}

/// Compares the time and delay of each call, with a tolerance, because members poll once a second.
fn assert_calls(calls: &[(u64, u64)], expected: &[(u64, u64)]) {
    let soon =
        |(at, late): &(u64, u64), (due, least): &(u64, u64)| (0..4).contains(&(at - due)) && late.abs_diff(*least) < 4;
    let fits = calls.len() == expected.len() && calls.iter().zip(expected).all(|(call, expected)| soon(call, expected));
    assert!(fits, "{calls:?} instead of {expected:?}");
}

#[tokio::test(start_paused = true)]
async fn reminder_survives_a_restart_of_all_members() {
    let log = CallLog::new();
    let mut cluster = start(&log, 2, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.every(100).await.unwrap();
    log.at(50).await;
    // Registering the same period again keeps the schedule.
    clock.every(100).await.unwrap();
    for (until, calls) in [(60, &[(100, 0)][..]), (350, &[(350, 150), (400, 0), (500, 0)])] {
        cluster.crash(0).await;
        cluster.crash(1).await;
        log.at(until).await;
        cluster.restart(0).await;
        cluster.restart(1).await;
        log.at(calls[calls.len() - 1].0 + 50).await;
        assert_calls(&log.take(), calls);
    }
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    assert_eq!(clock.cancel().await, Ok(1));
    sleep(Duration::from_secs(200)).await;
    assert_eq!(log.take(), []);
}

#[tokio::test(start_paused = true)]
async fn reminder_is_retried_until_it_succeeds() {
    let log = CallLog::new();
    let cluster = start(&log, 2, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.once(10).await.unwrap();
    log.at(300).await;
    // The third call has registered the fourth.
    assert_calls(&log.take(), &[(10, 0), (40, 30), (70, 60), (71, 0)]);
    assert_eq!(clock.cancel().await, Ok(0));
}

/// Registers a `tick` reminder for each of 100 grains of member 1. They are spread over two seconds, so that each
/// member leases some.
async fn remind_100(cluster: &TestCluster) {
    for (number, grain) in (0..100).zip(cluster.owned_by(1, "clock")) {
        let context = cluster.member(0).grain_context(grain);
        context.remind(Alarm::TICK, Duration::from_millis(10_000 + 20 * number)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn reminder_of_an_unreachable_grain_fails_over() {
    let log = CallLog::new();
    let cluster = start(&log, 3, MemoryStorage::new()).await;
    remind_100(&cluster).await;
    cluster.partition([0], [1]);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(log.take().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_shutdown_repeats_no_reminder() {
    let log = CallLog::new();
    let mut cluster = start(&log, 3, MemoryStorage::new()).await;
    remind_100(&cluster).await;
    cluster.eventually("all are called", |_| log.0.lock().unwrap().len() == 100).await;
    // Member 0 hosts none of the grains, but has reminder calls in flight, which take three seconds.
    cluster.shutdown(0).await.unwrap();
    sleep(Duration::from_secs(100)).await;
    assert_eq!(log.take().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn timer_ticks_are_turns_and_stop_on_deactivation() {
    let log = CallLog::new();
    let cluster = start(&log, 1, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.tick_every(70).await.unwrap();
    let begun = log.1.elapsed().as_secs();
    log.at(begun + 71).await;
    assert_eq!(log.take().len(), 1);
    // This call waits for the turn of the tick.
    clock.cancel().await.unwrap();
    assert!(log.1.elapsed().as_secs() >= begun + 73);
    // Ticks keep the grain active, and each comes 70 s after the end of the previous one.
    log.at(begun + 300).await;
    assert_calls(&log.take(), &[143, 216, 289].map(|at| (begun + at, 0)));
    clock.grain().deactivate().await.unwrap();
    log.at(begun + 600).await;
    assert_eq!(log.take(), []);
}

#[tokio::test(start_paused = true)]
async fn reminders_need_backend_support() {
    let cluster = start(&CallLog::new(), 1, StateOnly::default()).await;
    let context = cluster.member(0).grain_context(("clock", "a"));
    assert_eq!(context.remind("ring", Duration::ZERO).await, Err(StorageError::NoReminders));
    let mut cluster = TestCluster::builder().start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).grain_context(("clock", "a"));
    assert_eq!(context.reminders().await, Err(StorageError::NoStorage));
}
