use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use gristmill::{
    Call, ClusterConfigBuilder, ClusterEvent, ErrorCode, Grain, GrainContext, GrainError, Kind, Reply, RequestError,
    Timing, Undelivered, Unresolved,
};
use gristmill_support::timing::slow_gossip;
use gristmill_testkit::{Add, Fail, Forward, Panic, Probe, Said, Say, Stop, TestCluster, Total, Wait};
use tokio::time::Instant;

const LONG_DEADLINE: Duration = Duration::from_secs(30);

// proves VA-3.1
#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_one_activation() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.held_kind("test")).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let callers: Vec<_> = (0..100)
            .map(|number| {
                let grain = cluster.member(number % 2).context().grain(&identity).deadline(LONG_DEADLINE);
                tokio::spawn(async move { grain.request::<_, Total>(Add { amount: 1 }).await })
            })
            .collect();
        cluster.eventually("it activates", |_| probe.waiting(&identity) == 1).await;
        probe.release(1);
        let mut totals = Vec::new();
        for caller in callers {
            totals.push(caller.await.unwrap().unwrap().value);
        }
        totals.sort_unstable();
        assert_eq!(totals, (1..=100).collect::<Vec<_>>());
        assert_eq!(probe.activations(&identity), 1);
    }
}

// proves VA-3.2
#[tokio::test(start_paused = true)]
async fn requests_to_a_full_mailbox_are_retried() {
    let probe = Probe::new();
    let kind = probe.kind("test").mailbox(NonZeroUsize::MIN);
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    let context = cluster.member(0).context();
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let grain = context.grain(&identity).deadline(LONG_DEADLINE);
        let call = || {
            let grain = grain.clone();
            tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await })
        };
        let running = call();
        cluster.eventually("it runs", |_| probe.waiting(&identity) == 1).await;
        let before = context.metrics().unwrap().retries;
        let others = [call(), call(), call()];
        cluster.eventually("calls are retried", |_| context.metrics().unwrap().retries > before + 4).await;
        probe.release(4);
        for call in [running].into_iter().chain(others) {
            call.await.unwrap().unwrap();
        }
        assert_eq!(probe.turns(&identity), 4, "each ran once");
    }
}

// proves VA-3.2
#[tokio::test(start_paused = true)]
async fn a_full_mailbox_runs_no_further_call() {
    let probe = Probe::new();
    let kind = probe.kind("test").mailbox(NonZeroUsize::MIN);
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let grain = cluster.member(0).context().grain(&identity).deadline(LONG_DEADLINE);
        let running = tokio::spawn({
            let grain = grain.clone();
            async move { grain.request::<_, Said>(Wait {}).await }
        });
        cluster.eventually("it runs", |_| probe.waiting(&identity) == 1).await;
        grain.notify(Say::new("fills the mailbox")).await.unwrap();
        let short = grain.clone().deadline(Duration::from_millis(200));
        // The error depends on whether the deadline expires during an attempt or between two. While the remote node's
        // response is in flight the caller cannot know the outcome, so try again.
        let mut did_not_run = false;
        for _ in 0..10 {
            match short.request::<_, Said>(Say::new("")).await.unwrap_err() {
                RequestError::Overloaded | RequestError::NotDelivered { .. } => did_not_run = true,
                RequestError::DeadlineExceeded { .. } if owner == 1 => continue,
                other => panic!("{other:?}"),
            }
            break;
        }
        assert!(did_not_run);
        probe.release(1);
        running.await.unwrap().unwrap();
        cluster.eventually("only that message ran", |_| probe.turns(&identity) == 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_may_be_infinite() {
    let probe = Probe::new();
    let configure = |builder: ClusterConfigBuilder| builder.request_timeout(Duration::MAX);
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test")).configure(configure).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        for _ in 0..100 {
            let _: Said = cluster.member(0).context().request(&identity, Say::new("")).await.unwrap();
        }
        let grain = cluster.member(0).context().grain(&identity);
        let call = tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await });
        cluster.eventually("it runs", |_| probe.waiting(&identity) == 1).await;
        probe.release(1);
        call.await.unwrap().unwrap();
        cluster.member(0).context().notify(&identity, Say::new("")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_activation_may_take_as_long_as_its_caller_waits() {
    let probe = Probe::new();
    let kind = probe.held_kind("limited").activation_timeout(Duration::from_secs(10));
    let builder = TestCluster::builder().members(2).timing(slow_gossip());
    let cluster = builder.kind(probe.held_kind("test")).kind(kind).start().await;
    for owner in [0, 1] {
        let call = |kind: &str| {
            let identity = cluster.owned_by(owner, kind).next().unwrap();
            let grain = cluster.member(0).context().grain(identity).deadline(LONG_DEADLINE);
            tokio::spawn(async move { grain.request::<_, Said>(Say::new("")).await })
        };
        let slow = call("test");
        let began = Instant::now();
        let failed = call("limited").await.unwrap().unwrap_err();
        assert!(failed.to_string().contains("took longer than 10s"), "{failed}");
        assert_eq!(began.elapsed().as_secs(), 10);
        tokio::time::sleep(LONG_DEADLINE - began.elapsed() - Duration::from_secs(2)).await;
        probe.release(1);
        slow.await.unwrap().unwrap();
    }
}

// proves VA-3.3
#[tokio::test(start_paused = true)]
async fn an_abandoned_call_never_runs() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let grain = cluster.member(0).context().grain(&identity).deadline(LONG_DEADLINE);
        let call = || {
            let grain = grain.clone();
            tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await })
        };
        let running = call();
        cluster.eventually("it runs", |_| probe.waiting(&identity) == 1).await;
        let short = Duration::from_millis(50);
        let error = grain.clone().deadline(short).request::<_, Said>(Say::new("late")).await.unwrap_err();
        // A remote caller cannot know that the call did not run.
        let expected = [RequestError::Overloaded, RequestError::DeadlineExceeded { after: short }];
        assert_eq!(error, expected[owner]);
        let gone = call();
        tokio::task::yield_now().await;
        gone.abort();
        assert!(gone.await.unwrap_err().is_cancelled());
        // This call is handled after all earlier ones.
        let after = tokio::spawn({
            let grain = grain.clone();
            async move { grain.request::<_, Said>(Say::new("after")).await }
        });
        tokio::task::yield_now().await;
        probe.release(1);
        running.await.unwrap().unwrap();
        assert_eq!(after.await.unwrap().unwrap().turn, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_calls_leave_every_grain_reachable() {
    let cluster = TestCluster::builder().members(2).kind(Probe::new().kind("test")).start().await;
    let identities: Vec<_> = cluster.owned_by(0, "test").take(300).collect();
    {
        // All in one poll, so that the task exhausts its Tokio cooperative scheduling budget.
        let owner = cluster.member(0).context();
        let call = |identity| Box::pin(owner.request::<_, Said>(identity, Say::new("")));
        let mut calls: Vec<_> = identities.iter().map(call).collect();
        let waits = poll_fn(|cx| Poll::Ready(calls.iter_mut().all(|call| call.as_mut().poll(cx).is_pending())));
        assert!(waits.await, "no grain has answered yet");
    }
    for identity in identities {
        cluster.member(1).context().request::<_, Said>(identity, Say::new("")).await.unwrap();
    }
}

/// A grain whose dependency is unavailable for two of every three activations.
struct FlakyActivation(Arc<AtomicU32>);

impl Grain for FlakyActivation {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        match self.0.fetch_add(1, Ordering::Relaxed) % 3 {
            2 => Ok(()),
            _ => Err(GrainError::new(ErrorCode::Unavailable, "no database")),
        }
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

/// Counts its calls, and asks each caller to try again.
struct Unavailable(Arc<AtomicU32>);

impl Grain for Unavailable {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Err(GrainError::new(ErrorCode::Unavailable, "busy"))
    }
}

#[tokio::test(start_paused = true)]
async fn transient_activation_failure_is_retried() {
    let activations = Arc::new(AtomicU32::new(0));
    let kind = Kind::new("patient", {
        let activations = Arc::clone(&activations);
        move || FlakyActivation(Arc::clone(&activations))
    });
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "patient").next().unwrap();
        cluster.member(0).context().request::<_, ()>(identity, ()).await.unwrap();
        assert_eq!(activations.swap(0, Ordering::Relaxed), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn backoff_that_outlasts_the_deadline_keeps_the_outcome_known() {
    let attempts = Arc::new(AtomicU32::new(0));
    let kind = Kind::new("busy", {
        let attempts = Arc::clone(&attempts);
        move || Unavailable(Arc::clone(&attempts))
    });
    let cluster = TestCluster::builder().members(2).timing(Timing::lan()).kind(kind).start().await;
    for owner in [0, 1] {
        let grain = cluster.member(0).context().grain(cluster.owned_by(owner, "busy").next().unwrap());
        let call = tokio::spawn(async move { grain.deadline(Duration::from_secs(1)).request::<_, ()>(()).await });
        let wait = gristmill_support::wait::Wait::up_to(LONG_DEADLINE).every(Duration::from_millis(1));
        wait.becomes(async || attempts.load(Ordering::Relaxed), 1).await;
        // The attempt has failed by then, and the shortest backoff has not ended.
        tokio::time::sleep(Duration::from_millis(10)).await;
        tokio::time::advance(Duration::from_secs(1)).await;

        let error = call.await.unwrap().unwrap_err();
        assert!(!error.may_have_run(), "{error}");
        assert_eq!(attempts.swap(0, Ordering::Relaxed), 1);
    }
}

// proves VA-3.4
#[tokio::test(start_paused = true)]
async fn a_failed_activation_is_reported_and_counted() {
    let probe = Probe::new();
    let cluster = TestCluster::builder()
        .members(2)
        .kind(probe.failing_kind("failing"))
        .kind(probe.panicking_kind("panicking"))
        .start()
        .await;
    let context = cluster.member(0).context();
    for (kind, why) in [("failing", "told not to activate"), ("panicking", "panicked")] {
        for owner in [0, 1] {
            let before = context.metrics().unwrap();
            let identity = cluster.owned_by(owner, kind).next().unwrap();
            match context.request::<_, Said>(identity, Say::new("")).await.unwrap_err() {
                RequestError::NotDelivered {
                    reason: Undelivered::Unresolved(Unresolved::ActivationFailed(failure)),
                    attempts: 1,
                } => assert!(failure.contains(why), "{failure}"),
                other => panic!("{other:?}"),
            }
            let after = context.metrics().unwrap();
            assert_eq!((after.unresolved, after.retries), (before.unresolved + 1, before.retries));
        }
    }
    let before = context.metrics().unwrap().unresolved;
    assert!(context.request::<_, Said>(("unknown", "a"), Say::new("")).await.is_err());
    assert_eq!(context.metrics().unwrap().unresolved, before + 1);
}

// proves VA-3.5, CX-1.1, VA-3.2
#[tokio::test(start_paused = true)]
async fn a_request_finds_the_next_activation() {
    for graceful in [false, true] {
        let probe = Probe::new();
        let mut cluster = TestCluster::builder().members(3).kind(probe.kind("test")).start().await;
        let context = cluster.member(0).context().clone();
        let identity = cluster.owned_by(2, "test").next().unwrap();
        let gone = cluster.member(2).id();
        let first: Total = context.request(&identity, Add { amount: 5 }).await.unwrap();
        assert_eq!(first.value, 5);
        if graceful {
            cluster.shutdown(2).await.unwrap();
        } else {
            cluster.crash(2).await;
        }
        let grain = context.grain(&identity).deadline(LONG_DEADLINE).idempotent();
        let again: Total = grain.request(Add { amount: 1 }).await.unwrap();
        assert_eq!(again.value, 1, "a new activation");
        assert_eq!(probe.activations(&identity), 2);
        let cleared =
            |event: &ClusterEvent| matches!(event, ClusterEvent::PidCacheCleared { member, .. } if *member == gone);
        let both = |cluster: &TestCluster| [0, 1].iter().all(|node| cluster.member(*node).count(cleared) == 1);
        cluster.eventually("both members clear their cache entries", both).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rejections_are_not_retried() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let context = cluster.member(0).context();
        match context.request::<_, Said>(&identity, Fail { text: "no".into() }).await.unwrap_err() {
            RequestError::Rejected(error) => {
                assert_eq!((error.code, error.message.as_str()), (ErrorCode::FailedPrecondition, "no"));
            }
            other => panic!("{other:?}"),
        }
        match context.request::<_, Said>(&identity, Total { value: 1 }).await.unwrap_err() {
            RequestError::Rejected(error) => assert_eq!(error.code, ErrorCode::Unimplemented),
            other => panic!("{other:?}"),
        }
        match context.request::<_, Said>(&identity, Panic {}).await.unwrap_err() {
            RequestError::Rejected(error) => assert_eq!(error.code, ErrorCode::Panicked),
            other => panic!("{other:?}"),
        }
        assert_eq!(probe.turns(&identity), 3);
        match context.request::<_, Total>(&identity, Say::new("")).await.unwrap_err() {
            RequestError::UnexpectedReply { expected, .. } => assert_eq!(expected, "gristmill.testkit.Total"),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn grains_call_each_other_across_members() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    let client = cluster.add_client().await;
    let [near, far] = [0, 1].map(|owner| cluster.owned_by(owner, "test").next().unwrap());
    for caller in [0, 1, client] {
        let context = cluster.member(caller).context();
        for (first, second, member) in [(&near, &far, 1), (&far, &near, 0)] {
            let kind = second.kind.clone();
            let identity = second.identity.clone();
            let said: Said = context.request(first, Forward { kind, identity, text: "pass".into() }).await.unwrap();
            assert_eq!((said.text.as_str(), said.member), ("pass", cluster.member(member).id().to_string()));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_call_runs_once_while_grains_stop() {
    let probe = Probe::new();
    let cluster = super::real_time::builder().members(2).kind(probe.kind("test")).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let callers: Vec<_> = (0..20)
            .map(|caller| {
                let grain = cluster.member(caller % 2).context().grain(&identity).deadline(LONG_DEADLINE);
                tokio::spawn(async move {
                    for call in 0..50 {
                        if (caller + call) % 10 == 0 {
                            let _: Said = grain.request(Stop {}).await.unwrap();
                        } else {
                            let _: Total = grain.request(Add { amount: 1 }).await.unwrap();
                        }
                    }
                })
            })
            .collect();
        for caller in callers {
            caller.await.unwrap();
        }
        assert_eq!(probe.turns(&identity), 1_000, "each call ran exactly once");
        assert_eq!(probe.most_alive(&identity), 1);
        assert!(probe.activations(&identity) > 5, "too few deactivations");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_loses_no_local_message() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().kind(probe.kind("test")).start().await;
    let grain = cluster.member(0).context().grain(("test", "a")).deadline(LONG_DEADLINE);
    let mut sent = 0;
    for round in 1..=10 {
        for number in 0..50 {
            if number % 10 == 9 { grain.notify(Stop {}).await } else { grain.notify(Add { amount: 1 }).await }.unwrap();
            sent += 1;
        }
        cluster.eventually("all are handled", |_| probe.turns(("test", "a")) == sent).await;
        if round % 2 == 0 {
            cluster.eventually("the last stop has stopped it", |_| probe.alive(("test", "a")) == 0).await;
        }
    }
    assert!(probe.activations(("test", "a")) >= 5);
}
