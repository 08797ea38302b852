//! The grain of a stored topic. Its turns drive a [`Log`], and a task carries out the work of each step.

use std::mem::take;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use gristmill_core::topic::live::Publication;
use gristmill_core::topic::log::{self, Entry, Log, MAX_SUBSCRIBERS, Publish, RESUME, SubscribeError};
use gristmill_core::transaction::subscription::{Unsubscribe, topic_name};
use gristmill_core::transaction::{Due, Outgoing, StoredCall, Transaction};
use gristmill_messages::ClusterIdentity;
use gristmill_messages::cluster::Subscribers;
use gristmill_storage::{Order, Sql, StorageError};
use prost::Message as _;

use super::dispatcher::{Dispatcher, Exchange, STEP, Shared};
use crate::call::reserved::{FORMAT_8, STORED_TOPIC_KIND};
use crate::call::storage_error::read_error;
use crate::call::trace::w3c;
use crate::call::{Call, ErrorCode, GrainError, Reply, Running};
use crate::grain::{DeactivationReason, Grain, GrainContext, Kind};
use crate::persistence::OpenTurn;
use crate::persistence::effects::wake;
use crate::runtime::clock::wall_clock;
use crate::runtime::environment::random;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed_on;
use crate::system::topic::CONFIG;
use crate::system::topic::live::compat::is_supported;
use crate::system::topic::live::outbox::Route;
use crate::system::topic::live::protocol::encode_context;
use crate::system::topic::live::subscribers;
use crate::system::topic::protocol::{
    ENQUEUE, FULL, PUBLISH, SUBSCRIBE, SUBSCRIBERS, SUBSCRIPTIONS, SubscriptionChange, UNSUBSCRIBE,
};
use crate::system::topic::untyped::grain_subscriber;

/// The kind that members with a storage backend host.
pub(crate) fn kind() -> Kind {
    let mailbox = NonZeroUsize::new(CONFIG.max_publications).unwrap_or(NonZeroUsize::MAX);
    Kind::new(STORED_TOPIC_KIND, StoredTopic::default).mailbox(mailbox)
}

#[derive(Default)]
struct StoredTopic {
    /// `None` if the backend has no transactions.
    log: Option<Log>,
    /// Set while the dispatcher runs. Its task keeps the grain from being idle.
    dispatcher: Option<Arc<Shared>>,
}

impl Grain for StoredTopic {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let driver = context.driver().ok_or(StorageError::NoStorage)?;
        let topic = context.identity();
        // A backend without transactions may know only the application's kinds, so its error does not count.
        let record = driver.load().await.map_err(read_error);
        let subscribers = match driver.read_rows(log::subscriber_rows(topic), Order::Ascending, MAX_SUBSCRIBERS).await {
            Err(StorageError::NoTurns) => return Ok(()),
            rows => rows.map_err(read_error)?,
        };
        let record = record?.map(|record| record.data).unwrap_or_default();
        let log = self.log.insert(Log::new(topic.clone(), record, subscribers).map_err(StorageError::Malformed)?);
        if log.has_backlog() {
            self.dispatch(context);
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let Some((driver, log)) = context.driver().zip(self.log.as_mut()) else {
            return Err(GrainError::new(ErrorCode::Unimplemented, StorageError::NoTurns.to_string()));
        };
        if call.name() == SUBSCRIBERS {
            let subscribers = log.subscribers().cloned().map(grain_subscriber).collect();
            return Ok(Reply::encoded("", Subscribers { subscribers }.encode_to_vec().into()));
        }
        if call.name() == SUBSCRIPTIONS {
            return Ok(Reply::encoded("", log.subscriptions().encode_to_vec().into()));
        }

        let entry = Entry { metadata: Running::metadata().entries(), trace: Running::trace(), ..Entry::default() };
        let exchange = self.dispatcher.as_deref().map(|shared| &shared.exchange);
        driver.pipeline.begin_turn();
        let next = driver.pipeline.turn(|turn| match call.name() {
            ENQUEUE => enqueue(context.identity(), &call, entry, &mut turn.transaction),
            PUBLISH => publish(context, log, call.decode_unnamed()?, &entry, turn).map(Some),
            SUBSCRIBE | UNSUBSCRIBE => {
                notify_live_topic(context, &call, turn)?;
                apply(log, &call, exchange, &mut turn.transaction)
            }
            _ => apply(log, &call, exchange, &mut turn.transaction),
        });
        match next.transpose()?.flatten() {
            Some(Next::Nothing) => {}
            Some(Next::Dispatch) => self.dispatch(context),
            Some(Next::Idle) => self.dispatcher = None,
            None => {
                return Err(GrainError::unknown_call(
                    context.identity(),
                    context.cluster().address().as_str(),
                    call.name(),
                ));
            }
        }
        Ok(Reply::encoded("", Bytes::new()))
    }

    /// Lets the next owner continue at once, instead of at the next [`RESUME`].
    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        if self.log.as_ref().is_some_and(Log::has_backlog) {
            let cluster = context.cluster().clone();
            let topic = context.identity().clone();
            spawn_boxed_on(&context.cluster().current_node().runtime, async move {
                wake(cluster, topic, &Due::default()).await
            });
        }
    }
}

impl StoredTopic {
    /// Asks for a step.
    fn dispatch(&mut self, context: &GrainContext) {
        let shared = self.dispatcher.get_or_insert_with(|| {
            let shared = Arc::default();
            context.spawn(Dispatcher::new(context, Arc::clone(&shared)).run());
            shared
        });
        shared.changed.notify_one();
    }
}

/// What a turn means for the dispatcher.
enum Next {
    Nothing,
    Dispatch,
    Idle,
}

/// Appends a publication to the topic's own inbox, so that it does not overtake a subscription there.
fn enqueue(
    topic: &ClusterIdentity,
    call: &Call<'_>,
    publisher: Entry,
    turn: &mut Transaction<Sql>,
) -> Result<Option<Next>, GrainError> {
    let call = StoredCall::new(topic, PUBLISH, call.data(), random());
    let traceparent = w3c::split(&publisher.trace).0;
    let call = StoredCall { sent: wall_clock(), traceparent: traceparent.into(), metadata: publisher.metadata, ..call };
    turn.push(Outgoing::Send(call)).map_err(GrainError::internal)?;
    Ok(Some(Next::Nothing))
}

/// Version 0.1.2 ignores the id of a message, so a retry there would have another `turn.id()`.
fn may_assign_ids(context: &GrainContext) -> bool {
    let topology = context.cluster().topology();
    topology.members().iter().all(|member| member.kinds.contains(FORMAT_8) || !member.kinds.contains(STORED_TOPIC_KIND))
}

/// The name of the live topic, if this topic has one and all members support it.
fn live_topic(context: &GrainContext) -> Option<&str> {
    topic_name(context.identity()).filter(|topic| is_supported(context.cluster().original_node(), topic))
}

fn notify_live_topic(context: &GrainContext, call: &Call<'_>, turn: &mut OpenTurn) -> Result<(), GrainError> {
    let Some(topic) = live_topic(context).map(String::from) else { return Ok(()) };
    // Both requests begin with the grain.
    let Unsubscribe { grain } = call.decode_unnamed()?;
    let change = if call.name() == SUBSCRIBE { SubscriptionChange::Subscribe } else { SubscriptionChange::Unsubscribe };
    let cluster = context.cluster().clone();
    turn.after_commit(move || subscribers::confirm(&cluster, &topic, change, &grain));
    Ok(())
}

/// `publisher` has what a message takes from the call.
fn publish(
    context: &GrainContext,
    log: &mut Log,
    request: Publish,
    publisher: &Entry,
    turn: &mut OpenTurn,
) -> Result<Next, GrainError> {
    let id = may_assign_ids(context).then(|| turn.id());
    let Some(topic) = live_topic(context).filter(|_| log.has_broadcast_all()) else {
        append(log, &request, publisher, id, &mut turn.transaction)?;
        return Ok(Next::Dispatch);
    };

    let mut template = Publication { is_for_streams_only: request.is_durable, ..Publication::default() };
    let next = if request.is_durable {
        append(log, &request, publisher, id, &mut turn.transaction)?;
        log.skip_broadcast();
        Next::Dispatch
    } else {
        // It is from an older node. Grains must get it in one order with the messages that bypass this grain.
        template.context = encode_context(publisher.metadata.clone(), publisher.trace.clone());
        Next::Nothing
    };
    for json in request.messages {
        Route::Relay.push_after(turn, context, topic.to_owned().into(), Publication { json, ..template.clone() });
    }
    Ok(next)
}

/// The ids of the messages follow from `id`, that of the durable call, so they are the same if a restored backup still
/// has that call.
fn append(
    log: &mut Log,
    request: &Publish,
    publisher: &Entry,
    id: Option<u128>,
    turn: &mut Transaction<Sql>,
) -> Result<(), GrainError> {
    let entries = request.messages.iter().zip(0..).map(|(message, index)| Entry {
        // A copy, so that a message in memory does not keep the buffer of a connection alive.
        message: Bytes::copy_from_slice(message),
        id: id.map(|id| Bytes::copy_from_slice(&id.wrapping_add(index).to_be_bytes())),
        is_durable: request.is_durable,
        ..publisher.clone()
    });
    log.publish(entries, wall_clock(), turn).map_err(GrainError::internal)
}

/// Applies any other call to the log. `None` if the method is unknown.
///
/// A durable call must not fail here, because later ones would overtake it. So nothing is read from storage.
fn apply(
    log: &mut Log,
    call: &Call<'_>,
    exchange: Option<&Mutex<Exchange>>,
    turn: &mut Transaction<Sql>,
) -> Result<Option<Next>, GrainError> {
    let now = wall_clock();
    // The dispatcher runs while any message is left, and these calls may let it deliver or remove some.
    let step = if exchange.is_some() { Next::Dispatch } else { Next::Nothing };
    let next = match (call.name(), exchange) {
        (SUBSCRIBE, _) => {
            log.subscribe(call.decode_unnamed()?, turn).map_err(subscribe_error)?;
            step
        }
        (UNSUBSCRIBE, _) => {
            log.unsubscribe(&call.decode_unnamed::<Unsubscribe>()?.grain, turn).map_err(GrainError::internal)?;
            step
        }
        (RESUME, _) if call.data().is_empty() => {
            log.resume(now, turn).map_err(GrainError::internal)?;
            step
        }
        (RESUME, _) => {
            log.deferral_ended(&call.decode_unnamed()?, now, turn).map_err(GrainError::internal)?;
            step
        }
        (STEP, Some(exchange)) => {
            let mut exchange = lock(exchange);
            if take(&mut exchange.has_broadcast) {
                log.broadcast_ended();
            }
            exchange.step = log.step(&mut exchange.reports, now, turn).map_err(GrainError::internal)?;
            if exchange.step.is_idle { Next::Idle } else { Next::Nothing }
        }
        _ => return Ok(None),
    };
    Ok(Some(next))
}

fn subscribe_error(error: SubscribeError) -> GrainError {
    match error {
        SubscribeError::Full => GrainError::new(ErrorCode::Other(FULL.into()), error.to_string()),
        SubscribeError::Limit(_) => GrainError::internal(error),
    }
}
