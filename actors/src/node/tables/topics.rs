//! What a node keeps for topics outside their activations.

pub(crate) mod deaths;
#[cfg(feature = "serde")]
pub(crate) mod feed;
pub(crate) mod handovers;
pub(crate) mod misses;
pub(crate) mod outbox;
pub(crate) mod work;

use std::sync::atomic::AtomicU64;

use tokio::sync::{mpsc, oneshot};

use self::deaths::Deaths;
#[cfg(feature = "serde")]
use self::feed::Feeds;
use self::handovers::Handovers;
use self::outbox::Outbox;
use self::work::PendingWork;
use crate::call::request_error::RequestError;
#[cfg(feature = "serde")]
use crate::runtime::counts::Counts;
use crate::runtime::hash::ConcurrentMap;

#[derive(Default)]
pub(crate) struct Topics {
    /// The at-most-once publications of this node.
    pub(crate) outbox: Outbox,
    /// The messages that the stored topics of this member pass on.
    pub(crate) relay: Outbox,
    #[cfg(feature = "serde")]
    pub(crate) feeds: Feeds,
    /// The reads of feeds that may wait at their topics.
    #[cfg(feature = "serde")]
    pub(crate) long_polls: Counts<()>,
    /// The other feeds, by the id of their reader. Removing one wakes it.
    pub(crate) sleeping_feeds: ConcurrentMap<u64, oneshot::Sender<()>>,
    pub(crate) deaths: Deaths,
    pub(crate) handovers: Handovers,
    /// The hash of the last topology in which all members supported live topics.
    pub(crate) supported_in: AtomicU64,
    /// The hash of the last topology on which all members were seen to agree.
    pub(crate) agreed: AtomicU64,
    /// The queue of each untyped topic to which this node is publishing.
    pub(crate) publications: ConcurrentMap<String, mpsc::UnboundedSender<Publication>>,
    pub(crate) work: PendingWork,
}

/// A publication that waits to be sent to its topic.
pub(crate) struct Publication {
    pub(crate) batch: Vec<u8>,
    pub(crate) publisher: oneshot::Sender<Result<gristmill_core::topic::PublishReceipt, RequestError>>,
}
