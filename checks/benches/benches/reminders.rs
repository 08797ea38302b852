//! `REMINDERS` (100000) reminders that are due in the same minute, stored in a local SQLite file.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use gristmill::{
    ClusterActor, ClusterConfig, ClusterIdentity, GrainContext, GrainError, GrainStorage, Reminder, Shutdown,
    SqliteStorage,
};
use gristmill_benches::{report, resident, run, setting};
use gristmill_support::folder::Folder;

/// The delay of each call after its due time, in milliseconds.
static LATE: Mutex<Vec<u64>> = Mutex::new(Vec::new());

#[gristmill::grain]
trait Alarm {
    async fn set(&mut self, milliseconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
}

struct Clock;

impl Alarm for Clock {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn set(&mut self, milliseconds: u64, context: &GrainContext) -> Result<(), GrainError> {
        context.remind(Self::RING, Duration::from_millis(milliseconds)).await?;
        Ok(())
    }

    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        LATE.lock().unwrap().push(reminder.late().as_millis() as u64);
        Ok(())
    }
}

/// Stores a million reminders that are not due, and reports their memory use.
async fn wait_for_next_year(storage: &SqliteStorage) {
    const WAITING: u64 = 1_000_000;
    let before = resident();
    let due = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64 + 31_536_000_000;
    let callers: Vec<_> = (0..1_000)
        .map(|caller| {
            let storage = storage.clone();
            tokio::spawn(async move {
                for number in (caller..WAITING).step_by(1_000) {
                    let grain = ClusterIdentity::new("later", number.to_string());
                    let reminder = Reminder { method: "ring".into(), due, period: 0, version: 1 };
                    storage.replace_reminder(&grain, "ring", None, Some(reminder)).await.unwrap();
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    report("sqlite", "a reminder that is not due", "bytes", vec![(resident() - before) / WAITING as f64]);
}

fn main() {
    run(async {
        let folder = Folder::new("reminders");
        let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
        let reminders = setting("REMINDERS", 100_000);
        let config =
            ClusterConfig::builder("bench").storage(storage.clone()).kind(Clock::kind(|| Clock)).build().unwrap();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        wait_for_next_year(&storage).await;
        // Allow time to set all of them.
        let began = Instant::now();
        let first = Duration::from_secs(10 + reminders / 4_000);
        let callers: Vec<_> = (0..1_000)
            .map(|caller| {
                let context = context.clone();
                tokio::spawn(async move {
                    for number in (caller..reminders).step_by(1_000) {
                        let due = first + Duration::from_secs(60) * number as u32 / reminders as u32;
                        let after = due.saturating_sub(began.elapsed()).as_millis() as u64;
                        AlarmClient::new(&context, number.to_string()).set(after).await.unwrap();
                    }
                })
            })
            .collect();
        for caller in callers {
            caller.await.unwrap();
        }
        let asked = began.elapsed();
        assert!(asked < first, "{asked:?} to set them");
        report("sqlite", "set a reminder", "reminders/s", vec![reminders as f64 / asked.as_secs_f64()]);
        while LATE.lock().unwrap().len() < reminders as usize {
            assert!(began.elapsed() < first + Duration::from_secs(120), "only {} fired", LATE.lock().unwrap().len());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
        let mut late = std::mem::take(&mut *LATE.lock().unwrap());
        late.sort_unstable();
        for (name, share) in [("delay p50", 0.5), ("delay p99", 0.99), ("delay max", 1.0)] {
            let at = ((late.len() - 1) as f64 * share) as usize;
            report("sqlite", name, "ms", vec![late[at] as f64]);
        }
        println!("{} calls for {reminders} reminders", late.len());
    });
}
