//! Timers and reminders.

use std::time::Duration;

use gristmill::{GrainContext, GrainError, Reminder, StorageError, Timing};
use gristmill_testkit::TestCluster;
use tokio::task::AbortHandle;
use tokio::time::sleep;

#[gristmill::grain]
trait Clock {
    async fn start(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    async fn tick(&mut self) -> Result<(), GrainError>;
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    async fn again(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    /// How often the three were called.
    async fn calls(&mut self) -> Result<String, GrainError>;
}

#[derive(Default)]
struct Alarm {
    ticks: u32,
    rings: u32,
    repetitions: u32,
}

impl Clock for Alarm {
    async fn start(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let timer: AbortHandle = context.timer(Self::TICK, Duration::from_secs(1));
        timer.abort();
        context.timer(Self::TICK, Duration::from_secs(10));
        let reminder: Result<Reminder, StorageError> = context.remind(Self::RING, Duration::from_secs(10)).await;
        let every: Result<(), StorageError> = context.remind_every(Self::AGAIN, Duration::from_secs(10)).await;
        every?;
        context.remind("removed", Duration::from_secs(10)).await?;
        let cancelled: Result<(), StorageError> = context.cancel_reminder("removed").await;
        cancelled?;
        let all: Result<Vec<Reminder>, StorageError> = context.reminders().await;
        let all = all?;
        assert!(all.len() == 2 && all.contains(&reminder?));
        Ok(())
    }

    async fn tick(&mut self) -> Result<(), GrainError> {
        self.ticks += 1;
        Ok(())
    }

    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        assert_eq!((&*reminder.method, reminder.period), ("ring", 0));
        self.rings += 1;
        Ok(())
    }

    async fn again(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        assert_eq!((&*reminder.method, reminder.period), ("again", 10_000));
        self.repetitions += 1;
        Ok(())
    }

    async fn calls(&mut self) -> Result<String, GrainError> {
        Ok(format!("{} {} {}", self.ticks, self.rings, self.repetitions))
    }
}

#[tokio::test(start_paused = true)]
async fn timers_and_reminders_call_their_methods() {
    let cluster = TestCluster::builder().timing(Timing::lan()).kind(Alarm::kind(Alarm::default)).start().await;
    let clock = ClockClient::new(cluster.member(0).context(), "a");
    clock.start().await.unwrap();
    sleep(Duration::from_secs(35)).await;
    assert_eq!(clock.calls().await, Ok("3 1 3".into()));
}
