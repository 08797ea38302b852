//! Publish and subscribe.
//!
//! Start at `Topic`, which needs the feature `serde` and a storage backend. For untyped topics, see
//! [`ClusterContext::publish`](crate::ClusterContext::publish) and
//! [`subscribe`](crate::ClusterContext::subscribe).

#[cfg(feature = "serde")]
pub use crate::system::topic::{OnFailure, PendingMessage, Producer, ProducerConfig, ProducerError, Topic};
pub use crate::system::topic::{ReceiveError, Subscription};
#[doc(inline)]
pub use gristmill_core::topic::{DeliveryStatus, PublishReceipt, Subscriber};
