//! Pulls the batches of one stream, up to two ahead of its reader.

use std::sync::Arc;

use futures_util::future::join;
use gristmill_core::departure::Activity;
use gristmill_core::stream::{Batch, End, Pull, RENEWAL_INTERVAL};
use gristmill_messages::MemberId;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::{LARGE_BATCH_BYTES, heartbeat};
use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError, Reserved, ReservedReply};
use crate::node::{Node, SourceNode};
use crate::request::GrainRef;
use crate::request::message::{Outgoing, Typed};
use crate::runtime::counts::Counted;
use crate::runtime::tasks::YIELDS_UNTIL_WRITTEN;

pub(super) type Pulled = Result<Batch, RequestError>;

/// Dropping it before the last batch tells the reader that its node has stopped.
pub(super) type Reader = mpsc::Sender<Box<Pulled>>;

pub(super) struct Puller {
    grain: GrainRef,
    stream: u64,
    /// The instance that sends the heartbeats.
    node: Arc<Node>,
    /// `None` unless the grain is on another node, and tracks the presence of this reader.
    heartbeats: Option<Arc<SourceNode>>,
    /// The grain may still have the stream.
    is_open: bool,
    /// A failed renewal ends the stream at once, and drops the batch that waits for the reader.
    pub(super) is_followed: bool,
    /// See [`Pull::reopen_without_creating`].
    pub(super) reopen_without_creating: bool,
    _counted: Option<Counted<MemberId>>,
    _pinned: Option<Counted<u64>>,
}

impl Puller {
    /// Calls the method that returns the stream.
    pub(super) async fn open(grain: &GrainRef, message: &dyn Outgoing) -> Result<Self, RequestError> {
        let counted = count_stream(grain)?;
        let pinned = pin_activation(grain);
        let grain = grain.without_key();
        let reply = grain.call_method(message, message.is_read()).await?;
        let Some(opened) = reply.data.decode::<Pull>().ok().filter(|_| reply.message == ReservedReply::Stream.name())
        else {
            let problem = format!("`{}` has a single result", message.name());
            return Err(RequestError::UnexpectedReply { expected: "a stream".into(), problem });
        };

        let node = Arc::clone(grain.cluster.current_node());
        let member = opened.sender().filter(|member| *member != node.me.id);
        Ok(Self {
            grain: grain.without_options().idempotent().deadline(RENEWAL_INTERVAL + node.config.request_timeout),
            stream: opened.stream,
            heartbeats: member.map(|member| heartbeat::start(&node, member)),
            node,
            is_open: true,
            is_followed: false,
            reopen_without_creating: opened.reopen_without_creating,
            _counted: counted,
            _pinned: pinned,
        })
    }

    /// Passes the whole stream to the reader.
    pub(super) async fn run(mut self, reader: Reader) {
        if let Some(last) = self.pull_until_last(&reader).await {
            self.node.departure.during(Activity::Streams, reader.send(last)).await;
        }
        drop(reader);
        self.close().await;
    }

    /// Passes batches to the reader, but returns the last one or the error. `None` if the reader is gone, or this
    /// instance of the node ends.
    pub(super) async fn pull_until_last(&mut self, reader: &Reader) -> Option<Box<Pulled>> {
        let last = tokio::select! {
            biased;
            last = self.pull_all(reader) => last?,
            () = reader.closed() => return None,
            () = self.node.departure.end_of(Activity::Streams) => return None,
        };
        self.is_open = !matches!(last, Err(RequestError::StreamInterrupted { .. }));
        Some(Box::new(last))
    }

    /// Ends the stream on the grain's member. If this fails, the stream expires.
    pub(super) async fn close(&self) {
        if self.is_open && !self.node.departure.has_ended(Activity::Streams) {
            drop(self.call(Reserved::Close.name(), 0).await);
        }
    }

    async fn pull_all(&self, reader: &Reader) -> Option<Pulled> {
        let mut previous = None;
        for number in 1.. {
            // The pull does not wait for room, so that it is in flight while the reader decodes the previous batch.
            let (pulled, ()) = join(self.call(Reserved::Pull.name(), number), pass_on(previous.take())).await;
            let batch = match pulled {
                Ok(batch) if batch.end.is_some() => return Some(Ok(batch)),
                Ok(batch) if batch.lengths.is_empty() => continue,
                Ok(batch) => Box::new(Ok(batch)),
                Err(RequestError::Rejected(error)) if error.code == ErrorCode::ReplyTooLarge => {
                    return Some(Err(RequestError::Rejected(error)));
                }
                Err(error) => return Some(Err(interrupted(error))),
            };
            match self.await_room(reader).await {
                Ok(place) => previous = Some((place?, batch)),
                Err(failure) => return Some(Err(interrupted(failure))),
            }
        }
        None
    }

    /// Renews the stream until the reader has room for a batch. `None` if the reader is gone.
    async fn await_room<'a>(&self, reader: &'a Reader) -> Result<Option<mpsc::Permit<'a, Box<Pulled>>>, RequestError> {
        loop {
            if let Ok(place) = timeout(RENEWAL_INTERVAL, reader.reserve()).await {
                return Ok(place.ok());
            }
            let renewed = self.call(Reserved::Pull.name(), 0).await;
            // Otherwise the next pull reports a failure.
            if self.is_followed {
                renewed?;
            }
        }
    }

    async fn call(&self, name: &'static str, number: u64) -> Pulled {
        let sender = (number == 1 && self.heartbeats.is_some()).then_some(self.node.me.id);
        let pull = Pull::new(self.stream, number, sender);
        let reply = self.grain.call_idempotent(&Typed(name, &pull)).await?;
        let malformed = |problem| RequestError::UnexpectedReply { expected: "a batch".into(), problem };
        reply.data.decode().map_err(|error| malformed(error.to_string()))
    }
}

/// Passes a batch to the reader. A large one waits for the next pull to be written, which its decoding would delay.
async fn pass_on(batch: Option<(mpsc::Permit<'_, Box<Pulled>>, Box<Pulled>)>) {
    let Some((place, batch)) = batch else { return };
    if matches!(&*batch, Ok(batch) if batch.items.len() >= LARGE_BATCH_BYTES) {
        for _ in 0..YIELDS_UNTIL_WRITTEN {
            yield_now().await;
        }
    }
    place.send(batch);
}

/// Each stream has a pull in flight, and the other calls to its member need a share of the connection.
fn count_stream(grain: &GrainRef) -> Result<Option<Counted<MemberId>>, RequestError> {
    let node = grain.cluster.current_node();
    let limit = node.peers.local().config().window.div_ceil(4) * 3;
    let owner = node.owner(&grain.identity).map(|owner| owner.id).filter(|owner| *owner != node.me.id);
    owner.map(|owner| node.streams.by_member.enter(owner, limit).ok_or(RequestError::Overloaded)).transpose()
}

/// Postpones the [`redirect`](crate::request::redirect) of the grain.
fn pin_activation(grain: &GrainRef) -> Option<Counted<u64>> {
    let node = grain.cluster.current_node();
    if node.me.kinds.contains(grain.identity.kind.as_str()) {
        return None;
    }
    node.streams.by_grain.enter(grain.hash, usize::MAX)
}

pub(super) fn interrupted(cause: RequestError) -> RequestError {
    let detail = if let RequestError::Rejected(error) = cause { error.message } else { cause.to_string() };
    RequestError::StreamInterrupted { detail }
}

pub(super) fn result_of(End { code, message, details }: End) -> Result<(), RequestError> {
    if code.is_empty() {
        Ok(())
    } else {
        Err(RequestError::Rejected(GrainError { code: code.into(), message, details }))
    }
}
