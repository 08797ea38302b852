//! Reports, drains, and the outgoing calls of a leaving member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::report::{Outcome, ReportError, Wanted, is_drained};
use gristmill::{
    ClusterContext, ClusterEvent, ClusterIdentity, DeactivationReason, GrainError, Operation, OperatorError,
    RequestError, Timing, Turn, Unhealthy,
};
use gristmill_testkit::{Fail, Panic, Probe, Said, Say, TestCluster, Wait};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, advance, sleep};

async fn start(members: usize) -> (TestCluster, Probe) {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(members).timing(Timing::lan()).kind(probe.kind("echo"));
    (cluster.start().await, probe)
}

fn context(cluster: &TestCluster, node: usize) -> ClusterContext {
    cluster.member(node).context().clone()
}

async fn say(context: &ClusterContext, grain: impl Into<ClusterIdentity>) -> Result<Said, RequestError> {
    context.request(grain, Say::new("hello")).await
}

/// Starts a call from one node to a grain on another, which blocks until the probe releases it.
async fn held(cluster: &TestCluster, probe: &Probe, from: usize, to: usize) -> (ClusterIdentity, JoinHandle<bool>) {
    let name = cluster.owned_by(to, "echo").next().unwrap();
    let grain = context(cluster, from).grain(&name).deadline(Duration::from_secs(600));
    let wait = gristmill_messages::full_name::<Wait>();
    let call = tokio::spawn(async move { grain.request_encoded(wait, Default::default()).await.is_ok() });
    cluster.eventually("it waits", |_| probe.waiting(&name) == 1).await;
    (name, call)
}

#[tokio::test(start_paused = true)]
async fn client_reports_its_calls_through_a_member() {
    let (mut cluster, _probe) = start(1).await;
    let client = cluster.add_client().await;
    let member = context(&cluster, 0);
    let client = context(&cluster, client);
    say(&client, ("echo", "a")).await.unwrap();
    say(&client, ("no such kind", "a")).await.unwrap_err();
    client.notify(("echo", "a"), Say::new("")).await.unwrap();
    client.request::<_, Said>(("echo", "b"), Panic {}).await.unwrap_err();
    client.request::<_, Said>(("echo", "c"), Wait {}).await.unwrap_err();
    tokio::time::timeout(Duration::from_secs(1), say(&client, ("echo", "c"))).await.unwrap_err();

    assert!(member.report(Wanted::default()).await.clients().eq([client.id()]));
    let report = member.report_through(member.id(), client.id(), Wanted::default().minutes_from(0)).await.unwrap();
    let panic = member.grain_report(("echo", "b")).await.unwrap().failures.remove(0).text;
    assert!(panic.starts_with("the grain panicked: ") && !panic.ends_with("see the log"), "{panic}");
    let outcomes = [Outcome::Ok, Outcome::Sent, Outcome::Failed, Outcome::DeadlineExceeded, Outcome::Cancelled];
    let calls = &report.calls["echo"];
    assert_eq!((outcomes.map(|it| calls.of(it)), calls.total(), calls.time().as_secs()), ([1; 5], 5, 6));
    assert_eq!(report.calls["(unknown)"].of(Outcome::NotDelivered), 1);
    assert_eq!(report.minutes.iter().map(|minute| minute.calls["echo"].total()).sum::<u64>(), 5);
    assert_eq!((&*report.failures[0].grain.identity, report.failures[0].outcome()), ("c", Outcome::DeadlineExceeded));
}

#[tokio::test(start_paused = true)]
async fn a_report_has_version_pauses_and_events() {
    let (mut cluster, _probe) = start(2).await;
    let newest = cluster.add_member_with(|config| config.version("2.14.1")).await;
    let dead = context(&cluster, 1).address().to_string();
    cluster.crash(1).await;
    cluster.eventually("the crash is detected", TestCluster::all_agree).await;
    advance(Duration::from_millis(900)).await;
    sleep(Duration::from_secs(1)).await;
    let report =
        context(&cluster, 0).report_of(cluster.member(newest).id(), Wanted::default().notes_after(0)).await.unwrap();
    assert_eq!((&*report.version, report.pauses.count), ("2.14.1", 1));
    assert!((650..=900).contains(&report.pauses.last), "{:?}", report.pauses);
    assert!(report.notes.iter().any(|note| note.about == dead && note.text == "is dead" && note.at < report.at));
    assert!(report.sightings.iter().map(|it| (&it.address, it.status())).eq([(&dead, gristmill::MemberStatus::Dead)]));
}

#[tokio::test(start_paused = true)]
async fn owner_reports_a_busy_grain() {
    let (mut cluster, probe) = start(3).await;
    let asker = context(&cluster, 0);
    let name = cluster.owned_by(1, "echo").next().unwrap();
    assert_eq!((asker.grain_report(&name).await.unwrap().activation, probe.activations(&name)), (None, 0));
    asker.request::<_, Said>(&name, Fail { text: "no paper".into() }).await.unwrap_err();
    let _call = held(&cluster, &probe, 0, 1).await;
    asker.notify(&name, Say::new("")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let report = asker.grain_report(&name).await.unwrap();
    let activation = report.activation.unwrap();
    assert_eq!((&*report.owner, report.hosts), (context(&cluster, 1).address().as_str(), 3));
    assert_eq!((activation.is_busy, activation.waiting, activation.mailbox), (true, 1, 1_000));
    assert!(report.failures[0].text.contains("no paper"));
    assert_eq!(report.former_owner.map(|it| (it.address, it.has_gone)), Some((asker.address().to_string(), false)));

    cluster.crash(1).await;
    cluster.eventually("the crash is detected", TestCluster::all_agree).await;
    let former = asker.grain_report(&name).await.unwrap().former_owner.unwrap();
    assert_eq!((former.address, former.has_died), (report.owner, true));
    assert_eq!(asker.grain_report(("no", "a")).await, Err(ReportError::UnknownKind("no".into())));
}

#[gristmill::grain]
trait Planner {
    async fn plan(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

struct Diary;

impl Planner for Diary {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn plan(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.after(Duration::from_secs(900)).send(PlannerClient::new(turn.cluster(), "other").plan());
        Ok(turn.remind_every(Self::PLAN, Duration::from_secs(600)).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn report_lists_stored_calls_after_deactivation() {
    let cluster = TestCluster::builder().members(1).kind(Diary::kind(|| Diary)).start().await;
    let context = context(&cluster, 0);
    PlannerClient::new(&context, "a").plan().await.unwrap();
    context.operator("oncall").end(("planner", "a")).await.unwrap();
    cluster
        .eventually("the grain deactivates", |it| {
            it.member(0).saw(|it| matches!(it, ClusterEvent::ActivationTerminated { .. }))
        })
        .await;
    let stored = context.grain_report(("planner", "a")).await.unwrap().stored;
    assert!(stored.reminders.iter().map(|it| (&*it.method, it.period)).eq([("plan", 600_000)]));
    assert!(stored.calls.iter().map(|it| (&*it.grain.identity, &*it.method)).eq([("other", "plan")]));
}

/// Runs in simulated time. `--bench operating` does the same over sockets.
#[tokio::test(start_paused = true)]
async fn draining_and_hosting_fail_no_call() {
    let (mut cluster, probe) = start(5).await;
    cluster.add_client().await;
    let mut callers = JoinSet::new();
    let done = Arc::new(AtomicBool::new(false));
    for context in (0..6).map(|node| context(&cluster, node)) {
        let done = Arc::clone(&done);
        callers.spawn(async move {
            for number in (0..50).cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                let begun = Instant::now();
                say(&context, ("echo", number.to_string())).await.unwrap();
                assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
                sleep(Duration::from_millis(5)).await;
            }
        });
    }
    // Drained first by a client, then by the member itself. Member 0 is the seed.
    for (by, node) in [(5, 2), (0, 0)] {
        let operator = context(&cluster, by).operator("oncall").reason("disk");
        let member = context(&cluster, node);
        let grains = async || member.report(Wanted::default()).await.grains.values().sum::<u64>();
        sleep(Duration::from_secs(1)).await;
        let first = member.id();
        let plan = operator.plan_drain(member.id()).await.unwrap();
        assert_eq!((plan.grains, plan.takers.len()), (grains().await, 4));
        let drained = operator.drain(first).await.unwrap().id;
        sleep(Duration::from_secs(1)).await;
        assert_eq!((member.id(), grains().await, member.health()), (drained, 0, Ok(())));
        assert!(drained != first && is_drained(member.topology().member(drained).unwrap()));
        assert_eq!(operator.drain(drained).await.unwrap().id, drained);
        let hosts = operator.host(drained).await.unwrap().id;
        assert!(context(&cluster, by).topology().member(hosts).unwrap().kinds.contains("echo"));
        let is_drain_command =
            |it: &_| matches!(it, ClusterEvent::Ordered { operation: Operation::Drain, user, .. } if user == "oncall");
        assert_eq!(cluster.member(node).count(is_drain_command), 1);
    }
    done.store(true, Ordering::Relaxed);
    callers.join_all().await;
    assert!((0..50).all(|number| probe.most_alive(("echo", number.to_string())) == 1));
}

#[tokio::test(start_paused = true)]
async fn a_long_call_outlasts_its_members_drain() {
    let (cluster, probe) = start(2).await;
    let (_, call) = held(&cluster, &probe, 1, 0).await;
    let member = context(&cluster, 1);
    member.operator("oncall").drain(member.id()).await.unwrap();
    sleep(Duration::from_secs(100)).await;
    probe.release(1);
    assert!(call.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn last_host_is_not_drained_and_hosting_can_resume() {
    let (mut cluster, _probe) = start(2).await;
    let first = context(&cluster, 0);
    let second = context(&cluster, 1);
    let drained = first.operator("oncall").drain(second.id()).await.unwrap().id;
    let refused = OperatorError::LastHost { kinds: vec!["echo".into()] };
    assert_eq!(first.operator("oncall").drain(first.id()).await, Err(refused));
    cluster.shutdown(0).await.unwrap();
    second.operator("oncall").host(drained).await.unwrap();
    say(&second, ("echo", "a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_a_drain_stays_graceful() {
    let (mut cluster, probe) = start(2).await;
    let (name, call) = held(&cluster, &probe, 0, 1).await;
    let member = context(&cluster, 1);
    let operator = context(&cluster, 0).operator("oncall");
    let id = member.id();
    let drain = tokio::spawn(async move { operator.drain(id).await });
    cluster.eventually("it drains", |_| member.health() == Err(Unhealthy::Returning)).await;
    let (ended, ()) = tokio::join!(cluster.shutdown(1), async {
        sleep(Duration::from_secs(1)).await;
        probe.release(1);
    });
    assert_eq!((ended, call.await.unwrap(), probe.deactivations(&name).len()), (Ok(()), true, 1));
    assert_ne!(probe.deactivations(&name), [DeactivationReason::Unresponsive]);
    assert!(matches!(drain.await.unwrap(), Err(OperatorError::NotBack(_))));
    assert_eq!(say(&member, &name).await, Err(RequestError::NotRunning));
}

#[tokio::test(start_paused = true)]
async fn a_leaving_member_awaits_its_own_calls() {
    let (mut cluster, probe) = start(2).await;
    let (name, call) = held(&cluster, &probe, 1, 0).await;
    let member = context(&cluster, 1);
    let (ended, ()) = tokio::join!(cluster.shutdown(1), async {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(say(&member, &name).await, Err(RequestError::NotRunning));
        probe.release(1);
    });
    assert_eq!((ended, call.await.unwrap()), (Ok(()), true));
}

#[tokio::test(start_paused = true)]
async fn a_partition_during_a_drain_runs_nothing_twice() {
    for members in [2, 3] {
        let (cluster, probe) = start(members).await;
        cluster.settled().await;
        let (name, _call) = held(&cluster, &probe, 1, 0).await;
        let member = context(&cluster, 0);
        let drain = tokio::spawn(async move { member.operator("oncall").drain(member.id()).await });
        sleep(Duration::from_secs(1)).await;
        cluster.partition([0], 1..members);
        while say(&context(&cluster, 1), &name).await.is_err() {}
        assert_eq!(probe.most_alive(&name), 1);
        cluster.heal();
        drain.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn draining_all_at_once_leaves_a_host() {
    let (cluster, _probe) = start(3).await;
    let drain = async |node| context(&cluster, node).operator("oncall").drain(cluster.member(node).id()).await;
    assert!(futures_util::future::join_all((0..3).map(drain)).await.iter().any(Result::is_err));
    sleep(Duration::from_secs(60)).await;
    assert!(cluster.all_agree(), "{}", cluster.describe());
    say(&context(&cluster, 0), ("echo", "a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn drain_reports_the_grains_it_cut_off() {
    let (cluster, probe) = start(2).await;
    let _call = held(&cluster, &probe, 0, 1).await;
    let operator = context(&cluster, 0).operator("oncall").grace(Duration::from_secs(2));
    assert_eq!(operator.drain(cluster.member(1).id()).await.unwrap().cut_off, 1);
}

#[tokio::test(start_paused = true)]
async fn a_restart_during_a_drain_is_reported_at_once() {
    let (mut cluster, probe) = start(3).await;
    let _call = held(&cluster, &probe, 0, 1).await;
    let member = context(&cluster, 1);
    let operator = context(&cluster, 0).operator("oncall");
    let (drained, restarted_at) = tokio::join!(operator.drain(member.id()), restart_while_returning(&mut cluster, 1));

    let error = drained.unwrap_err().to_string();
    let id = cluster.member(1).id();
    assert!(error.contains(&format!("restarted or rejoined as {id}")), "{error}");
    assert!(restarted_at.elapsed() < Duration::from_secs(1));
    operator.drain(id).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restart_completes_the_command_to_host() {
    let (mut cluster, _probe) = start(3).await;
    let operator = context(&cluster, 0).operator("oncall");
    let drained = operator.drain(cluster.member(1).id()).await.unwrap().id;
    cluster.eventually("it is ready", |cluster| cluster.member(1).context().health().is_ok()).await;
    let (hosts, restarted_at) = tokio::join!(operator.host(drained), restart_while_returning(&mut cluster, 1));

    assert_eq!(hosts.unwrap().id, cluster.member(1).id());
    assert!(restarted_at.elapsed() < Duration::from_secs(1));
}

/// Restarts a member once it has begun a command. Returns the time at which it was back.
async fn restart_while_returning(cluster: &mut TestCluster, node: usize) -> Instant {
    let member = context(cluster, node);
    cluster.eventually("it leaves", |_| member.health() == Err(Unhealthy::Returning)).await;
    cluster.restart(node).await;
    Instant::now()
}
