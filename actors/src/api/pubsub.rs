//! Publish and subscribe.
//!
//! Start at [`ClusterContext::publish`](crate::ClusterContext::publish) and
//! [`subscribe`](crate::ClusterContext::subscribe).

pub use crate::system::topic::Subscription;
#[doc(inline)]
pub use gristmill_core::topic::{DeliveryStatus, PublishReceipt, Subscriber};
