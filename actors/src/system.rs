//! Layer 8: the system actors. They communicate through the inboxes in [`node`](crate::node).

pub(crate) mod admin;
pub(crate) mod cpu;
mod extended;
pub(crate) mod gossip;
pub(crate) mod links;
pub(crate) mod member_list;
pub(crate) mod placement;
pub(crate) mod provider;
pub(crate) mod remoting;
pub(crate) mod shutdown_status;
pub(crate) mod storage;
pub(crate) mod topic;
