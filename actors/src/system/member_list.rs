//! The members of the cluster.
//!
//! On a member, the [`MemberListActor`] drives [`gristmill_core::membership`] and publishes the active members as one
//! snapshot, the topology. On a client, the [`FollowerActor`] asks a member for its topology instead. Both answer to
//! [`MemberListMessage`](crate::node::MemberListMessage).

mod actor;
mod follower;
mod publish;

pub(crate) use self::actor::MemberListActor;
pub(crate) use self::follower::FollowerActor;
