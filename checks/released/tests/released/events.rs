//! Every event, with the types of its fields.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use gristmill::{
    ActivationEpoch, ActivationId, ClusterActor, ClusterConfig, ClusterEvent, ClusterIdentity, DeactivationReason,
    EventStream, Evidence, Fence, FenceReason, InvalidTopology, Member, MemberId, MemberStatus, QuarantineReason,
    RefusedBecause, SetRefusal, Shutdown, Timestamp, Topology, TopologyApplyError, TopologyHash, TopologyPart,
    TopologyUpdated,
};

use crate::is;

#[tokio::test]
async fn events_tell_the_life_of_a_node() {
    let config = ClusterConfig::builder("events").build().unwrap();
    let mut from_before: EventStream = config.events();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let from_now: EventStream = context.events();
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    let first: Option<ClusterEvent> = from_before.next().await;
    let all: Vec<ClusterEvent> = from_before.collect().await;
    assert!(first.is_some() && all.contains(&ClusterEvent::Started { member: context.id() }));
    assert_eq!(all.last(), Some(&ClusterEvent::Shutdown));
    let later: Vec<ClusterEvent> = from_now.collect().await;
    assert_eq!(later.last(), Some(&ClusterEvent::Shutdown));
    all.into_iter().for_each(take_apart);
}

fn take_apart(event: ClusterEvent) {
    match event {
        ClusterEvent::Started { member } => is::<MemberId>(member),
        ClusterEvent::StartupFailed { reason } => is::<String>(reason),
        ClusterEvent::TopologyUpdated(updated) => topology_updated(updated),
        ClusterEvent::TopologyApplyFailed { hash, part, reason } => {
            is::<(TopologyHash, TopologyPart)>((hash, part));
            not_applied(part, reason);
        }
        ClusterEvent::MemberStatusChanged { member, from, to, observed_at } => {
            is::<(Member, Option<MemberStatus>, MemberStatus, Timestamp)>((member, from, to, observed_at));
        }
        ClusterEvent::MemberQuarantined { member, reason, observed_at } => {
            is::<(Member, QuarantineReason, Timestamp)>((member, reason, observed_at));
        }
        ClusterEvent::MemberSuspected { member, by, evidence } => {
            is::<(MemberId, MemberId, Evidence)>((member, by, evidence));
        }
        ClusterEvent::EvictionsHalted { suspects } | ClusterEvent::EvictionsResumed { suspects } => {
            is::<usize>(suspects);
        }
        ClusterEvent::Isolated | ClusterEvent::IsolationEnded | ClusterEvent::TopologyConsensusLost => {}
        ClusterEvent::SuspicionRefuted { member } => is::<MemberId>(member),
        ClusterEvent::TransitionRefused { member, from, to, reason } => {
            is::<(MemberId, Option<MemberStatus>, MemberStatus)>((member, from, to));
            match reason {
                RefusedBecause::Final | RefusedBecause::Backward | RefusedBecause::TableFull => {}
            }
        }
        ClusterEvent::TopologyConsensusReached { hash, after } => is::<(TopologyHash, Duration)>((hash, after)),
        ClusterEvent::Fenced { member, reason } => {
            is::<MemberId>(member);
            fenced(reason);
        }
        ClusterEvent::Rejoined { old, new } => is::<(MemberId, MemberId)>((old, new)),
        ClusterEvent::BlockListApplied { entries, blocked } => is::<(usize, Vec<MemberId>)>((entries, blocked)),
        ClusterEvent::PidCacheCleared { member, entries } => is::<(MemberId, usize)>((member, entries)),
        ClusterEvent::ActivationStarted { identity, member, activation, epoch } => {
            is::<(Arc<ClusterIdentity>, MemberId, ActivationId, ActivationEpoch)>((
                identity, member, activation, epoch,
            ));
        }
        ClusterEvent::ActivationTerminated { identity, member, activation, epoch, reason } => {
            is::<(Arc<ClusterIdentity>, MemberId, ActivationId)>((identity, member, activation));
            is::<(ActivationEpoch, DeactivationReason)>((epoch, reason));
        }
        ClusterEvent::OtherStorage { member } => is::<MemberId>(member),
        ClusterEvent::HandoverPending { identities, members, after } => {
            is::<(usize, Vec<MemberId>, Duration)>((identities, members, after));
        }
        ClusterEvent::PeerConnected { peer, address } => is::<(MemberId, String)>((peer, address)),
        ClusterEvent::PeerDisconnected { peer, reason } => is::<(MemberId, String)>((peer, reason)),
        ClusterEvent::ConnectionRefused { from, reason } => is::<(String, String)>((from, reason)),
        ClusterEvent::PartFailed { part, reason } => is::<(String, String)>((part, reason)),
        ClusterEvent::Shutdown => {}
        ClusterEvent::ShutdownFailed { reason } => is::<String>(reason),
        ClusterEvent::Missed(count) => is::<u64>(count),
        _ => {}
    }
}

fn topology_updated(updated: Arc<TopologyUpdated>) {
    let TopologyUpdated { topology, joined, left, dead, blocked, observed_at } = TopologyUpdated::clone(&updated);
    is::<(Arc<Topology>, Vec<Member>, Vec<Member>, Vec<Member>)>((topology, joined, left, dead));
    is::<(Vec<MemberId>, Timestamp)>((blocked, observed_at));
}

fn not_applied(part: TopologyPart, reason: TopologyApplyError) {
    match part {
        TopologyPart::View
        | TopologyPart::Placement
        | TopologyPart::PidCache
        | TopologyPart::Gossip
        | TopologyPart::Delivery => {}
        _ => {}
    }
    match reason {
        TopologyApplyError::Invalid(why) => invalid(why),
        TopologyApplyError::Refused(why) => is::<SetRefusal>(why),
        TopologyApplyError::Late { after } => is::<Duration>(after),
        TopologyApplyError::Ended => {}
        _ => {}
    }
}

fn invalid(why: InvalidTopology) {
    match why {
        InvalidTopology::TooManyMembers { count } | InvalidTopology::TooManyBlocked { count } => is::<usize>(count),
        InvalidTopology::TooManyKinds { member, count } => is::<(MemberId, usize)>((member, count)),
        InvalidTopology::Id(why) => is::<gristmill::InvalidId>(why),
        InvalidTopology::HashMismatch { stated, computed } => is::<(TopologyHash, TopologyHash)>((stated, computed)),
        _ => {}
    }
}

fn fenced(reason: FenceReason) {
    match reason {
        FenceReason::Partition(Fence { members, unreachable, since }) => {
            is::<(Vec<MemberId>, Vec<MemberId>, Timestamp)>((members, unreachable, since));
        }
        FenceReason::DeclaredDead { by } => is::<MemberId>(by),
    }
}

#[test]
fn causes_become_errors() {
    not_applied(TopologyPart::View, InvalidTopology::TooManyMembers { count: 1 }.into());
    not_applied(TopologyPart::Gossip, SetRefusal::NotStarted.into());
    fenced(FenceReason::DeclaredDead { by: MemberId::new(1) });
}
