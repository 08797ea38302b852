//! A deploy changes a step that has paid. The job neither pays again nor sends its fallback.

use std::future::pending;
use std::time::Duration;

use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{Kind, Turn};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};

use crate::{SECOND, becomes, builder, deploy_all, rows, stored};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Purse(u64);

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("too little")]
struct TooLittle;

#[gristmill::grain]
impl Purse {
    fn add(&mut self, cents: u64) -> u64 {
        self.0 += cents;
        self.0
    }

    fn spend(&mut self, cents: u64) -> Result<u64, TooLittle> {
        self.0 = self.0.checked_sub(cents).ok_or(TooLittle)?;
        Ok(self.0)
    }

    fn has(&self, cents: u64) -> Result<u64, TooLittle> {
        if self.0 < cents { Err(TooLittle) } else { Ok(self.0) }
    }

    fn close(&mut self) {}
}

/// A version of the step "pay". Most of them move money from the purse "m" to "n".
#[derive(Debug, Clone, Copy)]
enum Version {
    Transfer {
        to: &'static str,
        cents: u64,
    },
    Reordered,
    /// The last argument requires that this purse has so much.
    Condition(&'static str, u64),
    /// The first argument is a condition, which is also visited first.
    LeadingCondition,
    /// The results have the same types.
    OtherMethod,
    Call {
        cents: u64,
    },
    CallWithOtherResult,
    Step,
    Update,
}

const TRANSFER: Version = Version::Transfer { to: "n", cents: 3 };
const CALL: Version = Version::Call { cents: 3 };

#[derive(Default, Clone, Serialize, Deserialize)]
struct Bill {
    is_delivered: bool,
    log: Vec<String>,
}

#[gristmill::grain]
impl Bill {
    fn issue(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().collect()).or(turn.me().note("fallback".into()));
    }

    async fn collect(job: &Job<Self>, version: &Version) -> Result<(), TooLittle> {
        let left = pay(job, *version).await?;
        job.until("delivery", Duration::MAX, |bill| bill.is_delivered.then_some(())).await;
        job.update("note", move |bill, _| bill.note(format!("{left} left"))).await;
        Ok(())
    }

    fn deliver(&mut self) {
        self.is_delivered = true;
    }

    fn note(&mut self, line: String) {
        self.log.push(line);
    }

    fn log(&self) -> Vec<String> {
        self.log.clone()
    }
}

/// Returns what the payer has left.
async fn pay(job: &Job<Bill>, version: Version) -> Result<u64, TooLittle> {
    let purse = |name: &str| PurseClient::new(job, name);
    let spend = purse("m").spend(3);
    let add = purse("n").add(3);
    Ok(match version {
        Version::Transfer { to, cents } => {
            job.atomically("pay", (purse("m").spend(cents), purse(to).add(cents))).await?.0
        }
        Version::Reordered => job.atomically("pay", (add, spend)).await?.1,
        Version::Condition(name, cents) => job.atomically("pay", (spend, add, purse(name).has(cents))).await?.0,
        Version::LeadingCondition => job.atomically("pay", (purse("a").has(0), spend, add)).await?.1,
        Version::OtherMethod => job.atomically("pay", (spend, purse("a").spend(0))).await?.0,
        Version::Call { cents } => job.call("pay", purse("m").spend(cents)).await?,
        Version::CallWithOtherResult => job.call("pay", purse("m").close()).await.map_or(0, |()| 0),
        Version::Step => job.step("pay", |_| async { Ok(0) }).await,
        Version::Update => job.update("pay", |_, _| 0).await,
    })
}

struct Scene {
    cluster: TestCluster,
    bill: BillClient,
}

impl Scene {
    async fn start(version: Version) -> Self {
        let cluster = builder().members(1).start().await;
        let bill = BillClient::new(cluster.member(0).context(), "one");
        let mut scene = Self { cluster, bill };
        scene.deploy(version).await;
        scene.payer().add(10).await.unwrap();
        scene
    }

    /// The job has paid, and waits.
    async fn recorded(version: Version) -> Self {
        let scene = Self::start(version).await;
        scene.bill.issue().await.unwrap();
        becomes(|| scene.has_recorded("delivery"), true).await;
        scene
    }

    /// The job has paid, but its member crashes before it records that.
    async fn unrecorded(version: Version, next: Version) -> Self {
        let mut scene = Self::start(version).await;
        scene.cluster.storage().after(|operation| async move {
            match operation {
                StorageOperation::CommitAll(_) => pending().await,
                StorageOperation::Commit(it) if it.state.as_ref().is_some_and(|it| it.grain.kind == "purse") => {
                    pending().await
                }
                _ => Ok(()),
            }
        });
        scene.bill.issue().await.unwrap();
        becomes(|| stored(&scene.cluster, "purse", "m"), Some("7".into())).await;
        scene.cluster.crash(1).await;
        scene.cluster.storage().heal();
        assert!(!scene.has_recorded("pay").await);

        scene.cluster.add_member_with(|config| config.kind(Kind::of::<Purse>()).kind(Kind::with::<Bill>(next))).await;
        scene.cluster.eventually("all agree", TestCluster::all_agree).await;
        scene
    }

    async fn deploy(&mut self, version: Version) {
        deploy_all(&mut self.cluster, [Kind::of::<Purse>(), Kind::with::<Bill>(version)]).await;
    }

    fn payer(&self) -> PurseClient {
        PurseClient::new(self.cluster.member(0).context(), "m")
    }

    async fn has_recorded(&self, step: &str) -> bool {
        rows(&self.cluster, b'J').await.iter().any(|row| String::from_utf8_lossy(row).contains(step))
    }

    /// The failed attempts of the job, if it is held.
    async fn held_attempts(&self) -> Option<u32> {
        let failing = self.cluster.member(0).context().durable_calls(DurableCallStatus::Failing).page(1).await.unwrap();
        let job = failing.calls.first()?;
        job.last_error()?.contains("DIVERGED").then(|| job.attempts())
    }

    async fn deliver(&self) {
        self.bill.deliver().idempotent().deadline(120 * SECOND).await.unwrap();
    }

    async fn assert_held_until_rollback(mut self, old: Version) {
        self.deliver().await;
        for _ in 0..3 {
            let attempts = self.held_attempts().await;
            becomes(async || (self.held_attempts().await > attempts, self.bill.log().await), (true, Ok(vec![]))).await;
            self.cluster.jump(2 * DAY);
        }
        assert!(self.has_recorded(r#"{"Ok":"#).await, "the stored reply expires, so the job needs a record");
        self.deploy(old).await;
        self.assert_completes().await;
    }

    async fn assert_completes(self) {
        self.deliver().await;
        becomes(|| self.bill.log(), Ok(vec!["7 left".into()])).await;
        assert_eq!(self.payer().has(0).await.unwrap(), 7);
    }
}

async fn assert_record_is_held(old: Version, new: Version) {
    println!("{old:?} becomes {new:?}");
    let mut scene = Scene::recorded(old).await;
    scene.deploy(new).await;
    scene.assert_held_until_rollback(old).await;
}

async fn assert_unrecorded_call_is_held(old: Version, new: Version) {
    println!("{old:?} becomes {new:?}");
    Scene::unrecorded(old, new).await.assert_held_until_rollback(old).await;
}

#[tokio::test(start_paused = true)]
async fn added_or_removed_condition_holds_the_job() {
    for name in ["a", "z"] {
        assert_record_is_held(TRANSFER, Version::Condition(name, 0)).await;
        assert_record_is_held(Version::Condition(name, 0), TRANSFER).await;
    }
}

#[tokio::test(start_paused = true)]
async fn record_that_decodes_as_other_parts_holds_the_job() {
    assert_record_is_held(TRANSFER, Version::OtherMethod).await;
}

#[tokio::test(start_paused = true)]
async fn record_of_another_type_holds_the_job() {
    for new in [Version::CallWithOtherResult, Version::Step, Version::Update, TRANSFER] {
        assert_record_is_held(CALL, new).await;
    }
}

#[tokio::test(start_paused = true)]
async fn results_keep_their_parts_in_another_order() {
    for new in [Version::Reordered, Version::Transfer { to: "a", cents: 4 }] {
        let mut scene = Scene::recorded(TRANSFER).await;
        scene.deploy(new).await;
        scene.assert_completes().await;
    }
}

#[tokio::test(start_paused = true)]
async fn unrecorded_call_with_other_parts_holds_the_job() {
    // The condition is visited first or last, refuses, or makes the call invalid.
    for (name, cents) in [("a", 0), ("z", 0), ("a", 1), ("m", 0)] {
        assert_unrecorded_call_is_held(TRANSFER, Version::Condition(name, cents)).await;
    }
    assert_unrecorded_call_is_held(Version::Condition("a", 0), TRANSFER).await;
    assert_unrecorded_call_is_held(TRANSFER, Version::OtherMethod).await;
}

#[tokio::test(start_paused = true)]
async fn unrecorded_call_with_other_arguments_keeps_its_result() {
    let transfer = |to, cents| Version::Transfer { to, cents };
    Scene::unrecorded(transfer("a", 3), transfer("a", 4)).await.assert_completes().await;
    Scene::unrecorded(CALL, Version::Call { cents: 4 }).await.assert_completes().await;
}

#[tokio::test(start_paused = true)]
async fn unrecorded_call_is_found_behind_a_leading_condition() {
    assert_unrecorded_call_is_held(TRANSFER, Version::LeadingCondition).await;
    assert_unrecorded_call_is_held(Version::LeadingCondition, TRANSFER).await;
}

#[tokio::test(start_paused = true)]
async fn unrecorded_call_is_found_in_each_of_its_changes() {
    Scene::unrecorded(TRANSFER, Version::Transfer { to: "n", cents: 4 }).await.assert_completes().await;
}
