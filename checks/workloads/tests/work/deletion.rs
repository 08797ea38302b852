//! Deletion is complete, and lasts: nothing that the grain began creates it again, and no row has its name.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::{CallError, ClusterContext, Kind, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{DAY, MINUTE, SECOND, Service, Work, WorkerClient, eventually, matrix};

const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// What keeps calling its own grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Reporter {
    StepOneWay,
    StepByName,
    StepWithKey,
    TaskOfStep,
    JobCall,
    Timer,
    Reminder,
    TaskOneWay,
    TaskAwaiting,
    Change,
    Read,
}

const JOBS: [Reporter; 5] =
    [Reporter::StepOneWay, Reporter::StepByName, Reporter::StepWithKey, Reporter::TaskOfStep, Reporter::JobCall];

#[derive(Default, Clone, Serialize, Deserialize)]
struct Export {
    reports: u32,
}

#[gristmill::grain]
impl Export {
    #[allow(deprecated)] // reminders
    pub(crate) async fn begin(&mut self, turn: &Turn<Self>, reporter: Reporter) {
        let by_name = ExportClient::new(turn, turn.name());
        match reporter {
            Reporter::Timer => drop(turn.timer("report", REPORT_INTERVAL)),
            Reporter::Reminder => turn.remind_every("report", SECOND).await.unwrap(),
            Reporter::TaskOneWay | Reporter::TaskAwaiting => drop(turn.spawn(keep_reporting(by_name, reporter))),
            Reporter::Change => by_name.repeat().one_way().await.unwrap(),
            Reporter::Read => drop(turn.spawn(async move { drop(by_name.watch().deadline(MINUTE).await) })),
            _ => drop(turn.send(turn.me().run(reporter))),
        }
    }

    pub(crate) fn report(&mut self) {
        self.reports += 1;
    }

    pub(crate) fn reports(&self) -> u32 {
        self.reports
    }

    /// It is slow, so that messages wait behind it.
    pub(crate) async fn erase(&mut self, turn: &Turn<Self>) {
        sleep(2 * SECOND).await;
        turn.delete_grain();
    }

    async fn repeat(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        self.report();
        // The message has to wait for the previous turn's commit.
        ExportClient::new(turn, turn.name()).repeat().one_way().await?;
        sleep(REPORT_INTERVAL).await;
        Ok(())
    }

    async fn watch(&self, view: &View<Self>) {
        keep_reporting(view.me(), Reporter::Read).await;
    }

    async fn run(job: &Job<Self>, reporter: Reporter) {
        if reporter == Reporter::JobCall {
            loop {
                let Ok(()) = job.call("report", job.me().report()).await;
            }
        }
        let work = async |_| {
            match reporter {
                Reporter::StepByName => keep_reporting(ExportClient::new(job, job.name()), reporter).await,
                Reporter::TaskOfStep => tokio::spawn(keep_reporting(job.me(), reporter)).await?,
                _ => keep_reporting(job.me(), reporter).await,
            }
            Ok(())
        };
        job.step("export", work).await;
    }
}

async fn keep_reporting(export: ExportClient, reporter: Reporter) {
    for number in 0..200 {
        let sent = match reporter {
            Reporter::StepWithKey => export.report().once(number.to_string()).await,
            Reporter::TaskAwaiting | Reporter::Read => export.report().await,
            _ => export.report().one_way().await,
        };
        drop(sent);
        sleep(REPORT_INTERVAL).await;
    }
}

/// The records, rows and reminders in whose key or value this text occurs.
pub(crate) fn traces_of(world: &World, name: &str) -> Vec<String> {
    let data = world.backup();
    let records = data.records.iter().map(|(grain, record)| format!("{grain}: {}", record.data.escape_ascii()));
    let rows = data.rows.iter().map(|(key, value)| format!("{}: {}", key.escape_ascii(), value.escape_ascii()));
    let reminders = data.reminders.iter().map(|(grain, reminder)| format!("{grain}: {reminder:?}"));
    records.chain(rows).chain(reminders).filter(|text| text.contains(name)).collect()
}

async fn begin(world: &World, context: &ClusterContext, reporter: Reporter) -> ExportClient {
    let export = ExportClient::new(context, format!("alice-{reporter:?}"));
    export.begin(reporter).await.unwrap();
    eventually(world, MINUTE, "it reports", async || export.reports().await.unwrap() > 0).await;
    export
}

/// Runs a case for each reporter, and checks that no grain exists once their steps would have been aborted.
fn assert_deleted(reporters: &[Reporter], delete: impl AsyncFn(&World, &ExportClient) + Sync) {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::of::<Export>()]).await;
        join_all(reporters.iter().map(async |it| delete(world, &begin(world, &context, *it).await).await)).await;
        sleep(3 * SECOND).await;
        assert_eq!(traces_of(world, "alice"), [""; 0]);
    });
}

/// Leaves the running step to the previous activation, whose calls the next one must still accept.
async fn reactivate(world: &World, export: &ExportClient) {
    export.as_ref().deactivate().await.unwrap();
    let before = export.reports().await.unwrap();
    eventually(world, MINUTE, "it still reports", async || export.reports().await.unwrap() > before + 3).await;
}

#[test]
fn job_does_not_recreate_its_grain() {
    assert_deleted(&JOBS, async |_, export| export.erase().await.unwrap());
}

#[test]
fn step_of_a_previous_activation_does_not_recreate_it() {
    assert_deleted(&JOBS, async |world, export| {
        reactivate(world, export).await;
        export.as_ref().delete().await.unwrap();
    });
}

#[test]
fn step_does_not_change_a_new_grain_with_the_same_name() {
    assert_deleted(&[Reporter::StepOneWay, Reporter::StepByName, Reporter::StepWithKey], async |world, export| {
        reactivate(world, export).await;
        export.as_ref().delete().await.unwrap();
        export.report().await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(export.reports().await.unwrap(), 1);
        export.as_ref().delete().await.unwrap();
    });
}

#[test]
fn messages_to_itself_do_not_recreate_a_grain() {
    use Reporter::{Change, Read, Reminder, TaskAwaiting, TaskOneWay, Timer};
    let reporters = [Timer, Reminder, TaskOneWay, TaskAwaiting, Change, Read];
    assert_deleted(&reporters, async |_, export| export.erase().await.unwrap());
}

#[test]
fn message_of_another_sender_creates_a_new_grain() {
    assert_deleted(&[Reporter::TaskOneWay], async |world, export| {
        let report = async {
            sleep(SECOND).await;
            export.report().one_way().await
        };
        tokio::try_join!(export.erase(), report).unwrap();
        eventually(world, MINUTE, "it arrives", async || export.reports().await.unwrap() == 1).await;
        export.as_ref().delete().await.unwrap();
    });
}

matrix!(running_step_ends_with_the_deletion: job);
async fn running_step_ends_with_the_deletion(world: &World, work: Work) {
    let service = Service::new(world, async |world: World, _| {
        sleep(SECOND * 3 / 4).await;
        world.violate("the step is aborted", "it has its effect after the fallback was sent");
        Ok(())
    });
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "alice");
    worker.submit_with_fallback(work, 1).await.unwrap();
    eventually(world, MINUTE, "the step runs", async || !service.attempts().is_empty()).await;

    worker.as_ref().delete().await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(traces_of(world, "alice"), [""; 0]);
}

matrix!(no_row_has_the_name_of_a_deleted_grain);
async fn no_row_has_the_name_of_a_deleted_grain(world: &World, work: Work) {
    let service = Service::new(world, async |_, attempt| if attempt.task == 1 { Ok(()) } else { Err("down".into()) });
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "alice");
    worker.submit(work, vec![1, 2, 3]).once("key").await.unwrap();
    eventually(world, MINUTE, "a task is retried", async || service.attempts_of(2).len() > 1).await;

    worker.as_ref().delete().await.unwrap();
    let attempts = service.attempts().len();
    world.jump(DAY);
    world.settle().await;

    // The topic is another grain, whose own name contains that of the worker. `remainder` waits for its removal.
    let is_topic = |trace: &String| trace.starts_with("gristmill/topic") && trace.matches("alice").count() == 1;
    let is_erased = async || traces_of(world, "alice").iter().all(is_topic);
    eventually(world, MINUTE, "the name is erased", is_erased).await;
    assert_eq!(service.attempts().len(), attempts);
}
