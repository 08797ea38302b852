//! Topics with serde messages, which turns publish to and grains subscribe to: [`Topic`].

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use gristmill_core::topic::live::Publication;
use gristmill_core::topic::log::{self, Publish, SubscriberKeys};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::subscription::Unsubscribe;
use gristmill_messages::ClusterIdentity;
use prost::Message;
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};

use crate::call::awaited::GrainMethod;
use crate::call::json::{self, Value, round_trip};
use crate::call::request_error::RequestError;
use crate::call::{DecodeError, GrainError, Running};
use crate::grain::durable::outgoing::{Captured, MAX_CALL_BYTES, stored_call};
use crate::grain::durable::turn::{Scope, Turn};
use crate::grain::struct_grain::GrainState;
#[cfg(feature = "contract")]
use crate::grain::struct_grain::contract::{Declaration, Described, Visitor};
use crate::grain::struct_grain::support::Handles;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::outbox::Source;
use crate::request;
use crate::runtime::boxed::SyncFuture;
use crate::runtime::environment::random;
use crate::system::topic::live::compat::{is_supported, pause_outbox};
use crate::system::topic::live::outbox::Route;
use crate::system::topic::live::protocol::encode_context;
use crate::system::topic::live::reader::Reader;
use crate::system::topic::live::subscribers;
use crate::system::topic::protocol::{self, PUBLISH, SubscriptionChange, UNSUBSCRIBE, enqueue};
use crate::system::topic::subscription::{self, Subscription};

/// The maximum size of a message's JSON. With its envelope, it fits into a durable call.
const MAX_MESSAGE_BYTES: usize = MAX_CALL_BYTES - 1024;

/// A topic whose messages have the type `M`. Grains [subscribe](Turn::subscribe) to it, and turns
/// [publish](Turn::publish) to it with their commit.
///
/// ```
/// use gristmill::Turn;
/// use gristmill::pubsub::Topic;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// pub struct Placed {
///     cents: u64,
/// }
///
/// const ORDERS: Topic<Placed> = Topic::durable("orders");
///
/// #[derive(Default, Clone, Serialize, Deserialize)]
/// pub struct Revenue {
///     cents: u64,
/// }
///
/// #[gristmill::grain]
/// impl Revenue {
///     pub fn start(&mut self, turn: &Turn<Self>) {
///         turn.subscribe(&ORDERS);
///     }
///
///     #[call(subscriber)]
///     fn placed(&mut self, order: Placed) {
///         self.cents += order.cents;
///     }
/// }
/// ```
///
/// Durable messages and subscribed grains are stored, so they need a storage backend with transactions. A message is
/// sent as JSON, of at most 63 KiB. The name identifies the topic, so do not change it. It is unrelated to the untyped
/// topic of [`ClusterContext::publish`] with the same name.
#[doc(alias("pubsub", "event"))]
pub struct Topic<M> {
    pub(super) erased: ErasedTopic,
    message: PhantomData<fn(M) -> M>,
}

/// A topic without the type of its messages.
#[derive(Clone)]
pub(super) struct ErasedTopic {
    pub(super) name: Cow<'static, str>,
    is_durable: bool,
}

impl<M: Value> Topic<M> {
    /// Declares a topic that stores each message until all subscribed grains have handled it. Each handles each message
    /// once, and all in the same order.
    ///
    /// Only what the handler's turn commits happens exactly once. The handler itself may run again after a failure: see
    /// [`Turn::id`]. It is retried as a [durable call](ClusterContext::durable_calls), and the later messages for that
    /// grain wait. A message becomes a dead letter if the handler refuses it, still fails after a day, or has crashed
    /// its process eight times.
    #[must_use]
    pub const fn durable(name: &'static str) -> Self {
        Self { erased: ErasedTopic { name: Cow::Borrowed(name), is_durable: true }, message: PhantomData }
    }

    /// Declares a topic that keeps messages only in memory. Publishing needs no commit, and continues in an outage.
    ///
    /// It **loses** messages: a grain misses one if its handler returns an error, if it is too slow or unreachable, or
    /// if a member crashes. A graceful deploy loses none. Subscriptions are not lost.
    #[must_use]
    pub const fn at_most_once(name: &'static str) -> Self {
        Self { erased: ErasedTopic { name: Cow::Borrowed(name), is_durable: false }, message: PhantomData }
    }

    /// Returns a separate topic of the same kind, such as one for each tenant. Its name is `name/key`.
    #[must_use]
    pub fn with_key(&self, key: impl fmt::Display) -> Self {
        let name = format!("{}/{key}", self.name()).into();
        Self { erased: ErasedTopic { name, ..self.erased }, ..*self }
    }

    /// Publishes a message from outside a turn, and returns once the topic has accepted it. In a change, use
    /// [`Turn::publish`], which is undone with it. For many messages, use a [`Producer`](super::Producer).
    ///
    /// # Errors
    /// See [`RequestError`]. If the call [may have run](RequestError::may_have_run), the message may be published.
    pub fn publish(
        &self,
        cluster: &ClusterContext,
        message: &M,
    ) -> impl Future<Output = Result<(), RequestError>> + Send + use<M> {
        self.erased.clone().publish(cluster.clone(), encode(message))
    }

    /// Returns a stream of the messages that are published from now on. It receives each **at most once**, also if the
    /// topic is durable, and counts those that it has [missed](Subscription::missed). It needs no storage backend.
    ///
    /// # Errors
    /// Fails if the topic cannot be reached; see [`RequestError`].
    pub async fn subscribe(&self, cluster: &ClusterContext) -> Result<Subscription<M>, RequestError> {
        let reader = self.erased.subscribe(cluster).await?;
        Ok(Subscription { source: subscription::Source::Typed { reader, decode } })
    }

    /// Removes a subscriber that cannot [unsubscribe](Turn::unsubscribe) itself, for example because its kind no longer
    /// exists. The topic then no longer keeps messages for it, and a message that is being retried is discarded.
    ///
    /// # Errors
    /// See [`RequestError`]. It is safe to retry.
    pub async fn remove_subscriber(
        &self,
        cluster: &ClusterContext,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        self.erased.remove_subscriber(cluster, grain.into()).await
    }
}

impl<M> Topic<M> {
    /// The name of the topic.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.erased.name
    }
}

impl ErasedTopic {
    /// The rare paths are boxed, because a publisher may hold thousands of these futures.
    #[expect(clippy::manual_async_fn, reason = "the future of an `async fn` holds its arguments twice")]
    fn publish(
        self,
        cluster: ClusterContext,
        json: Result<Bytes, RequestError>,
    ) -> impl Future<Output = Result<(), RequestError>> {
        async move {
            if !self.is_live(cluster.current_node()) {
                self.send(&cluster, vec![json?], random()).await
            } else if Running::is_grain() {
                self.send_live_from_grain(&cluster, json?).await
            } else {
                self.send_live(&cluster, json?).await
            }
        }
    }

    #[inline(never)]
    fn subscribe<'a>(&'a self, cluster: &'a ClusterContext) -> SyncFuture<'a, Result<Reader, RequestError>> {
        Box::pin(Reader::subscribe(cluster, &self.name))
    }

    #[inline(never)]
    fn remove_subscriber<'a>(
        &'a self,
        cluster: &'a ClusterContext,
        grain: ClusterIdentity,
    ) -> SyncFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            let request = Unsubscribe { grain };
            let topic = cluster.grain(self.grain()).idempotent();
            topic.request_encoded(UNSUBSCRIBE, request.encode_to_vec().into()).await?;
            if self.is_live(cluster.current_node()) {
                subscribers::remove(cluster, &self.name, &request.grain).await?;
            }
            Ok(())
        })
    }

    /// Whether messages bypass the stored topic.
    pub(super) fn is_live(&self, node: &Node) -> bool {
        !self.is_durable && is_supported(node, &self.name)
    }

    /// Publishes encoded messages through the stored topic, once for each key.
    #[inline(never)]
    pub(super) fn send<'a>(
        &'a self,
        cluster: &'a ClusterContext,
        messages: Vec<Bytes>,
        key: u128,
    ) -> SyncFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            let result = enqueue(cluster, &self.name, &Publish { messages, is_durable: self.is_durable }, key).await;
            if !self.is_durable {
                pause_outbox(cluster.current_node(), &self.name);
            }
            result
        })
    }

    /// Publishes an encoded message through the outbox of the node.
    async fn send_live(&self, cluster: &ClusterContext, json: Bytes) -> Result<(), RequestError> {
        let node = cluster.current_node();
        let (caller, outcome) = oneshot::channel();
        Route::Direct.push(node, &self.name, publication(json), Source::Caller(caller));
        // Otherwise a task with many publications would poll each repeatedly once it has used up its Tokio budget.
        let outcome = unconstrained(outcome).await;
        outcome.unwrap_or_else(|_| Err(RequestError::UnknownOutcome { detail: "the runtime has shut down".into() }))
    }

    /// Like any call of a grain, it follows the grain's earlier commits and inherits its deadline.
    #[inline(never)]
    fn send_live_from_grain<'a>(
        &'a self,
        cluster: &'a ClusterContext,
        json: Bytes,
    ) -> SyncFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            Running::check_not_atomic(|| GrainMethod { grain: self.grain().into(), method: "publish".into() })?;
            let inherited = Running::deadline().map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let after = inherited.unwrap_or(cluster.current_node().config.request_timeout);
            let sent = async {
                if let Some(earlier) = Running::earlier() {
                    request::stored(earlier).await?;
                }
                self.send_live(cluster, json).await
            };
            timeout(after, sent).await.unwrap_or(Err(RequestError::DeadlineExceeded { after }))
        })
    }

    fn grain(&self) -> ClusterIdentity {
        protocol::typed(&self.name)
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self { erased: self.erased.clone(), ..*self }
    }
}

impl<M> fmt::Debug for Topic<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("name", &self.name()).field("is_durable", &self.erased.is_durable).finish()
    }
}

#[cfg(feature = "contract")]
impl<M: Described> Declaration<Topic<M>> {
    /// Passes the topic to `visitor`.
    pub fn __describe(&self, visitor: &mut impl Visitor) {
        visitor.topic::<M>(self.0.name(), self.0.erased.is_durable);
    }
}

impl<G> Turn<G> {
    /// Publishes a message when this turn commits. If the turn fails, no subscriber sees it. The messages of one grain
    /// keep their order, and their handlers inherit the [metadata](crate::calls::MetadataKey) of this turn.
    ///
    /// For a durable topic, it counts as one [durable call](Self::send), however many subscribers the topic has. For an
    /// at-most-once topic it needs no commit. The reply waits up to a second for the topic to accept the message,
    /// unless the change is written behind.
    pub fn publish<M: Value>(&self, topic: &Topic<M>, message: &M) {
        self.scope.publish(&topic.erased, encode(message));
    }
}

impl<G: GrainState> Turn<G> {
    /// Subscribes this grain to a topic when this turn commits. Its method with `#[call(subscriber)]` that takes an `M`
    /// then handles each message that is published after this commit.
    ///
    /// The subscription lasts until the grain [unsubscribes](Self::unsubscribe) or is deleted. Subscribing again keeps
    /// the grain's position. If the topic has 10,000 subscribers, the request becomes a dead letter.
    pub fn subscribe<M>(&self, topic: &Topic<M>)
    where
        G: Handles<M>,
    {
        self.scope.subscribe(&topic.erased, G::METHOD, G::ARGUMENT);
    }

    /// Ends a subscription when this turn commits. The grain handles no further message of the topic, not even one that
    /// was published before.
    pub fn unsubscribe<M>(&self, topic: &Topic<M>) {
        self.scope.unsubscribe(&topic.erased);
    }
}

impl Scope {
    fn publish(&self, topic: &ErasedTopic, json: Result<Bytes, RequestError>) {
        let node = self.context.cluster().original_node();
        if topic.is_live(node) {
            self.publish_live(topic.name.clone(), json);
            return;
        }
        if !topic.is_durable {
            pause_outbox(node, &topic.name);
        }
        let request = |message| Publish { messages: vec![message], is_durable: topic.is_durable };
        self.send(self.call(topic, PUBLISH, json.map(request)));
    }

    fn publish_live(&self, topic: Cow<'static, str>, json: Result<Bytes, RequestError>) {
        self.driver.pipeline.turn(|turn| match json.map(publication) {
            Ok(message) => Route::Direct.push_after(turn, &self.context, topic, message),
            Err(error) => turn.fail(GrainError::internal(error)),
        });
    }

    /// A durable call to the grain of a topic.
    fn call(&self, topic: &ErasedTopic, method: &str, request: Result<impl Message, RequestError>) -> Captured {
        let call = |request| stored_call(&self.context.cluster().grain(topic.grain()), method, Bytes::from(request));
        let call = request.map_err(GrainError::internal).and_then(|request| call(request.encode_to_vec()));
        Captured { call, hash: StoredCall::hash, target: None }
    }

    fn subscribe(&self, topic: &ErasedTopic, method: &str, argument: &str) {
        let request = log::Subscription {
            grain: self.context.identity().clone(),
            method: method.into(),
            argument: argument.into(),
            ..log::Subscription::default()
        };
        if topic.is_live(self.context.cluster().original_node()) {
            self.announce(topic, &request);
        } else {
            self.driver.forget_subscription(&topic.grain());
        }
        self.change_subscription(topic, SubscriptionChange::Subscribe, request);
    }

    fn unsubscribe(&self, topic: &ErasedTopic) {
        let request = Unsubscribe { grain: self.context.identity().clone() };
        self.driver.forget_subscription(&topic.grain());
        self.change_subscription(topic, SubscriptionChange::Unsubscribe, request);
    }

    /// Messages would overtake the durable call, so the live topic is told before the commit.
    fn announce(&self, topic: &ErasedTopic, subscription: &log::Subscription) {
        let announcement = subscribers::announce(self.context.cluster(), &topic.name, subscription);
        self.driver.pipeline.turn(|turn| turn.add_announcement(announcement));

        let cache = self.driver.subscriptions();
        let topic = topic.grain().identity;
        if let Some(update) = cache.begin_commit(&topic) {
            self.driver.pipeline.turn(|turn| turn.after_commit(move || cache.finish(&topic, update, Some(true))));
        }
    }

    fn change_subscription(&self, topic: &ErasedTopic, change: SubscriptionChange, request: impl Message) {
        let keys = SubscriberKeys::new(self.context.identity(), &topic.grain());
        let is_subscribed = change == SubscriptionChange::Subscribe;
        self.change(|transaction| keys.set_subscribed(is_subscribed, transaction).map_err(GrainError::internal));
        self.send(self.call(topic, change.method(), Ok(request)));
    }
}

pub(super) fn encode<M: Value>(message: &M) -> Result<Bytes, RequestError> {
    let invalid = |problem| RequestError::InvalidArguments { method: PUBLISH.into(), problem };
    let json = json::encode(message).map_err(invalid)?;
    if !round_trip::is_lossless::<M>() {
        // A handler decodes it inside its arguments, one level closer to the recursion limit.
        let nested = json::decode(&[b"[", &*json, b"]"].concat()).map(|[decoded]: [M; 1]| decoded);
        round_trip::check_decoding(message, nested).map_err(invalid)?;
    }
    if json.len() > MAX_MESSAGE_BYTES {
        return Err(RequestError::TooLarge { bytes: json.len(), limit: MAX_MESSAGE_BYTES });
    }
    Ok(json.into())
}

fn decode<M: Value>(json: &[u8]) -> Result<M, DecodeError> {
    json::decode(json).map_err(|error| DecodeError::InvalidJson { problem: json::describe(&error) })
}

/// Adds the metadata and the trace context of the running grain.
fn publication(json: Bytes) -> Publication {
    let mut publication = Publication { json, ..Publication::default() };
    if Running::is_grain() {
        publication.context = encode_context(Running::metadata().entries(), Running::trace());
    }
    publication
}
