//! Calls and reminders for unknown methods, and clock jumps that make reminders due.

use std::time::{Duration, SystemTime};

use gristmill::{ClusterEvent, ErrorCode, GrainContext, GrainError, RequestError};
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[gristmill::grain]
trait Alarm {
    async fn tomorrow(&mut self, method: String, context: &GrainContext) -> Result<(), GrainError>;
    async fn days_ahead(&mut self, context: &GrainContext) -> Result<u64, GrainError>;
    async fn pass_on(&mut self, context: &GrainContext) -> Result<(), GrainError>;
}

struct Bell;

impl Alarm for Bell {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn tomorrow(&mut self, method: String, context: &GrainContext) -> Result<(), GrainError> {
        Ok(context.remind(&method, DAY).await.map(drop)?)
    }

    async fn days_ahead(&mut self, context: &GrainContext) -> Result<u64, GrainError> {
        Ok((context.time_of_day() + DAY / 2).duration_since(SystemTime::now()).unwrap().as_secs() / DAY.as_secs())
    }

    async fn pass_on(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        Ok(context.cluster().grain(("alarm", "other")).request_encoded("none", Default::default()).await.map(drop)?)
    }
}

async fn start(members: usize) -> TestCluster {
    TestCluster::builder().members(members).kind(Bell::kind(|| Bell)).start().await
}

#[tokio::test(start_paused = true)]
async fn only_an_unknown_method_is_reported_as_not_run() {
    let cluster = start(2).await;
    for (member, (method, has_run)) in cluster.running().flat_map(|it| [(it, ("none", false)), (it, ("pass_on", true))])
    {
        let error =
            member.context().grain(("alarm", "a")).request_encoded(method, Default::default()).await.unwrap_err();
        assert_eq!(error.may_have_run(), has_run, "{error}");
        assert!(
            matches!(error, RequestError::Rejected(it) if it.code == ErrorCode::Unimplemented && it.details.is_empty())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn clock_jump_fires_a_due_reminder() {
    let cluster = start(1).await;
    let context = cluster.member(0).context();
    let alarm = AlarmClient::new(cluster.member(0).context(), "a");
    alarm.tomorrow(Bell::DAYS_AHEAD.into()).await.unwrap();
    assert_eq!(alarm.days_ahead().await, Ok(0));
    cluster.jump(DAY * 30);
    assert_eq!(alarm.days_ahead().await, Ok(30));
    cluster.eventually("the reminder has fired", |_| context.metrics().unwrap().reminders == 1).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_reminder_is_reported_and_retried_with_backoff() {
    let mut cluster = start(1).await;
    AlarmClient::new(cluster.member(0).context(), "a").tomorrow("none".into()).await.unwrap();
    let tries_after = async |cluster: &TestCluster, time| {
        cluster.jump(time);
        sleep(Duration::from_secs(2)).await;
        cluster.member(0).count(|it| matches!(it, ClusterEvent::UnknownReminder { method, .. } if method == "none"))
    };
    for (time, tries) in [(DAY, 1), (DAY / 100, 1), (DAY / 100, 1), (DAY / 24, 2)] {
        assert_eq!(tries_after(&cluster, time).await, tries);
    }
    // The new member is drained, so that the first one takes the reminder.
    let other = cluster.add_member().await;
    cluster.member(0).context().operator("test").drain(cluster.member(other).id()).await.unwrap();
    assert_eq!(tries_after(&cluster, DAY / 100).await, 3);
}

#[tokio::test(start_paused = true)]
async fn error_with_idempotency_key_reports_that_the_call_ran() {
    let cluster = start(1).await;
    let error = AlarmClient::new(cluster.member(0).context(), "a").once("key").pass_on().await.unwrap_err();
    assert!(error.may_have_run() && matches!(error, RequestError::Rejected(_)), "{error}");
}
