//! Reminder load. A client creates a file for each reminder that it sets, and the grain removes it when the reminder
//! fires.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::{Call, ClusterContext, Grain, GrainContext, GrainError, Kind, Reply};

use crate::node::{TIMEOUT, now};
use crate::report::Report;
use crate::version::PROTOCOL;

pub(crate) const FOLDER: &str = "reminders";

const ALARMS: u64 = 50;

/// Longer than it takes to replace a member, so that many grains have moved by then.
const DELAY: Duration = Duration::from_secs(3);

pub(crate) fn kind(directory: &Path) -> Kind {
    let folder = directory.join(FOLDER);
    Kind::new("alarm", move || Alarm(folder.clone()))
}

/// Sets reminders until it is stopped.
pub(crate) async fn set(context: ClusterContext, directory: PathBuf, client: u64, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    while !stopped.load(Ordering::Relaxed) {
        let began = now();
        let name = format!("ring-{client}-{}", report.reminders);
        let file = directory.join(FOLDER).join(&name);
        std::fs::write(&file, "").unwrap();
        let alarm = context.grain(("alarm", (report.reminders % ALARMS).to_string()));
        if let Err(error) = alarm.request::<_, ()>(name.clone()).await {
            report.fail(PROTOCOL, name, began, &error);
            drop(std::fs::remove_file(file));
        }
        report.reminders += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    report
}

/// Waits for the last reminders, and counts those that never fired. One that a stopping member had claimed is 30 s
/// late.
pub(crate) fn missed(directory: &Path) -> usize {
    let began = Instant::now();
    loop {
        let left = std::fs::read_dir(directory.join(FOLDER)).unwrap().count();
        if left == 0 || began.elapsed() > TIMEOUT {
            return left;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

struct Alarm(PathBuf);

impl Grain for Alarm {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        if call.is::<String>() {
            context.remind(&call.decode::<String>()?, DELAY).await?;
        } else {
            // A reminder may fire twice.
            drop(std::fs::remove_file(self.0.join(call.name())));
        }
        Reply::message(&())
    }
}
