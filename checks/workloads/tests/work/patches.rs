//! A step behind `Job::patched` runs only in jobs that have not passed that point.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::{DAY, SECOND, crash};

const ROUNDS: u32 = 5;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Version {
    #[default]
    Original,
    Patched,
    /// It also has a step without a patch, just before that.
    PatchedAndLogged,
    /// It also has a second patch.
    PatchedTwice,
    IgnoresPatch,
    WithoutPatch,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Shape {
    Loop,
    Branches,
    /// In a replay, one branch overtakes another that waits for Tokio's timer.
    Overtakes,
    Refuses,
    /// Its first version never records the call.
    Calls,
    /// Its member crashes after the first record, and the replay polls the other branch first.
    Crashes,
    InsideStep,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("not paid")]
struct NotPaid;

/// The code of all members, which a test can replace.
#[derive(Clone)]
struct Release {
    world: World,
    version: Arc<Mutex<Version>>,
    effects: Arc<Mutex<Vec<String>>>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Invoice {
    round: u32,
    notes: Vec<String>,
}

#[gristmill::grain]
impl Invoice {
    fn begin(&mut self, turn: &Turn<Self>, shape: Shape) {
        let sent = turn.send(turn.me().collect(shape));
        if matches!(shape, Shape::Calls) {
            sent.or(InvoiceClient::new(turn, "bank").note("fallback".into()));
        }
    }

    fn advance(&mut self, round: u32) {
        self.round = round;
    }

    fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }

    fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    async fn collect(job: &Job<Self>, release: &Release, shape: Shape) -> Result<(), NotPaid> {
        let attempt = Attempt { job, release, version: *release.version.lock().unwrap() };
        match shape {
            Shape::Loop => attempt.rounds("a", 1).await,
            Shape::Branches => tokio::select! {
                biased;
                () = job.sleep("limit", DAY) => {}
                _ = async { tokio::join!(attempt.rounds("a", 1), attempt.rounds("b", 2)) } => {}
            },
            Shape::Overtakes => attempt.overtake().await,
            Shape::Refuses => attempt.refuse().await?,
            Shape::Calls => attempt.call().await,
            Shape::Crashes => attempt.crash().await,
            Shape::InsideStep => _ = job.step("outer", |_| async { Ok(job.patched("inner")) }).await,
        }
        Ok(())
    }
}

struct Attempt<'a> {
    job: &'a Job<Invoice>,
    release: &'a Release,
    version: Version,
}

impl Attempt<'_> {
    async fn rounds(&self, branch: &str, stride: usize) {
        for round in (0..ROUNDS).step_by(stride) {
            self.warn(branch, round).await;
            let is_over = |invoice: &Invoice| (invoice.round >= ROUNDS.min(round + stride as u32)).then_some(());
            self.job.until(&format!("wait {branch}"), DAY, is_over).await;
        }
    }

    /// The patch and its step have the same name.
    async fn warn(&self, name: &str, round: u32) {
        if self.version == Version::PatchedAndLogged {
            self.job.update(&format!("log {name}"), |_, _| ()).await;
        }
        let warns = match self.version {
            Version::Original => false,
            Version::Patched | Version::PatchedAndLogged | Version::PatchedTwice => self.job.patched(name),
            Version::IgnoresPatch => {
                let _ = self.job.patched(name);
                true
            }
            Version::WithoutPatch => true,
        };
        if warns {
            self.effect(name, round).await;
        }
        let second = &format!("z{name}");
        if self.version == Version::PatchedTwice && self.job.patched(second) {
            self.effect(second, round).await;
        }
    }

    async fn effect(&self, name: &str, round: u32) {
        let work = async {
            self.release.effects.lock().unwrap().push(format!("{name}{round}"));
            Ok(())
        };
        self.job.step(name, |_| work).await;
    }

    async fn overtake(&self) {
        let delayed = async {
            sleep(SECOND / 100).await;
            self.warn("a", 0).await;
            self.effect("b", 0).await;
        };
        let overtaking = async {
            self.job.sleep("pause", SECOND / 2).await;
            self.job.until("end", DAY, |invoice: &Invoice| (invoice.round >= ROUNDS).then_some(())).await;
        };
        tokio::join!(delayed, overtaking);
        self.warn("c", 0).await;
    }

    async fn refuse(&self) -> Result<(), NotPaid> {
        self.warn("a", 0).await;
        self.effect("b", 0).await;
        let paid = self.job.update("pay", |invoice, _| if invoice.round > 0 { Ok(()) } else { Err(NotPaid) }).await;
        let thanks = self.version != Version::Original && self.job.patched("thanks");
        paid?;
        if thanks {
            self.effect("c", 0).await;
        }
        Ok(())
    }

    async fn call(&self) {
        self.warn("a", 0).await;
        let bank = InvoiceClient::new(self.job, "bank");
        let mut call = Box::pin(self.job.call("pay", bank.note("paid".into())));
        if self.version == Version::Original {
            // The call begins, but its result is never received.
            _ = tokio::time::timeout(SECOND / 1_000, &mut call).await;
            sleep(DAY).await;
        }
        call.await.unwrap();
    }

    async fn crash(&self) {
        if self.version == Version::Patched {
            tokio::join!(self.warn("a", 0), self.job.sleep("pause", SECOND));
            return;
        }
        *self.release.version.lock().unwrap() = Version::Patched;
        let world = &self.release.world;
        let crashing = async {
            assert!(self.job.patched("a"));
            let from = world.history_from(0).len();
            while !world.history_from(from).iter().any(|entry| entry.to_string().contains("records the")) {
                sleep(SECOND / 1_000).await;
            }
            crash::<()>(world).await;
        };
        tokio::join!(self.job.sleep("pause", SECOND), crashing);
    }
}

struct Test {
    release: Release,
    context: ClusterContext,
    invoice: InvoiceClient,
}

impl Test {
    fn run(version: Version, shape: Shape, test: impl AsyncFn(&World, &Self) + Sync) {
        run_once(World::builder(), 0, async |world| {
            let release = Release { world: world.clone(), version: Arc::new(version.into()), effects: Arc::default() };
            let context = world.start(1, [Kind::with::<Invoice>(release.clone()).hold_diverged_jobs(true)]).await;
            let invoice = InvoiceClient::new(&context, "1");
            InvoiceClient::new(&context, "bank").notes().await.unwrap();
            world.retry(|| invoice.begin(shape).once("begin")).await;
            sleep(SECOND).await;
            test(world, &Self { release, context, invoice }).await;
        });
    }

    /// Replays the job with this version, and lets it continue until this round.
    async fn advance(&self, version: Version, round: u32) {
        *self.release.version.lock().unwrap() = version;
        let world = &self.release.world;
        world.retry(|| self.invoice.notes()).await;
        self.invoice.as_ref().deactivate().await.unwrap();
        world.retry(|| self.invoice.advance(round)).await;
        sleep(SECOND).await;
    }

    fn effects(&self) -> String {
        let mut effects = self.release.effects.lock().unwrap().clone();
        effects.sort();
        effects.join(" ")
    }

    /// A job that has diverged would be held.
    async fn ends_with(&self, effects: &str) {
        let admin = AdminApi::new(&self.release.world);
        admin.wait_for("calls", |page| page["calls"].as_array().is_some_and(Vec::is_empty)).await;
        assert_eq!(self.effects(), effects);
    }
}

#[test]
fn each_pass_of_a_loop_has_its_own_answer() {
    for (version, shape, effects) in [
        (Version::WithoutPatch, Shape::Loop, "a0 a1 a2 a3 a4"),
        (Version::Patched, Shape::Loop, "a3 a4"),
        (Version::Patched, Shape::Branches, "a3 a4 b4"),
        (Version::PatchedAndLogged, Shape::Loop, "a3 a4"),
        (Version::PatchedAndLogged, Shape::Branches, "a3 a4 b4"),
    ] {
        Test::run(Version::Original, shape, async |_, test| {
            test.advance(Version::Original, 2).await;
            for round in 2..=ROUNDS {
                test.advance(version, round).await;
            }
            test.ends_with(effects).await;
        });
    }
}

#[test]
fn patch_stays_passed_behind_a_timer_and_an_added_step() {
    Test::run(Version::Original, Shape::Overtakes, async |_, test| {
        for round in [1, 2, ROUNDS] {
            test.advance(Version::PatchedAndLogged, round).await;
        }
        test.ends_with("b0 c0").await;
    });
}

#[test]
fn passes_during_a_rollback_stay_without_the_patch() {
    Test::run(Version::Patched, Shape::Branches, async |world, test| {
        test.advance(Version::Original, 2).await;
        world.inject(Fault::new(Action::Crash, 0, Duration::ZERO));
        sleep(SECOND).await;
        test.advance(Version::Patched, ROUNDS).await;
        test.ends_with("a0 a3 a4 b0 b4").await;
    });
}

#[test]
fn rollback_of_a_second_patch_keeps_the_first() {
    for (shape, effects) in
        [(Shape::Loop, "a0 a1 a2 a3 a4 za0 za4"), (Shape::Branches, "a0 a1 a2 a3 a4 b0 b2 b4 za0 za4 zb0 zb4")]
    {
        Test::run(Version::PatchedTwice, shape, async |_, test| {
            test.advance(Version::Patched, 3).await;
            test.advance(Version::PatchedTwice, ROUNDS).await;
            test.ends_with(effects).await;
        });
    }
}

#[test]
fn patch_is_removed_in_two_deploys_that_can_be_undone() {
    Test::run(Version::Patched, Shape::Loop, async |_, test| {
        use Version::{IgnoresPatch, Patched, WithoutPatch};
        for (round, version) in (1..).zip([IgnoresPatch, Patched, WithoutPatch, IgnoresPatch, WithoutPatch]) {
            test.advance(version, round).await;
        }
        test.ends_with("a0 a1 a2 a3 a4").await;
    });
}

#[test]
fn patch_does_not_keep_a_retry_from_asking_again() {
    Test::run(Version::Original, Shape::Refuses, async |world, test| {
        let admin = AdminApi::new(world);
        for round in [0, 1] {
            test.advance(Version::Patched, round).await;
            admin.call("status=refused").await;
            assert_eq!(admin.post("calls/retry?status=refused").await.body["count"], 1);
            sleep(SECOND).await;
        }
        test.ends_with("b0 c0").await;
    });
}

#[test]
fn deletion_settles_the_call_behind_a_new_patch() {
    Test::run(Version::Original, Shape::Calls, async |_, test| {
        let bank = InvoiceClient::new(&test.context, "bank");
        assert_eq!(bank.notes().await.unwrap(), ["paid"]);
        *test.release.version.lock().unwrap() = Version::Patched;
        test.invoice.close().await.unwrap();
        test.ends_with("").await;
        assert_eq!(bank.notes().await.unwrap(), ["paid"]);
    });
}

#[test]
fn new_job_keeps_its_patch_if_it_crashes_between_records() {
    Test::run(Version::Original, Shape::Crashes, async |_, test| test.ends_with("a0").await);
}

#[test]
#[should_panic = "is inside the work of a step: move it out"]
fn patch_inside_a_step_panics() {
    Test::run(Version::Patched, Shape::InsideStep, async |_, _| {});
}
