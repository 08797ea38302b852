//! Durable work that is due during a deploy begins on time, although no caller activates its grain.

use std::sync::Mutex;

use gristmill::durable::Job;
use gristmill::{CallError, Turn};
use serde::{Deserialize, Serialize};

use super::*;

/// The first is due when the deploy begins.
const ALARMS: u32 = 6;

/// The time between two alarms.
const SPACING: Duration = Duration::from_millis(500);

/// When each alarm has rung.
type Bell = Arc<Mutex<Vec<(u32, Instant)>>>;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Work {
    ScheduledJob,
    SleepingJob,
    /// A scheduled call, which sends a durable call to another grain.
    Calls,
    Reminder,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Alarm {}

#[gristmill::grain]
impl Alarm {
    async fn set(&mut self, turn: &Turn<Self>, work: Work, delay: Duration) -> Result<(), CallError> {
        match work {
            Work::ScheduledJob => _ = turn.after(delay).send(turn.me().ring_after(Duration::ZERO)),
            Work::SleepingJob => _ = turn.send(turn.me().ring_after(delay)),
            Work::Calls => _ = turn.after(delay).send(turn.me().pass_on()),
            #[expect(deprecated, reason = "reminders keep working")]
            Work::Reminder => _ = turn.remind("ring", delay).await?,
        }
        Ok(())
    }

    async fn start_slowly(&mut self, turn: &Turn<Self>) {
        sleep(SECOND).await;
        turn.send(turn.me().ring_after(Duration::ZERO));
    }

    fn pass_on(&mut self, turn: &Turn<Self>) {
        turn.send(AlarmClient::new(turn, format!("0{}", turn.name())).ring());
    }

    fn ring(&mut self, turn: &Turn<Self>, bell: &Bell) {
        bell.lock().unwrap().push((turn.name().parse().unwrap(), Instant::now()));
    }

    async fn ring_after(job: &Job<Self>, delay: Duration) {
        job.sleep("delay", delay).await;
        job.update("ring", |_, turn| _ = turn.send(turn.me().ring())).await;
    }
}

#[derive(Debug, Clone, Copy)]
enum Deploy {
    /// The next host starts first, twice in a row.
    Surge,
    RestartOfHost,
    /// The other member stops a second after the host, and starts a second before it.
    RestartOfAll,
}

/// The longest delay of an alarm, without the time for which its kind has had no host.
async fn worst_delay(work: Work, deploy: Deploy, deploy_after: Duration) -> Duration {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let bell = Bell::default();
    let start_host = async |name| start(site.without_kinds(name).kind(Kind::with::<Alarm>(Arc::clone(&bell)))).await.0;
    let (seed, context) = start(site.without_kinds("a")).await;
    let first = start_host("b").await;
    let began = Instant::now();
    for alarm in 0..ALARMS {
        AlarmClient::new(&context, alarm.to_string()).set(work, deploy_after + SPACING * alarm).await.unwrap();
    }

    sleep(deploy_after).await;
    let _members = match deploy {
        Deploy::Surge => {
            let second = start_host("c").await;
            shut_down(&first).await;
            let third = start_host("d").await;
            shut_down(&second).await;
            [seed, third]
        }
        Deploy::RestartOfHost => {
            shut_down(&first).await;
            sleep(SECOND).await;
            [seed, start_host("b").await]
        }
        Deploy::RestartOfAll => {
            shut_down(&first).await;
            sleep(SECOND).await;
            shut_down(&seed).await;
            let (seed, _) = start(site.without_kinds("a")).await;
            sleep(SECOND).await;
            [seed, start_host("b").await]
        }
    };
    // A surge always has a host.
    let deployed = if matches!(deploy, Deploy::Surge) { began } else { Instant::now() };
    sleep(SPACING * ALARMS + 2 * SECOND).await;

    let rung = bell.lock().unwrap();
    let delay = |alarm| {
        let due = deployed.max(began + deploy_after + SPACING * alarm);
        rung.iter().find(|(other, _)| *other == alarm).map_or(Duration::MAX, |(_, at)| *at - due)
    };
    (0..ALARMS).map(delay).max().unwrap()
}

async fn assert_on_time(work: Work, deploy_after: Duration) {
    let mut delays = Vec::new();
    for deploy in [Deploy::Surge, Deploy::RestartOfHost, Deploy::RestartOfAll] {
        delays.push((deploy, worst_delay(work, deploy, deploy_after).await));
    }
    println!("{work:?}: {delays:?}");
    assert!(delays.iter().all(|(_, delay)| *delay < 2 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn scheduled_job_begins_on_time() {
    assert_on_time(Work::ScheduledJob, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn sleeping_job_resumes_on_time() {
    assert_on_time(Work::SleepingJob, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_and_durable_calls_run_on_time() {
    assert_on_time(Work::Calls, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn reminder_fires_on_time() {
    assert_on_time(Work::Reminder, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn reminder_of_a_grain_deleted_without_a_host_never_fires() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let bell = Bell::default();
    let config = || site.without_kinds("b").kind(Kind::with::<Alarm>(Arc::clone(&bell)));
    let (_seed, context) = start(site.without_kinds("a")).await;
    let (first, _) = start(config()).await;
    AlarmClient::new(&context, "0").set(Work::Reminder, 2 * SECOND).await.unwrap();
    shut_down(&first).await;
    sleep(4 * SECOND).await;
    context.grain(("alarm", "0")).delete().await.unwrap();
    let _second = start(config()).await;
    sleep(MINUTE).await;
    assert!(bell.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn job_that_a_stopping_member_starts_begins_on_the_next() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let bell = Bell::default();
    let config = || site.without_kinds("a").kind(Kind::with::<Alarm>(Arc::clone(&bell)));
    let (first, context) = start(config()).await;
    AlarmClient::new(&context, "0").start_slowly().one_way().await.unwrap();
    shut_down(&first).await;
    let _second = start(config()).await;
    sleep(2 * SECOND).await;
    assert_eq!(bell.lock().unwrap().len(), 1);
}
