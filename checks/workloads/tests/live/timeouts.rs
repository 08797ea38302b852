//! A call that gets no answer has its cause in its error or in the log.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{CallError, ClusterContext, GrainContext, GrainError, Kind, RequestError, Turn};
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_testkit::TestCluster;
use gristmill_testkit::internal::Action;
use serde::{Deserialize, Serialize};
use tokio::join;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{MINUTE, SECOND, inject, run};

const MOMENT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);
const UNANSWERED: &str = "a call got no answer";

#[derive(Default, Clone, Serialize, Deserialize)]
struct Desk {
    jobs: u32,
}

#[gristmill::grain]
impl Desk {
    async fn ask(&mut self, other: String, time: Duration, turn: &Turn<Self>) -> Result<(), CallError> {
        sleep(MOMENT).await;
        DeskClient::new(turn.cluster(), other).work(time).await
    }

    async fn ask_briefly(&mut self, other: String, turn: &Turn<Self>) -> Result<(), CallError> {
        DeskClient::new(turn.cluster(), other).work(MINUTE).deadline(SECOND).await
    }

    /// Abandons its call, and keeps the grain busy until just before the deadline.
    async fn give_up(&mut self, other: String, turn: &Turn<Self>) {
        sleep(MOMENT).await;
        timeout(SECOND * 4, DeskClient::new(turn.cluster(), other).work(Duration::ZERO)).await.unwrap_err();
        sleep(MOMENT * 7).await;
    }

    async fn consult(&mut self, other: String, turn: &Turn<Self>) -> Result<u32, CallError> {
        DeskClient::new(turn.cluster(), other).count_slowly().await
    }

    async fn count_slowly(&self) -> u32 {
        sleep(MOMENT * 48).await;
        self.jobs
    }

    async fn work(&mut self, time: Duration) {
        sleep(time).await;
        self.jobs += 1;
    }
}

#[gristmill::grain]
trait Clerk {
    async fn ask(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError>;
    async fn work(&mut self) -> Result<(), GrainError>;
    async fn flake(&mut self) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Office {
    has_failed: bool,
}

impl Clerk for Office {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if context.identity().identity == "sleepy" {
            sleep(MINUTE).await;
        }
        Ok(())
    }

    async fn ask(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError> {
        sleep(MOMENT).await;
        Ok(ClerkClient::new(context.cluster(), other).work().await?)
    }

    async fn work(&mut self) -> Result<(), GrainError> {
        Ok(())
    }

    async fn flake(&mut self) -> Result<(), GrainError> {
        if std::mem::replace(&mut self.has_failed, true) {
            sleep(MINUTE).await;
        }
        Err(GrainError::new(gristmill::ErrorCode::Unavailable, "the printer is jammed"))
    }
}

async fn start() -> TestCluster {
    capture_log();
    let builder = TestCluster::builder().members(2).configure(|config| config.request_timeout(TIMEOUT));
    builder.kind(Kind::of::<Desk>()).kind(Office::kind(Office::default)).start().await
}

fn desk(context: &ClusterContext, name: &str) -> DeskClient {
    DeskClient::new(context, name)
}

/// A name on member 0, and another one on this member.
fn pair(cluster: &TestCluster, kind: &str, member: usize) -> [String; 2] {
    [cluster.owned_by(0, kind).next(), cluster.owned_by(member, kind).nth(1)].map(|it| it.unwrap().identity)
}

async fn log() -> String {
    sleep(SECOND * 2).await;
    take_log()
}

#[track_caller]
fn assert_line(text: &str, parts: &[&str]) {
    assert!(text.lines().any(|line| parts.iter().all(|part| line.contains(part))), "no {parts:?} in: {text}");
}

/// One of the calls may succeed, once the other has failed.
fn assert_deadlock<E: ToString>(results: [Result<(), E>; 2], kind: &str, [a, b]: &[String; 2]) {
    let parts = ["deadlock", &format!("{kind}/{a}"), &format!("{kind}/{b}"), "ask`", "work`"];
    assert!(results.iter().any(Result::is_err));
    for error in results.into_iter().filter_map(Result::err) {
        assert_line(&error.to_string(), &parts);
    }
    assert_line(&take_log(), &parts);
}

#[tokio::test(start_paused = true)]
async fn struct_grains_that_await_each_other_are_named() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    for member in [0, 1] {
        let names @ [a, b] = &pair(&cluster, "desk", member);
        let ask = async |from, to: &str| desk(context, from).ask(to.to_owned(), Duration::ZERO).await;
        let begun = Instant::now();
        assert_deadlock(join!(ask(a, b), ask(b, a)).into(), "desk", names);
        assert!(begun.elapsed() < TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn trait_grains_that_await_each_other_are_named() {
    let mut cluster = start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context();
    for member in [0, 1] {
        let names @ [a, b] = &pair(&cluster, "clerk", member);
        let ask = async |from: &str, to: &str| ClerkClient::new(context, from).ask(to.to_owned()).await;
        assert_deadlock(join!(ask(a, b), ask(b, a)).into(), "clerk", names);
    }
}

#[tokio::test(start_paused = true)]
async fn long_wait_is_no_deadlock() {
    let cluster = start().await;
    let a = desk(cluster.member(0).context(), "a");
    let b = desk(cluster.member(0).context(), "b");
    let ask_a = async || b.ask("a".into(), Duration::ZERO).await.unwrap();
    join!(a.give_up("b".into()), ask_a()).0.unwrap();
    join!(a.consult("b".into()), ask_a()).0.unwrap();
    join!(a.ask("c".into(), MOMENT * 47), ask_a()).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn log_has_each_wait_of_a_longer_ring() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let ring = [["a", "b"], ["b", "c"], ["c", "a"]];
    join_all(ring.map(async |[from, to]| desk(context, from).ask(to.into(), MOMENT).await)).await;
    let log = log().await;
    for [from, to] in ring {
        assert_line(&log, &[UNANSWERED, &format!("grain=desk/{to}"), &format!("`ask` of desk/{from}")]);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_names_the_call_that_the_method_awaited() {
    let cluster = start().await;
    let error = desk(cluster.member(0).context(), "a").ask_briefly("b".into()).await.unwrap_err();
    assert_line(&error.to_string(), &["ABORTED", "no answer within 1s", "desk/a was waiting for `work` of desk/b"]);
}

#[tokio::test(start_paused = true)]
async fn log_names_the_slow_turn_ahead_of_a_call() {
    let cluster = start().await;
    let errors = [RequestError::Overloaded, RequestError::DeadlineExceeded { after: TIMEOUT }];
    for (name, error) in pair(&cluster, "desk", 1).iter().zip(errors) {
        let desk = desk(cluster.member(0).context(), name);
        desk.work(MINUTE).one_way().await.unwrap();
        assert_eq!(desk.consult("c".into()).await, Err(CallError::Failed(error)));
        assert_line(&log().await, &[UNANSWERED, "consult", "has been running `work` for 5"]);
    }
}

#[tokio::test(start_paused = true)]
async fn log_names_slow_reads() {
    let cluster = start().await;
    let desk = desk(cluster.member(0).context(), "a");
    let (slow, expired) = join!(desk.count_slowly(), desk.count_slowly().deadline(SECOND));
    assert!(slow.is_ok() && expired.is_err());
    assert_line(&log().await, &[UNANSWERED, "has reads in flight"]);
}

#[tokio::test(start_paused = true)]
async fn log_names_a_slow_activation() {
    let cluster = start().await;
    for member in [0, 1] {
        ClerkClient::new(cluster.member(member).context(), "sleepy").work().await.unwrap_err();
        assert_line(&log().await, &[UNANSWERED, "clerk/sleepy", "waits for its activation"]);
    }
}

#[tokio::test(start_paused = true)]
async fn log_keeps_the_failure_of_an_earlier_attempt() {
    let cluster = start().await;
    let result = ClerkClient::new(cluster.member(0).context(), "a").flake().await;
    assert_eq!(result, Err(RequestError::DeadlineExceeded { after: TIMEOUT }));
    assert_line(&log().await, &[UNANSWERED, "the printer is jammed"]);
}

#[tokio::test(start_paused = true)]
async fn log_names_a_member_that_does_not_respond() {
    let cluster = start().await;
    let desk = desk(cluster.member(0).context(), &pair(&cluster, "desk", 1)[1]);
    desk.work(Duration::ZERO).await.unwrap();
    cluster.stall(1);
    desk.work(Duration::ZERO).deadline(MOMENT).await.unwrap_err();
    assert_line(&log().await, &[UNANSWERED, cluster.member(1).context().address().as_str(), "its member does not"]);
}

#[test]
fn log_names_a_slow_commit() {
    run(async |world| {
        capture_log();
        let desk = desk(&world.start(1, [Kind::of::<Desk>()]).await, "a");
        desk.work(Duration::ZERO).await.unwrap();
        inject(world, Action::Outage, 0, SECOND * 3).await;
        desk.work(Duration::ZERO).deadline(MOMENT).await.unwrap_err();
        assert_line(&log().await, &[UNANSWERED, "waits for a commit"]);
    });
}

#[tokio::test(start_paused = true)]
async fn many_timeouts_do_not_flood_the_log() {
    let cluster = start().await;
    let desk = desk(cluster.member(0).context(), "a");
    join_all((0..100).map(async |_| desk.work(MINUTE).await.unwrap_err())).await;
    sleep(SECOND * 2).await;
    assert_eq!(count_logged(UNANSWERED), 10);
}
