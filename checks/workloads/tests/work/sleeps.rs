//! An operator sees what a job waits for, and has a command that works for it.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use axum::http::StatusCode;
use gristmill::durable::Job;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_admin::{Role, User};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::{AdminApi, Response};
use crate::harness::{DAY, SECOND, deploy};

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Shape {
    Loop,
    Races,
    BesideStep,
}

/// How often a step has begun.
#[derive(Default, Clone)]
struct Uploads(Arc<AtomicU32>);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Trial {
    has_begun: bool,
}

#[gristmill::grain]
impl Trial {
    fn begin(&mut self, turn: &Turn<Self>, shape: Shape) {
        self.has_begun = true;
        turn.send(turn.me().follow_up(shape));
    }

    async fn follow_up(job: &Job<Self>, uploads: &Uploads, shape: Shape) {
        match shape {
            Shape::Loop => {
                for round in 0..2 {
                    job.update("mail", move |_, _| round).await;
                    job.sleep("pause", DAY).await;
                }
            }
            Shape::Races => {
                let approval = async {
                    tokio::select! {
                        biased;
                        _ = job.until("reply", DAY, |_| None::<()>) => {}
                        () = job.sleep("loser", 2 * DAY) => {}
                    }
                    job.until("approval", Duration::MAX, |_| None::<()>).await;
                };
                tokio::select! {
                    biased;
                    () = job.sleep("limit", 3 * DAY) => {}
                    () = approval => {}
                }
            }
            Shape::BesideStep => {
                let upload = async {
                    uploads.0.fetch_add(1, SeqCst);
                    sleep(5 * SECOND).await;
                    Ok(())
                };
                tokio::join!(job.sleep("pause", DAY), job.step("upload", |_| upload));
            }
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct WithoutJobs {
    has_begun: bool,
}

#[gristmill::grain(kind = "trial")]
impl WithoutJobs {}

#[derive(Default, Clone, Serialize, Deserialize)]
struct OtherKind;

#[gristmill::grain]
impl OtherKind {}

/// It cannot read the state.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Broken {
    has_begun: String,
}

#[gristmill::grain(kind = "trial")]
impl Broken {}

struct Test {
    admin: AdminApi,
    path: String,
    uploads: Uploads,
}

impl Test {
    async fn start(world: &World, shape: Shape) -> Self {
        let uploads = Uploads::default();
        let context = world.start(1, [Kind::with::<Trial>(uploads.clone())]).await;
        Self::begin(world, &context, uploads, shape).await
    }

    async fn begin(world: &World, context: &ClusterContext, uploads: Uploads, shape: Shape) -> Self {
        TrialClient::new(context, "1").begin(shape).await.unwrap();
        let admin = AdminApi::new(world);
        let path = format!("grains/trial/1/jobs/{}", admin.call("job=true").await["id"].as_str().unwrap());
        Self { admin, path, uploads }
    }

    /// Waits until the list shows the job with this many steps, and in these waits.
    async fn listed(&self, steps: u32, waits: &[&str]) -> Value {
        let is_there = |page: &Value| page["calls"][0]["steps"] == steps;
        let job = self.admin.wait_for("calls?job=true", is_there).await["calls"][0].take();
        assert_eq!(column(&job["waits"], "step"), json!(waits));
        job
    }

    async fn plan(&self, query: &str) -> Value {
        self.admin.get(&format!("{}/wake?{query}", self.path)).await
    }

    async fn wake(&self, plan: &Value) -> Response {
        self.admin.post(&format!("{}/wake?index={}", self.path, plan["index"])).await
    }

    async fn ended(&self) {
        self.admin.wait_for("calls", |page| page["calls"] == json!([])).await;
    }
}

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[track_caller]
fn assert_mentions(document: &Value, text: &str) {
    assert!(document.to_string().contains(text), "{document}");
}

#[test]
fn only_a_wake_ends_a_sleep_and_that_survives_a_crash() {
    run_once(World::builder(), 0, async |world| {
        let test = Test::start(world, Shape::Loop).await;
        assert_eq!(test.listed(2, &["pause"]).await["is_sleeping"], true);
        let retried = test.admin.post("calls/retry?status=running").await.body;
        assert_eq!(json!([retried["count"], retried["skipped"]]), json!([0, 1]));
        assert_mentions(&retried, "gristmill wake");
        test.admin.wait_for("cluster", |cluster| cluster["durable_calls"]["sleeping"] == 1).await;

        let plan = test.plan("").await;
        assert_mentions(&test.wake(&plan).await.body, "Ended the sleep");
        world.inject(Fault::new(Action::Crash, 0, Duration::ZERO));
        test.listed(5, &["pause"]).await;
        assert_eq!(test.wake(&plan).await.status, StatusCode::CONFLICT, "a repeated command ends the next sleep");
        assert_eq!(test.admin.post(&format!("{}/wake", test.path)).await.status, StatusCode::BAD_REQUEST);

        let page = test.admin.get(&format!("{}?after=0&limit=3", test.path)).await;
        assert_eq!(column(&page["steps"], "event"), json!(["wait_began", "deadline_passed", "updated"]));
        assert_eq!(json!([page["steps"][2]["result"]["value"], page["next"]]), json!([1, "3"]));
        assert!(page["steps"][0]["until"].as_str() < page["at"].as_str(), "the stored deadline is unchanged");
    });
}

#[test]
fn results_need_data_access_and_a_wake_an_operator() {
    run_once(World::builder(), 0, async |world| {
        let mut test = Test::start(world, Shape::Loop).await;
        test.listed(2, &["pause"]).await;
        for (role, status) in [(Role::Viewer, StatusCode::FORBIDDEN), (Role::Operator, StatusCode::OK)] {
            test.admin = AdminApi::of_user(world, User::new("guest", role));
            let page = test.admin.get(&test.path).await;
            assert_eq!(column(&page["steps"], "result"), json!([null, null]));
            assert_eq!(page["job"]["message"], Value::Null);
            assert_eq!(test.wake(&test.plan("").await).await.status, status);
        }
    });
}

#[test]
fn races_list_their_open_waits_and_no_losers() {
    run_once(World::builder(), 0, async |world| {
        let test = Test::start(world, Shape::Races).await;
        let job = test.listed(3, &["reply", "loser", "limit"]).await;
        assert_eq!(column(&job["waits"], "has_condition"), json!([true, false, false]));
        assert_mentions(&test.plan("").await, "several waits, so select one with `--step`");

        world.inject(Fault::new(Action::RestartAll, 0, Duration::ZERO));
        world.settle().await;
        assert_mentions(&test.wake(&test.plan("step=reply").await).await.body, "timed out");
        test.listed(5, &["limit", "approval"]).await;
        assert_mentions(&test.plan("step=approval").await, "has no timeout");
        test.wake(&test.plan("step=limit").await).await;
        test.ended().await;
        assert_mentions(&test.admin.get(&test.path).await, "may have ended");
    });
}

#[test]
fn wake_does_not_repeat_a_concurrent_step() {
    run_once(World::builder(), 0, async |world| {
        let test = Test::start(world, Shape::BesideStep).await;
        assert_eq!(test.listed(1, &["pause"]).await["is_sleeping"], false);
        test.wake(&test.plan("").await).await;
        test.listed(2, &[]).await;
        test.ended().await;
        assert_eq!(test.uploads.0.load(SeqCst), 1);
    });
}

#[test]
fn job_that_no_member_can_run_is_discarded() {
    for previous in [Kind::of::<OtherKind>, Kind::of::<WithoutJobs>, Kind::of::<Broken>] {
        run_once(World::builder(), 0, async |world| {
            // Only a rollback removes a kind.
            world.next_version([Kind::with::<Trial>(Uploads::default())]);
            let context = world.start(1, [previous()]).await;
            deploy(world, Action::UpgradeAll).await;
            let test = Test::begin(world, &context, Uploads::default(), Shape::Loop).await;
            world.settle().await;
            world.inject(Fault::new(Action::RollbackAll, 0, Duration::ZERO));
            sleep(5 * SECOND).await;

            assert_mentions(&test.wake(&test.plan("").await).await.body, "or discard it");
            let discarded = test.admin.post("calls/discard?status=running").await;
            assert_eq!(discarded.body["count"], 1, "{discarded:?}");
            let erasure = test.admin.get("grains/trial/1/erase").await;
            assert_eq!(json!([erasure["counts"]["jobs"], erasure["counts"]["scheduled"]]), json!([0, 0]));
        });
    }
}
