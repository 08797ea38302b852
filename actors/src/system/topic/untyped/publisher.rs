//! Batches a node's concurrent publications into one call to their topic. Each gets its own receipt. Like concurrent
//! calls, they stay in order unless one is large or is retried.
//!
//! A shared call is cancelled only once all of its publications are dropped.

use std::iter::Peekable;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use gristmill_core::topic::PublishReceipt;
use gristmill_messages::cluster::{PubSubBatchTransport, Publications, PublicationsResponse, PublishResponse};
use gristmill_messages::full_name;
use gristmill_transport::Lane;
use prost::{Message as _, Name as _};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;

use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, Running};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::Publication;
use crate::request::GrainRef;
use crate::runtime::boxed::SyncFuture;
use crate::system::topic::protocol::topic_grain;

/// The maximum number of publications in one call. With several calls in flight, both nodes work concurrently.
const MAX_PUBLICATIONS: usize = 256;

/// The size limit of a call with several publications. Later calls could overtake a large one.
const MAX_CALL_BYTES: usize = 32 * 1024;

/// The first protocol version that supports [`Publications`].
const MIN_PROTOCOL: u32 = 5;

/// Publishes an encoded [`PubSubBatchTransport`].
pub(in crate::system::topic) async fn publish(
    cluster: &ClusterContext,
    topic: String,
    batch: Vec<u8>,
) -> Result<PublishReceipt, RequestError> {
    if Running::is_grain() {
        // It inherits the deadline of the grain, and waits for its commits.
        return publish_from_grain(cluster, topic, batch).await;
    }
    let receipt = enqueue(cluster.current_node(), topic, batch)?;
    // Otherwise a task with many publications would poll each repeatedly once it has used up its Tokio budget.
    unconstrained(receipt)
        .await
        .unwrap_or_else(|_| Err(RequestError::UnknownOutcome { detail: "the runtime has shut down".into() }))
}

#[inline(never)]
fn publish_from_grain(
    cluster: &ClusterContext,
    topic: String,
    batch: Vec<u8>,
) -> SyncFuture<'_, Result<PublishReceipt, RequestError>> {
    Box::pin(async move { publish_one(&topic_grain(cluster, &topic), batch).await })
}

fn enqueue(
    node: &Arc<Node>,
    topic: String,
    batch: Vec<u8>,
) -> Result<oneshot::Receiver<Result<PublishReceipt, RequestError>>, RequestError> {
    let (publisher, receipt) = oneshot::channel();
    let queue = match node.topics.publications.entry(topic) {
        dashmap::Entry::Occupied(queue) => queue.into_ref(),
        dashmap::Entry::Vacant(place) => {
            let (queue, waiting) = mpsc::unbounded_channel();
            node.runtime.spawn(send_all(Arc::clone(node), place.key().clone(), waiting));
            place.insert(queue)
        }
    };
    queue.send(Publication { batch, publisher }).map_err(|_| RequestError::NotRunning)?;
    Ok(receipt)
}

/// Returns when nothing is queued or in flight. The queue is bounded by the number of waiting publishers.
async fn send_all(node: Arc<Node>, name: String, mut queue: mpsc::UnboundedReceiver<Publication>) {
    let topic = topic_grain(&ClusterContext::new(Arc::clone(&node)), &name);
    let mut waiting = Vec::new();
    let mut in_flight = FuturesUnordered::new();
    while !in_flight.is_empty() || node.topics.publications.remove_if(&name, |_, _| queue.is_empty()).is_none() {
        tokio::select! {
            biased;
            // It polls new calls in the order in which they were added.
            Some(()) = unconstrained(in_flight.next()) => {}
            _ = queue.recv_many(&mut waiting, MAX_PUBLICATIONS) => {
                let bytes = if waiting.len() > 1 && supports_batches(&node, &topic) { MAX_CALL_BYTES } else { 0 };
                let bytes = bytes.min(node.peers.local().config().frame_limit / 2);
                let mut waiting = waiting.drain(..).filter(|it| !it.publisher.is_closed()).peekable();
                while waiting.peek().is_some() {
                    in_flight.push(send(&topic, next_call(&mut waiting, bytes)));
                }
            }
        }
    }
}

fn supports_batches(node: &Node, topic: &GrainRef) -> bool {
    let version = |owner| Some(node.peers.known(owner)?.connected(Lane::Data)?.peer().version);
    node.owner(topic.identity()).is_some_and(|owner| owner.id == node.me.id || version(owner.id) >= Some(MIN_PROTOCOL))
}

/// Takes the first publication, and as many following ones as fit within the size limit.
fn next_call(waiting: &mut Peekable<impl Iterator<Item = Publication>>, max_bytes: usize) -> Vec<Publication> {
    let mut call = Vec::new();
    let mut bytes = 0;
    while let Some(next) = waiting.next_if(|next| call.is_empty() || bytes + next.batch.len() < max_bytes) {
        bytes += next.batch.len();
        call.push(next);
    }
    call
}

async fn send(topic: &GrainRef, mut all: Vec<Publication>) {
    if all.len() > 1 {
        let publications = super::batch::join(all.iter().map(|it| &*it.batch));
        let call = topic.request_encoded(full_name::<Publications>(), publications);
        let given_up = async {
            for publication in &mut all {
                publication.publisher.closed().await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = call => answer.and_then(|reply| reply.data.decode().map_err(unexpected)),
            () = given_up => return,
        };
        match answer {
            // The topic has moved to a member that uses protocol 4.
            Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => {}
            answer => {
                answer_each(all, answer);
                return;
            }
        }
    }
    let alone = async |Publication { batch, mut publisher }| {
        tokio::select! {
            biased;
            receipt = publish_one(topic, batch) => drop(publisher.send(receipt)),
            () = publisher.closed() => {}
        }
    };
    join_all(all.into_iter().map(alone)).await;
}

fn answer_each(all: Vec<Publication>, answer: Result<PublicationsResponse, RequestError>) {
    let answer = answer.and_then(|answer| Ok((receipt(answer.last.unwrap_or_default())?, answer.taken)));
    for (Publication { publisher, .. }, place) in all.into_iter().zip(0..) {
        let own = match &answer {
            Ok((last, taken)) => Ok(receipt_at(place, last, taken)),
            Err(error) => Err(error.clone()),
        };
        let _ = publisher.send(own);
    }
}

/// Derives the receipt of a publication from that of the last one in its call. `taken` has the number of publications
/// that each failed subscriber has accepted.
fn receipt_at(place: u32, last: &PublishReceipt, taken: &[u32]) -> PublishReceipt {
    let mut own = last.clone();
    let mut taken = taken.iter();
    own.failed.retain(|_| taken.next().is_none_or(|taken| *taken <= place));
    own.delivered += u32::try_from(last.failed.len() - own.failed.len()).unwrap_or_default();
    own
}

async fn publish_one(topic: &GrainRef, batch: Vec<u8>) -> Result<PublishReceipt, RequestError> {
    let reply = topic.request_encoded(full_name::<PubSubBatchTransport>(), batch.into()).await?;
    receipt(PublishResponse::decode(&*reply.data).map_err(unexpected)?)
}

fn receipt(response: PublishResponse) -> Result<PublishReceipt, RequestError> {
    PublishReceipt::try_from(response).map_err(unexpected)
}

fn unexpected(problem: impl ToString) -> RequestError {
    RequestError::UnexpectedReply { expected: PublishResponse::full_name(), problem: problem.to_string() }
}
