//! The members of the cluster.
//!
//! On a member, the [`MemberListActor`] drives [`gristmill_core::membership`] and publishes the active members as one
//! snapshot, the topology. On a client, the [`FollowerActor`] fetches the topology from a member instead. Both handle
//! [`MemberListMessage`](crate::node::MemberListMessage).

mod actor;
mod follower;
mod join_request;
mod offers;
mod proxy;
mod publish;
mod witness;

pub(crate) use self::actor::MemberListActor;
pub(crate) use self::follower::FollowerActor;
pub(crate) use self::offers::join_with_proxy_offers;
