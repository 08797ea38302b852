//! A replay that diverges is reported, or held for the version that knows its steps.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{CallError, ClusterContext, Kind, Turn};
use gristmill_admin::{Admin, Role, User};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use crate::admin::AdminApi;
use crate::harness::{DAY, MINUTE, SECOND, calls, eventually};

const UNREACHED: &str = "the replay did not reach the recorded step `take deposit`";

/// A version of the job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    WithDeposit,
    WithoutDeposit,
    DeclaresRemoval,
    /// "take deposit" is an update.
    OtherKind,
    /// It asks the bank between steps.
    Nondeterministic,
    /// Its first step times out.
    WithTimeout,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Ending {
    Returns,
    Refuses,
    Deletes,
    SendsDeletion,
    CallsDeletion,
    Fails,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the car is damaged")]
struct Damaged;

/// The rentals whose deposits are not returned yet.
#[derive(Default, Clone)]
struct Bank(Arc<Mutex<BTreeSet<String>>>);

struct Release {
    version: Version,
    bank: Bank,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Rental {
    is_back: bool,
    has_fallen_back: bool,
}

#[gristmill::grain]
impl Rental {
    fn begin(&mut self, turn: &Turn<Self>, ending: Ending) {
        let sent = turn.send(turn.me().rent(ending));
        if ending != Ending::Refuses {
            sent.or(turn.me().fall_back());
        }
    }

    fn bring_back(&mut self) {
        self.is_back = true;
    }

    fn fall_back(&mut self) {
        self.has_fallen_back = true;
    }

    fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    fn state(&self) -> Rental {
        self.clone()
    }

    async fn rent(job: &Job<Self>, release: &Release, ending: Ending) -> Result<(), CallError<Damaged>> {
        let Release { version, bank } = release;
        let has_deposit = match version {
            Version::Nondeterministic => bank.deposits().is_empty(),
            _ => *version == Version::WithDeposit,
        };
        if *version == Version::DeclaresRemoval {
            job.removed_steps(|name| name.ends_with(" deposit"));
        }
        if *version == Version::WithTimeout {
            timeout(2 * SECOND, job.step::<(), _>("check licence", |_| pending())).await.unwrap_err();
        }
        if *version == Version::OtherKind {
            job.update("take deposit", |_, _| true).await;
        }

        if has_deposit {
            job.step("take deposit", |_| async { Ok(bank.0.lock().unwrap().insert(job.identity().to_string())) }).await;
        }
        job.until("back", Duration::MAX, |rental| rental.is_back.then_some(())).await;
        if has_deposit {
            let rental = job.identity().to_string();
            job.step("return deposit", |_| async { Ok(bank.0.lock().unwrap().remove(&rental)) }).await;
        }

        match ending {
            Ending::Returns => {}
            Ending::Refuses => return Err(Damaged.into()),
            Ending::Deletes => job.update("delete", |_, turn| turn.delete_grain()).await,
            Ending::SendsDeletion => {
                job.update("close", |_, turn| {
                    turn.send(turn.me().close());
                })
                .await
            }
            Ending::CallsDeletion => job.call("close", job.me().close()).await.unwrap(),
            Ending::Fails => return Err(CallError::failed("the garage is closed").into()),
        }
        Ok(())
    }
}

impl Bank {
    fn kind(&self, version: Version) -> Kind {
        Kind::with::<Rental>(Release { version, bank: self.clone() })
    }

    fn deposits(&self) -> BTreeSet<String> {
        self.0.lock().unwrap().clone()
    }
}

fn run(test: impl AsyncFn(&World, &Bank) + Sync) {
    run_once(World::builder(), 0, async |world| test(world, &Bank::default()).await);
}

async fn deploy(world: &World, action: Action) {
    world.inject(Fault::new(action, 0, Duration::ZERO));
    world.settle().await;
}

async fn begin(world: &World, context: &ClusterContext, endings: &[Ending]) -> Vec<RentalClient> {
    let mut rentals = Vec::new();
    for (number, ending) in endings.iter().enumerate() {
        let rental = RentalClient::new(context, number.to_string());
        world.retry(|| rental.begin(*ending).once("begin")).await;
        rentals.push(rental);
    }
    world.settle().await;
    rentals
}

/// Begins rentals while a canary takes deposits, and ends them after a rollback to `old`.
async fn canary(world: &World, bank: &Bank, old: Kind, members: usize, endings: &[Ending]) -> Vec<RentalClient> {
    world.next_version([bank.kind(Version::WithDeposit).hold_diverged_jobs(true)]);
    let context = world.start(members, [old]).await;
    deploy(world, Action::Canary).await;
    let rentals = begin(world, &context, endings).await;
    assert!(!bank.deposits().is_empty());

    deploy(world, Action::RollbackAll).await;
    for rental in &rentals {
        world.retry(|| rental.bring_back()).await;
    }
    rentals
}

/// The grains whose job was reported with a description that begins with this text.
fn reported(world: &World, description: &str) -> BTreeSet<String> {
    let report = format!("job rent diverges: {description}");
    let grains = world.history_from(0).into_iter().filter_map(|entry| match entry.event {
        Event::Activity(activity) if activity.to_string().contains(&report) => Some(activity.grain.to_string()),
        _ => None,
    });
    grains.collect()
}

/// Waits until each rental with a deposit has failed this often, with this text in its error.
async fn await_failures(world: &World, bank: &Bank, text: &str, attempts: u32) {
    let have_failed = async || {
        let mut failing = calls(world, DurableCallStatus::Failing).await;
        failing.retain(|call| call.attempts() >= attempts && call.last_error().is_some_and(|it| it.contains(text)));
        failing.len() == bank.deposits().len()
    };
    eventually(world, MINUTE, text, have_failed).await;
}

async fn dashboard_problems(world: &World) -> Vec<serde_json::Value> {
    let admin = Admin::new(&world.client_config().unwrap());
    let router: axum::Router = admin.login(|_| Some(User::new("test", Role::Viewer))).router().unwrap();
    let response = router.oneshot(Request::get("/api/cluster").body(Body::empty()).unwrap()).await.unwrap();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let report: serde_json::Value = serde_json::from_slice(&body).unwrap();
    report["problems"].as_array().unwrap().clone()
}

#[test]
fn each_deposit_that_a_rollback_loses_is_reported() {
    run(async |world, bank| {
        let endings =
            [Ending::Returns, Ending::Refuses, Ending::Deletes, Ending::SendsDeletion, Ending::CallsDeletion].repeat(8);
        canary(world, bank, bank.kind(Version::WithoutDeposit), 2, &endings).await;
        world.settle().await;
        let lost = bank.deposits();
        assert!(lost.len() < endings.len());
        assert_eq!(reported(world, UNREACHED), lost);

        let counted = |member| world.spawn_on(member, async |context| context.metrics().unwrap().diverged_jobs);
        assert_eq!(counted(0).await.unwrap() + counted(1).await.unwrap(), lost.len() as u64);

        let mut problems = dashboard_problems(world).await;
        problems.retain(|problem| problem["condition"] == "job_diverged");
        let [problem] = &*problems else { panic!("{problems:?}") };
        for part in [&format!("{} jobs rent", lost.len()), "rental/", UNREACHED] {
            assert!(problem.to_string().contains(part), "{problem}");
        }
    });
}

#[test]
fn held_jobs_return_their_deposits_after_the_upgrade() {
    run(async |world, bank| {
        let endings = [Ending::Returns, Ending::Refuses, Ending::Deletes, Ending::Fails];
        let rentals =
            canary(world, bank, bank.kind(Version::WithoutDeposit).hold_diverged_jobs(true), 1, &endings).await;
        // By then, an ordinary backoff would have reached ten minutes.
        for attempts in 1..12 {
            world.jump(DAY);
            await_failures(world, bank, UNREACHED, attempts).await;
        }
        assert_eq!(bank.deposits().len(), endings.len());
        assert!(rentals[2].state().await.unwrap().is_back, "the deletion was undone");

        world.inject(Fault::new(Action::UpgradeAll, 0, Duration::ZERO));
        eventually(world, MINUTE, "all deposits are returned", async || bank.deposits().is_empty()).await;
        for rental in &rentals {
            assert!(!world.retry(|| rental.state()).await.has_fallen_back);
        }
        assert_eq!(reported(world, ""), BTreeSet::new());
    });
}

#[test]
fn held_job_is_reported_if_its_grain_is_deleted() {
    run(async |world, bank| {
        let old = bank.kind(Version::WithoutDeposit).hold_diverged_jobs(true);
        let rentals = canary(world, bank, old, 1, &[Ending::Refuses]).await;
        await_failures(world, bank, UNREACHED, 1).await;
        rentals[0].close().await.unwrap();
        assert_eq!(reported(world, ""), bank.deposits());
    });
}

#[test]
fn deletion_during_a_replay_reports_nothing() {
    run(async |world, bank| {
        let context = world.start(1, [bank.kind(Version::WithTimeout).hold_diverged_jobs(true)]).await;
        let rental = begin(world, &context, &[Ending::Returns]).await.remove(0);
        rental.as_ref().deactivate().await.unwrap();
        rental.state().await.unwrap();
        sleep(SECOND).await;
        rental.close().await.unwrap();
        assert_eq!(reported(world, ""), BTreeSet::new());
    });
}

#[test]
fn operator_can_discard_a_held_job() {
    run(async |world, bank| {
        let old = bank.kind(Version::WithoutDeposit).hold_diverged_jobs(true);
        let rentals = canary(world, bank, old, 1, &[Ending::Returns]).await;
        await_failures(world, bank, UNREACHED, 1).await;
        let discarded = AdminApi::new(world).post("calls/discard?status=failing&job=true").await;
        assert_eq!(discarded.body["count"], 1, "{discarded:?}");

        deploy(world, Action::UpgradeAll).await;
        assert!(!world.retry(|| rentals[0].state()).await.has_fallen_back);
        assert_eq!(bank.deposits().len(), 1);
    });
}

#[test]
fn job_that_expires_into_its_fallback_is_reported() {
    run(async |world, bank| {
        let rentals = canary(world, bank, bank.kind(Version::WithoutDeposit), 1, &[Ending::Fails]).await;
        await_failures(world, bank, "the garage is closed", 1).await;
        assert_eq!(reported(world, ""), BTreeSet::new());

        let has_fallen_back = async || {
            world.jump(DAY / 4);
            rentals[0].state().await.is_ok_and(|rental| rental.has_fallen_back)
        };
        eventually(world, MINUTE, "the fallback runs", has_fallen_back).await;
        assert_eq!(reported(world, UNREACHED), bank.deposits());
    });
}

#[test]
fn declared_removal_is_neither_held_nor_reported() {
    run(async |world, bank| {
        canary(world, bank, bank.kind(Version::DeclaresRemoval).hold_diverged_jobs(true), 1, &[Ending::Returns]).await;
        world.settle().await;
        assert!(calls(world, DurableCallStatus::Failing).await.is_empty());
        assert_eq!(reported(world, ""), BTreeSet::new());
    });
}

#[test]
fn step_of_another_kind_is_held_before_the_job_ends() {
    run(async |world, bank| {
        world.next_version([bank.kind(Version::OtherKind).hold_diverged_jobs(true)]);
        let context = world.start(1, [bank.kind(Version::WithDeposit)]).await;
        begin(world, &context, &[Ending::Returns]).await;
        world.inject(Fault::new(Action::UpgradeAll, 0, Duration::ZERO));
        await_failures(world, bank, "`take deposit` is recorded as a step, but is now an update", 1).await;
    });
}

#[test]
fn dead_letter_that_another_version_resumes_is_reported() {
    run(async |world, bank| {
        world.next_version([bank.kind(Version::WithoutDeposit)]);
        let context = world.start(1, [bank.kind(Version::WithDeposit)]).await;
        begin(world, &context, &[Ending::Refuses]).await[0].bring_back().await.unwrap();
        world.settle().await;
        deploy(world, Action::UpgradeAll).await;
        assert_eq!(reported(world, ""), BTreeSet::new());

        let sent = world.spawn_on(0, async |member| member.refused_calls().await.unwrap().remove(0).send_again().await);
        sent.await.unwrap().unwrap();
        world.settle().await;
        let unreached = "the replay did not reach the recorded steps `return deposit`, `take deposit`";
        assert_eq!(reported(world, unreached).len(), 1);
    });
}

#[test]
#[should_panic = "`take deposit`. Code between steps may depend only on"]
fn divergence_without_a_deploy_fails_a_simulation() {
    run(async |world, bank| {
        let context = world.start(1, [bank.kind(Version::Nondeterministic)]).await;
        let rentals = begin(world, &context, &[Ending::Returns]).await;
        deploy(world, Action::RestartAll).await;
        world.retry(|| rentals[0].bring_back()).await;
        world.settle().await;
    });
}
