//! Reminders. A client makes a file for each that it asks for, and the grain removes the file when it is reminded.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::{Call, ClusterContext, Grain, GrainContext, GrainError, Kind, Reply};

use crate::client::Report;
use crate::{PATIENCE, now};

pub(crate) const FOLDER: &str = "reminders";

const ALARMS: u64 = 50;

/// Longer than the replacement of a member takes, so that many grains have moved by then.
const AFTER: Duration = Duration::from_secs(3);

pub(crate) fn kind(directory: &Path) -> Kind {
    let folder = directory.join(FOLDER);
    Kind::new("alarm", move || Alarm(folder.clone()))
}

/// Asks for reminders until it is stopped.
pub(crate) async fn set(context: ClusterContext, directory: PathBuf, client: u64, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    while !stopped.load(Ordering::Relaxed) {
        let (began, name) = (now(), format!("ring-{client}-{}", report.reminders));
        let file = directory.join(FOLDER).join(&name);
        std::fs::write(&file, "").unwrap();
        let alarm = context.grain(("alarm", (report.reminders % ALARMS).to_string()));
        if let Err(error) = alarm.request::<_, ()>(name.clone()).await {
            report.fail(name, began, &error);
            drop(std::fs::remove_file(file));
        }
        report.reminders += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    report
}

/// Waits for the last reminders, and counts those that never came. One that a member took at its end is 30 s late.
pub(crate) fn missed(directory: &Path) -> usize {
    let began = Instant::now();
    loop {
        let left = std::fs::read_dir(directory.join(FOLDER)).unwrap().count();
        if left == 0 || began.elapsed() > PATIENCE {
            return left;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

struct Alarm(PathBuf);

impl Grain for Alarm {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        if call.is::<String>() {
            context.remind(&call.decode::<String>()?, AFTER).await?;
        } else {
            // A reminder may come twice.
            drop(std::fs::remove_file(self.0.join(call.name())));
        }
        Reply::message(&())
    }
}
