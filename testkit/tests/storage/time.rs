//! Timers, and reminders that outlive activations, members and the whole cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{ErrorCode, GrainContext, GrainError, GrainStorage, MemoryStorage, Reminder, StorageError, Timing};
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::contract::StateOnly;

/// When a grain was called, in seconds since the start, and how late that was.
#[derive(Clone)]
struct Diary(Arc<Mutex<Vec<(u64, u64)>>>, Instant);

impl Diary {
    fn new() -> Self {
        Self(Arc::default(), Instant::now())
    }

    /// Returns how often this was called since the last [`take`](Self::take).
    fn write(&self, reminder: &Reminder) -> usize {
        let mut calls = self.0.lock().unwrap();
        calls.push((self.1.elapsed().as_secs(), reminder.late().as_secs()));
        calls.len()
    }

    fn take(&self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Waits until so many seconds since the start, and a moment.
    async fn at(&self, seconds: u64) {
        tokio::time::sleep_until(self.1 + Duration::from_millis(1000 * seconds + 990)).await;
    }
}

#[gristmill::grain]
trait Clock {
    async fn once(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn tick_every(&mut self, seconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    /// Ends all reminders, and returns how many there were.
    async fn cancel(&mut self, context: &GrainContext) -> Result<u32, GrainError>;
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    /// Fails twice, and then asks to be called once more.
    async fn fail(&mut self, reminder: Reminder, context: &GrainContext) -> Result<(), GrainError>;
    /// Takes three seconds.
    #[call(one_way)]
    async fn tick(&mut self);
}

struct Alarm(Diary);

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
            1 => Err(GrainError::new(ErrorCode::Internal, "told to")),
            2 => panic!("told to"),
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

async fn start(diary: &Diary, members: usize, storage: impl GrainStorage + Clone) -> TestCluster {
    let diary = diary.clone();
    let configure = move |builder: gristmill::ClusterConfigBuilder| builder.storage(storage.clone());
    let kind = Alarm::kind(move || Alarm(diary.clone()));
    TestCluster::builder().members(members).timing(Timing::lan()).kind(kind).configure(configure).start().await
}

/// Each call comes at this time, and says how late it is. Members look every second.
fn assert_calls(calls: &[(u64, u64)], expected: &[(u64, u64)]) {
    let soon =
        |(at, late): &(u64, u64), (due, least): &(u64, u64)| (0..4).contains(&(at - due)) && late.abs_diff(*least) < 4;
    let fits = calls.len() == expected.len() && calls.iter().zip(expected).all(|(call, expected)| soon(call, expected));
    assert!(fits, "{calls:?} instead of {expected:?}");
}

#[tokio::test(start_paused = true)]
async fn a_reminder_comes_after_a_restart_of_all_members() {
    let diary = Diary::new();
    let mut cluster = start(&diary, 2, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.every(100).await.unwrap();
    diary.at(50).await;
    // It goes on as it is.
    clock.every(100).await.unwrap();
    for (until, calls) in [(60, &[(100, 0)][..]), (350, &[(350, 150), (400, 0), (500, 0)])] {
        cluster.crash(0).await;
        cluster.crash(1).await;
        diary.at(until).await;
        cluster.restart(0).await;
        cluster.restart(1).await;
        diary.at(calls[calls.len() - 1].0 + 50).await;
        assert_calls(&diary.take(), calls);
    }
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    assert_eq!(clock.cancel().await, Ok(1));
    sleep(Duration::from_secs(200)).await;
    assert_eq!(diary.take(), []);
}

#[tokio::test(start_paused = true)]
async fn a_reminder_is_repeated_until_it_succeeds() {
    let diary = Diary::new();
    let cluster = start(&diary, 2, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.once(10).await.unwrap();
    diary.at(300).await;
    // The last call was asked for by the one before.
    assert_calls(&diary.take(), &[(10, 0), (40, 30), (70, 60), (71, 0)]);
    assert_eq!(clock.cancel().await, Ok(0));
}

/// Asks for one call of `tick` from each of 100 grains of member 1, over two seconds, so that each member takes some.
async fn remind_100(cluster: &TestCluster) {
    for (number, grain) in (0..100).zip(cluster.owned_by(1, "clock")) {
        let context = cluster.member(0).grain_context(grain);
        context.remind(Alarm::TICK, Duration::from_millis(10_000 + 20 * number)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn others_take_over_a_reminder_whose_grain_is_not_reached() {
    let diary = Diary::new();
    let cluster = start(&diary, 3, MemoryStorage::new()).await;
    remind_100(&cluster).await;
    cluster.partition([0], [1]);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(diary.take().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_shutdown_repeats_no_reminder() {
    let diary = Diary::new();
    let mut cluster = start(&diary, 3, MemoryStorage::new()).await;
    remind_100(&cluster).await;
    cluster.eventually("all are called", |_| diary.0.lock().unwrap().len() == 100).await;
    // It has no grain to wait for, but calls that take three seconds.
    cluster.shutdown(0).await.unwrap();
    sleep(Duration::from_secs(100)).await;
    assert_eq!(diary.take().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn ticks_are_turns_and_end_with_the_activation() {
    let diary = Diary::new();
    let cluster = start(&diary, 1, MemoryStorage::new()).await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.tick_every(70).await.unwrap();
    let begun = diary.1.elapsed().as_secs();
    diary.at(begun + 71).await;
    assert_eq!(diary.take().len(), 1);
    // Its turn comes after that of the tick.
    clock.cancel().await.unwrap();
    assert!(diary.1.elapsed().as_secs() >= begun + 73);
    // It is not idle, and a tick comes 70 s after the end of the one before.
    diary.at(begun + 300).await;
    assert_calls(&diary.take(), &[143, 216, 289].map(|at| (begun + at, 0)));
    clock.grain().deactivate().await.unwrap();
    diary.at(begun + 600).await;
    assert_eq!(diary.take(), []);
}

#[tokio::test(start_paused = true)]
async fn reminders_need_a_storage_that_keeps_them() {
    let cluster = start(&Diary::new(), 1, StateOnly::default()).await;
    let context = cluster.member(0).grain_context(("clock", "a"));
    assert_eq!(context.remind("ring", Duration::ZERO).await, Err(StorageError::NoReminders));
    let mut cluster = TestCluster::builder().start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).grain_context(("clock", "a"));
    assert_eq!(context.reminders().await, Err(StorageError::NoStorage));
}
