//! Values that members share.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use gristmill::{
    ClusterGossip, ConsensusError, ConsensusHandle, GossipError, GossipUpdate, GossipUpdates, MemberId, SetRefusal,
};
use gristmill_testkit::TestCluster;

use crate::is;

const SOON: Duration = Duration::from_secs(30);

#[tokio::test(start_paused = true)]
async fn members_share_values() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    let [one, other]: [ClusterGossip; 2] = [0, 1].map(|node| cluster.member(node).context().gossip());
    let ids = [0, 1].map(|node| cluster.member(node).id());
    let subscribed: Result<GossipUpdates<String>, GossipError> = other.subscribe("build").await;
    let mut updates = subscribed.unwrap();
    let consensus: Result<ConsensusHandle<String>, GossipError> = one.consensus("build").await;
    let mut consensus = consensus.unwrap();
    assert_eq!(consensus.current(), None);

    let written: Result<(), GossipError> = one.set("build", &"1.4".to_owned()).await;
    assert_eq!(written, Ok(()));
    let update: Option<GossipUpdate<String>> = updates.next().await;
    assert_eq!(update, Some(GossipUpdate::Set { member: ids[0], value: "1.4".into() }));
    other.set("build", &"1.4".to_owned()).await.unwrap();
    let changed: Result<Option<String>, ConsensusError> = consensus.changed().await;
    let agreed: Result<String, ConsensusError> = consensus.wait(SOON).await;
    assert_eq!((changed, agreed), (Ok(Some("1.4".into())), Ok("1.4".into())));
    let values: Result<BTreeMap<MemberId, String>, GossipError> = one.get("build").await;
    assert_eq!(values.unwrap().len(), 2);

    one.remove("build").await.unwrap();
    let removed = GossipUpdate::Removed { member: ids[0] };
    let removed = updates.by_ref().filter(|update| std::future::ready(*update == removed)).next().await;
    assert!(removed.is_some());
    assert_eq!(one.consensus::<String>("none").await.unwrap().wait(SOON).await.unwrap_err(), too_late());
    let client = cluster.add_client().await;
    let refused = cluster.member(client).context().gossip().get::<String>("build").await;
    assert_eq!(refused, Err(GossipError::NotAMember));
}

fn too_late() -> ConsensusError {
    ConsensusError::DeadlineExceeded { after: SOON }
}

#[tokio::test(start_paused = true)]
async fn what_gossip_does_not_take_is_refused() {
    let cluster = TestCluster::builder().start().await;
    let gossip = cluster.member(0).context().gossip();
    let refused: GossipError = gossip.set("", &1_u64).await.unwrap_err();
    assert_eq!(refused, GossipError::Refused(SetRefusal::KeyLength { bytes: 0 }));
    let long = vec![0_u8; 100_000];
    assert!(matches!(gossip.set("key", &long).await, Err(GossipError::Refused(SetRefusal::ValueTooLarge { .. }))));
    for key in 0..256 {
        if gossip.set(&key.to_string(), &1_u64).await == Err(GossipError::Refused(SetRefusal::TooManyKeys)) {
            return;
        }
    }
    panic!("a member has 256 keys at most, and the cluster uses some");
}

fn take_apart(update: GossipUpdate<u64>, error: GossipError, no_consensus: ConsensusError) {
    match update {
        GossipUpdate::Set { member, value } => is::<(MemberId, u64)>((member, value)),
        GossipUpdate::Removed { member } => is::<MemberId>(member),
        GossipUpdate::Unreadable { member, type_name } => is::<(MemberId, String)>((member, type_name)),
        GossipUpdate::Missed(count) => is::<u64>(count),
        _ => {}
    }
    match error {
        GossipError::NotRunning | GossipError::NotAMember => {}
        GossipError::Reserved(key) => is::<String>(key),
        GossipError::Refused(refusal) => match refusal {
            SetRefusal::NotStarted | SetRefusal::TooManyKeys => {}
            SetRefusal::KeyLength { bytes } | SetRefusal::ValueTooLarge { bytes } => is::<usize>(bytes),
            _ => {}
        },
        _ => {}
    }
    match no_consensus {
        ConsensusError::DeadlineExceeded { after } => is::<Duration>(after),
        ConsensusError::Unreadable | ConsensusError::NotRunning => {}
        _ => {}
    }
}

#[test]
fn updates_and_errors_can_be_taken_apart() {
    take_apart(GossipUpdate::Missed(1), SetRefusal::NotStarted.into(), ConsensusError::Unreadable);
}
