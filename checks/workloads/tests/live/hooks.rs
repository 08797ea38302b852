//! `on_activate` and `on_deactivate` of struct grains.

mod deletion;
mod due_work;
mod ended;

use std::sync::{Arc, Mutex};

use gristmill::durable::Job;
use gristmill::storage::Sql;
use gristmill::{CallError, ClusterContext, DeactivationReason, ErrorCode, GrainError, Kind, RequestError, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, eventually, inject, owner_of, run, run_with};

/// What a hook does, after it has taken a while.
#[derive(Debug, Clone, Copy, Default)]
enum Work {
    #[default]
    Nothing,
    Log,
    Fail,
    Abort,
    Panic,
    Stop,
    Delete,
    Insert,
    StartJob,
    CallOther,
    CallItself,
}

#[derive(Debug, Clone, Copy, Default)]
struct Plan {
    on_activate: Work,
    on_deactivate: Work,
}

type Script = Arc<Mutex<Plan>>;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Device {
    log: Vec<String>,
    #[serde(skip)]
    is_ready: bool,
}

#[gristmill::grain]
impl Device {
    #[call(on_activate)]
    async fn start(&mut self, turn: &Turn<Self>, script: &Script) -> Result<(), CallError> {
        self.is_ready = true;
        let work = script.lock().unwrap().on_activate;
        self.perform(turn, work, "start").await
    }

    #[call(on_deactivate)]
    async fn end(&mut self, turn: &Turn<Self>, script: &Script, reason: DeactivationReason) -> Result<(), CallError> {
        let work = script.lock().unwrap().on_deactivate;
        self.perform(turn, work, reason.as_str()).await
    }

    fn note(&mut self, text: String) {
        self.log.push(text);
    }

    fn log(&self) -> Vec<String> {
        assert!(self.is_ready);
        self.log.clone()
    }

    async fn note_later(job: &Job<Self>, text: String) {
        job.update("note", |device, _| device.log.push(text)).await;
    }
}

impl Device {
    async fn perform(&mut self, turn: &Turn<Self>, work: Work, text: &str) -> Result<(), CallError> {
        sleep(SECOND / 10).await;
        match work {
            Work::Nothing => {}
            Work::Log => self.log.push(text.into()),
            Work::Fail => return Err(CallError::failed("no signal")),
            Work::Abort => return Err(GrainError::new(ErrorCode::Aborted, "no signal").into()),
            Work::Panic => {
                self.log.push(text.into());
                std::panic::resume_unwind(Box::new("no signal"));
            }
            Work::Stop => {
                turn.stop();
                sleep(SECOND / 10).await;
            }
            Work::Delete if self.log.is_empty() => {}
            Work::Delete => turn.delete_grain(),
            Work::Insert => turn.execute(Sql::new("INSERT INTO events VALUES ($1)").bind(text)),
            Work::StartJob => drop(turn.send(turn.me().note_later(text.into()))),
            Work::CallOther => {
                let counter = CounterClient::new(turn, "calls");
                counter.add(1).await?;
                turn.send(counter.add(10));
            }
            Work::CallItself => {
                assert!(matches!(turn.me().log().await, Err(CallError::Failed(RequestError::CallCycle { .. }))));
                turn.me().note(text.into()).one_way().await.unwrap_err();
                turn.send(turn.me().note(text.into()));
            }
        }
        Ok(())
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    sum: u32,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self, amount: u32) -> u32 {
        self.sum += amount;
        self.sum
    }
}

/// Only its hooks write behind.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Visited {
    hooks: u32,
}

#[gristmill::grain]
impl Visited {
    #[call(on_activate, write_behind)]
    fn start(&mut self) {
        self.hooks += 1;
    }

    #[call(on_deactivate, write_behind)]
    fn end(&mut self) {
        self.hooks += 1;
    }

    fn hooks(&self) -> u32 {
        self.hooks
    }
}

struct Setup {
    context: ClusterContext,
    device: DeviceClient,
    script: Script,
}

async fn start(world: &World, on_activate: Work, on_deactivate: Work) -> Setup {
    let script = Arc::new(Mutex::new(Plan { on_activate, on_deactivate }));
    let devices = Kind::with::<Device>(Arc::clone(&script)).idle_after(5 * SECOND);
    let context = world.start(2, [devices, Kind::of::<Counter>()]).await;
    Setup { device: DeviceClient::new(&context, "a"), context, script }
}

pub(crate) async fn has_record(world: &World, kind: &str) -> bool {
    world.database().unwrap().load(&(kind, "a").into()).await.unwrap().is_some()
}

#[test]
fn no_read_sees_the_state_before_on_activate() {
    run(async |world| {
        let Setup { context, .. } = start(world, Work::Log, Work::Nothing).await;
        // Only a local read reaches a grain that is still activating.
        let owner = owner_of(world, &context, ("device", "a")).await;
        let log = world.spawn_on(owner, async |context| DeviceClient::new(&context, "a").log().await);
        assert_eq!(log.await.unwrap().unwrap(), ["start"]);
        assert!(has_record(world, "device").await);
    });
}

#[test]
fn settle_waits_for_the_commit_of_on_deactivate() {
    for outage in 10..14 {
        run(async |world| {
            let Setup { device, .. } = start(world, Work::Nothing, Work::Log).await;
            device.log().await.unwrap();
            inject(world, Action::Outage, 0, outage * SECOND).await;
            tokio::spawn(async move { device.as_ref().deactivate().await });
            world.settle().await;
            assert!(has_record(world, "device").await, "after {outage} s");
        });
    }
}

#[test]
fn on_deactivate_is_stored_at_each_planned_end() {
    run(async |world| {
        let Setup { context, device, .. } = start(world, Work::Nothing, Work::Log).await;
        device.log().await.unwrap();
        eventually(world, MINUTE, "it is idle", async || has_record(world, "device").await).await;
        assert_eq!(device.log().await.unwrap(), ["idle"]);

        device.as_ref().deactivate().await.unwrap();
        device.note("next".into()).await.unwrap();
        inject(world, Action::Restart, owner_of(world, &context, ("device", "a")).await, SECOND).await;
        world.await_recovery().await;
        assert_eq!(device.log().await.unwrap(), ["idle", "stopped", "next", "ownership_moved"]);

        context.operator("test").drain(context.owner(("device", "a")).unwrap().id).await.unwrap();
        let log = device.log().await.unwrap();
        assert!(log.len() == 5 && ["ownership_moved", "shutting_down"].contains(&&*log[4]), "{log:?}");
    });
}

#[test]
fn hooks_that_change_nothing_create_no_record() {
    run(async |world| {
        let Setup { device, .. } = start(world, Work::Nothing, Work::Nothing).await;
        device.note("old".into()).await.unwrap();
        device.as_ref().delete().await.unwrap();
        assert!(device.log().await.unwrap().is_empty());
        device.as_ref().deactivate().await.unwrap();
        world.settle().await;
        assert!(!has_record(world, "device").await);
    });
}

#[test]
fn grain_whose_on_activate_fails_can_be_deleted() {
    run(async |world| {
        let Setup { device, script, .. } = start(world, Work::Nothing, Work::Nothing).await;
        for failure in [Work::Fail, Work::Abort] {
            script.lock().unwrap().on_activate = Work::Nothing;
            device.note("old".into()).await.unwrap();
            script.lock().unwrap().on_activate = failure;
            device.as_ref().deactivate().await.unwrap();

            let error = device.note("new".into()).await.unwrap_err();
            assert!(matches!(error, CallError::Failed(RequestError::NotDelivered { .. })), "{error}");
            let delete = async |context: ClusterContext| context.grain(("device", "a")).delete().await;
            eventually(world, MINUTE, "it is deleted", async || world.spawn_on(0, delete).await.unwrap().is_ok()).await;
            assert!(!has_record(world, "device").await);
        }
    });
}

#[test]
fn failed_on_activate_of_a_new_grain_fails_its_callers() {
    run(async |world| {
        let Setup { context, device, .. } = start(world, Work::Fail, Work::Log).await;
        let change = device.note("new".into()).await.unwrap_err();
        let read = DeviceClient::new(&context, "b").log().await.unwrap_err();
        for error in [change, read] {
            assert!(matches!(error, CallError::Failed(RequestError::NotDelivered { .. })), "{error}");
            assert!(error.to_string().contains("no signal"), "{error}");
        }
        assert!(!has_record(world, "device").await);
    });
}

#[test]
fn failed_on_deactivate_is_undone_and_reported() {
    run(async |world| {
        let Setup { device, .. } = start(world, Work::Nothing, Work::Panic).await;
        device.note("first".into()).await.unwrap();
        device.as_ref().deactivate().await.unwrap();
        device.note("second".into()).await.unwrap();
        assert_eq!(device.log().await.unwrap(), ["first", "second"]);
        assert!(world.history_from(0).iter().any(|entry| entry.to_string().contains("panicked: no signal")));
    });
}

#[test]
fn hooks_call_other_grains_also_in_a_shutdown() {
    run(async |world| {
        let Setup { context, device, .. } = start(world, Work::CallOther, Work::CallOther).await;
        device.log().await.unwrap();
        inject(world, Action::Restart, owner_of(world, &context, ("device", "a")).await, SECOND).await;
        world.settle().await;
        assert_eq!(CounterClient::new(&context, "calls").add(0).await, Ok(22));
    });
}

#[test]
fn hooks_start_jobs() {
    run(async |world| {
        let Setup { device, script, .. } = start(world, Work::StartJob, Work::StartJob).await;
        eventually(world, SECOND, "the first job has run", async || device.log().await.unwrap() == ["start"]).await;
        script.lock().unwrap().on_activate = Work::Nothing;
        device.as_ref().deactivate().await.unwrap();
        eventually(world, MINUTE, "both have run", async || device.log().await.unwrap() == ["start", "stopped"]).await;
    });
}

#[test]
fn rejected_statement_of_on_activate_fails_the_activation() {
    let builder = || World::builder().tables("CREATE TABLE events (text TEXT PRIMARY KEY)");
    run_with(builder, async |world| {
        let Setup { device, .. } = start(world, Work::Insert, Work::Insert).await;
        device.log().await.unwrap();
        device.as_ref().deactivate().await.unwrap();
        let error = device.note("next".into()).await.unwrap_err();
        assert!(error.to_string().contains("constraint"), "{error}");
        assert_eq!(world.query(Sql::new("SELECT text FROM events")).await.len(), 2);
    });
}

#[test]
fn stop_in_on_activate_lets_the_first_call_run() {
    run(async |world| {
        let Setup { device, .. } = start(world, Work::Stop, Work::Log).await;
        device.note("first".into()).await.unwrap();
        world.settle().await;
        assert_eq!(device.log().await.unwrap(), ["first", "stopped"]);
    });
}

/// A local grain runs its hook during the lookup, so the call is not in its mailbox yet.
#[test]
fn stop_in_on_activate_waits_for_a_remote_caller() {
    #[derive(Default, Clone)]
    struct OneShot {
        calls: u32,
    }

    #[gristmill::grain(memory)]
    impl OneShot {
        #[call(on_activate)]
        fn start(&mut self, turn: &Turn<Self>) {
            turn.stop();
        }

        fn count(&mut self) -> u32 {
            self.calls += 1;
            self.calls
        }
    }

    run(async |world| {
        let context = world.start(1, [Kind::of::<OneShot>().local()]).await;
        for _ in 0..2 {
            assert_eq!(OneShotClient::new(&context, "a").count().await.unwrap(), 1);
        }
    });
}

#[test]
fn either_hook_can_delete_its_grain() {
    for (on_activate, on_deactivate) in [(Work::Delete, Work::Nothing), (Work::Nothing, Work::Delete)] {
        run(async |world| {
            let Setup { device, .. } = start(world, on_activate, on_deactivate).await;
            device.note("old".into()).await.unwrap();
            device.as_ref().deactivate().await.unwrap();
            device.note("new".into()).await.unwrap();
            assert_eq!(device.log().await.unwrap(), ["new"]);
        });
    }
}

#[test]
fn on_activate_does_not_deadlock_on_its_own_grain() {
    run(async |world| {
        let Setup { device, .. } = start(world, Work::CallItself, Work::Nothing).await;
        eventually(world, 2 * SECOND, "its call has run", async || device.log().await.unwrap() == ["start"]).await;
    });
}

#[test]
fn hook_cannot_be_called() {
    run(async |world| {
        let Setup { device, .. } = start(world, Work::Nothing, Work::Log).await;
        let reply = device.as_ref().request_encoded("end", "{}".into()).await;
        assert!(matches!(reply, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented));
    });
}

#[test]
fn hooks_can_write_behind() {
    run(async |world| {
        let visited = VisitedClient::new(&world.start(1, [Kind::of::<Visited>()]).await, "a");
        assert_eq!(visited.hooks().await, Ok(1));
        assert!(!has_record(world, "visited").await);
        visited.as_ref().deactivate().await.unwrap();
        assert_eq!(visited.hooks().await, Ok(3));
    });
}
