//! The results and the cancellation of child jobs.

use gristmill::durable::{ChildError, Job, JobLimit};
use gristmill::{Kind, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use super::grains::{HOUR, Refused};
use crate::becomes;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Carrier;

#[gristmill::grain]
impl Carrier {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new().max_open(1)
    }

    fn jobs(&self, view: &View<Self>) -> u64 {
        view.job_count().total()
    }

    pub async fn label(job: &Job<Self>, length: usize) -> Result<String, Refused> {
        if length == 0 { Err(Refused) } else { Ok("x".repeat(length)) }
    }

    pub async fn stall(job: &Job<Self>) {
        job.sleep("sleep", HOUR).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Parcel {
    outcome: Option<Result<usize, ChildError>>,
    is_withdrawn: bool,
}

#[gristmill::grain]
impl Parcel {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new().max_open(1)
    }

    fn outcome(&self) -> Option<Result<usize, ChildError>> {
        self.outcome.clone()
    }

    fn order(&mut self, turn: &Turn<Self>, length: usize) {
        turn.send(turn.me().fetch_label(length));
    }

    fn nest(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().await_own_child());
    }

    fn wait(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().await_stalled().named("waiting"));
    }

    fn withdraw(&mut self) {
        self.is_withdrawn = true;
    }

    fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel_named("waiting");
    }

    async fn fetch_label(job: &Job<Self>, length: usize) {
        let label = job.child("label", CarrierClient::new(job, "post").label(length)).await;
        job.update("end", |parcel, _| parcel.outcome = Some(label.map(|label| label.len()))).await;
    }

    async fn await_own_child(job: &Job<Self>) -> Result<(), ChildError> {
        job.child("own", job.me().fetch_label(3)).await
    }

    async fn await_stalled(job: &Job<Self>) {
        tokio::select! {
            _ = job.child("stall", CarrierClient::new(job, "post").stall()) => {}
            _ = job.until("withdrawal", HOUR, |parcel| parcel.is_withdrawn.then_some(())) => {}
        }
    }
}

async fn start() -> TestCluster {
    TestCluster::builder().members(2).kind(Kind::of::<Carrier>()).kind(Kind::of::<Parcel>()).start().await
}

#[tokio::test(start_paused = true)]
async fn parent_gets_the_result_or_the_refusal() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let [large, refused] = ["large", "refused"].map(|name| ParcelClient::new(context, name));
    large.order(60_000).await.unwrap();
    refused.order(0).await.unwrap();
    becomes(async || large.outcome().await, Ok(Some(Ok(60_000)))).await;
    becomes(async || refused.outcome().await.unwrap().is_some(), true).await;
    let Ok(Some(Err(ChildError::Failed(text)))) = refused.outcome().await else { panic!("it has not failed") };
    assert!(text.contains(&Refused.to_string()), "{text}");
    assert!(context.refused_calls().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn child_in_the_same_grain_is_opened_beyond_max_open() {
    let cluster = start().await;
    let parcel = ParcelClient::new(cluster.member(0).context(), "parcel");
    parcel.nest().await.unwrap();
    becomes(async || parcel.outcome().await, Ok(Some(Ok(3)))).await;
}

#[tokio::test(start_paused = true)]
async fn end_of_a_parent_cancels_its_child() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let jobs = async || CarrierClient::new(context, "post").jobs().await;
    let [ending, cancelled] = ["ending", "cancelled"].map(|name| ParcelClient::new(context, name));
    ending.wait().await.unwrap();
    cancelled.wait().await.unwrap();
    becomes(&jobs, Ok(2)).await;
    cancelled.cancel().await.unwrap();
    becomes(&jobs, Ok(1)).await;
    ending.withdraw().await.unwrap();
    becomes(&jobs, Ok(0)).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_of_its_grain_fails_a_queued_child() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let carrier = CarrierClient::new(context, "post");
    let parcel = ParcelClient::new(context, "parcel");
    ParcelClient::new(context, "blocking").wait().await.unwrap();
    becomes(async || carrier.jobs().await, Ok(1)).await;
    parcel.order(3).await.unwrap();
    becomes(async || carrier.jobs().await, Ok(2)).await;
    carrier.as_ref().delete().await.unwrap();
    becomes(async || matches!(parcel.outcome().await, Ok(Some(Err(ChildError::Failed(_))))), true).await;
}

#[test]
fn child_error_keeps_its_json() {
    let errors = [ChildError::Failed("why".into()), ChildError::Cancelled];
    assert_eq!(serde_json::to_string(&errors).unwrap(), r#"[{"Failed":"why"},"Cancelled"]"#);
}
