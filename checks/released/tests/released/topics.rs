//! Topics, with streams and grains.

use std::time::Duration;

use futures_util::StreamExt as _;
use gristmill::{
    Call, ClusterIdentity, DecodeError, DeliveryStatus, Grain, GrainContext, GrainError, Kind, MemberId,
    PublishReceipt, Reply, RequestError, Subscriber, Subscription,
};
use gristmill_testkit::{Say, TestCluster};
use tokio::sync::mpsc;

use crate::is;

/// Passes on what it hears.
struct Ear(mpsc::UnboundedSender<String>);

impl Grain for Ear {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0.send(call.decode::<Say>()?.text).unwrap();
        Reply::empty()
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_reaches_streams_and_grains() {
    let (heard, mut hears) = mpsc::unbounded_channel();
    let ear = Kind::new("ear", move || Ear(heard.clone()));
    let cluster = TestCluster::builder().members(2).kind(ear).start().await;
    let [one, other] = [0, 1].map(|node| cluster.member(node).context());
    let subscribed: Result<Subscription<Say>, RequestError> = one.subscribe("news").await;
    let mut stream = subscribed.unwrap();
    let subscribed: Result<(), RequestError> = one.subscribe_grain("news", ("ear", "a")).await;
    assert_eq!(subscribed, Ok(()));

    let published: Result<PublishReceipt, RequestError> = other.publish("news", Say::new("1")).await;
    let PublishReceipt { accepted, delivered, failed } = published.unwrap();
    let failed: Vec<(Subscriber, DeliveryStatus)> = failed;
    assert_eq!((accepted, delivered, failed), (2, 2, vec![]));
    other.publish_batch(String::from("news"), [Say::new("2"), Say::new("3")]).await.unwrap();
    let first: Option<Result<Say, DecodeError>> = stream.next().await;
    assert_eq!(first, Some(Ok(Say::new("1"))));
    let rest: Vec<_> = stream.by_ref().take(2).collect().await;
    assert_eq!(rest, [Ok(Say::new("2")), Ok(Say::new("3"))]);
    for text in ["1", "2", "3"] {
        assert_eq!(hears.recv().await.as_deref(), Some(text));
    }

    let ended: Result<(), RequestError> = one.unsubscribe_grain("news", ("ear", "a")).await;
    assert_eq!(ended, Ok(()));
    assert_eq!(other.publish("news", Say::new("4")).await.unwrap().delivered, 1);
    let too_many = other.publish_batch("news", (0..1_025).map(|_| Say::new(""))).await;
    assert_eq!(too_many, Err(RequestError::BatchTooLong { messages: 1_025, limit: 1_024 }));
    drop(stream);
    let gone = tokio::time::timeout(Duration::from_secs(30), async {
        while other.publish("news", Say::new("5")).await.unwrap().accepted > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    gone.await.unwrap();
}

#[test]
fn a_receipt_names_who_missed_it() {
    for subscriber in [Subscriber::Member(MemberId::new(1)), Subscriber::Grain(ClusterIdentity::new("a", "b").into())] {
        match subscriber {
            Subscriber::Member(member) => is::<MemberId>(member),
            Subscriber::Grain(grain) => is::<std::sync::Arc<ClusterIdentity>>(grain),
        }
    }
    match DeliveryStatus::Delivered {
        DeliveryStatus::Delivered
        | DeliveryStatus::NoLongerReachable
        | DeliveryStatus::Timeout
        | DeliveryStatus::Overloaded
        | DeliveryStatus::Failed => {}
    }
    assert_eq!(PublishReceipt::default(), PublishReceipt { accepted: 0, delivered: 0, failed: Vec::new() });
}
