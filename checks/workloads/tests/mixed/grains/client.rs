//! Sends a change to a grain of any form.

use std::time::Duration;

use gristmill::calls::{MetadataKey, Request};
use gristmill::durable::{EncodedCall, OutgoingCall, Sent};
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterContext, GrainClient as _, GrainRef, RequestError, Turn};

use super::batcher::BatcherClient;
use super::execution::Refused;
use super::ledger::LedgerClient;
use super::profile::first::ProfileClient;
use super::relay::RelayClient;
use super::room::RoomClient;
use super::session::SessionClient;
use super::tally::{REFUSAL, TallyClient};
use super::tracker::TrackerClient;
use crate::change::{Call, Change, Delivery, DurableCall, ExecutionId, Grain, Schedule};

pub(crate) const TAG: MetadataKey<u32> = MetadataKey::new("tag");

pub(crate) struct CallOptions {
    pub(crate) key: Option<String>,
    pub(crate) timeout: Duration,
}

pub(crate) const fn topic(delivery: Delivery) -> Topic<Change> {
    match delivery {
        Delivery::Durable => Topic::durable("durable"),
        Delivery::AtMostOnce => Topic::at_most_once("at-most-once"),
    }
}

pub(crate) async fn call(
    context: &ClusterContext,
    target: Grain,
    change: &Change,
    options: CallOptions,
) -> Result<ExecutionId, CallError<Refused>> {
    if target == Grain::Tally {
        return call_tally(context, change, options).await;
    }
    if matches!(target, Grain::Till | Grain::Lobby) {
        let grain = tagged_grain(context, target, change).deadline(options.timeout);
        return grain.request(json(change)).await.map(ExecutionId).map_err(CallError::Failed);
    }
    let mut request = tagged_request(context, target, change).deadline(options.timeout);
    if let Some(key) = options.key {
        request = request.once(key);
    }
    request.await
}

pub(crate) async fn notify(context: &ClusterContext, target: Grain, change: &Change) -> Result<(), CallError> {
    if target == Grain::Tally {
        return tagged_tally(context, change).apply_one_way(json(change)).await.map_err(CallError::Failed);
    }
    if matches!(target, Grain::Till | Grain::Lobby) {
        return tagged_grain(context, target, change).notify(json(change)).await.map_err(CallError::Failed);
    }
    tagged_request(context, target, change).one_way().await
}

pub(crate) fn encode(context: &ClusterContext, target: Grain, change: &Change) -> EncodedCall {
    match target {
        Grain::Tally => EncodedCall::new(tagged_tally(context, change).apply(json(change))).unwrap(),
        _ => EncodedCall::new(tagged_request(context, target, change)).unwrap(),
    }
}

/// The call and its fallback inherit their tag.
pub(super) fn send<G>(turn: &Turn<G>, durable: &DurableCall) {
    let context = turn.cluster();
    let Call { target, change } = &durable.call;
    let sent = match target {
        Grain::Tally => schedule(turn, durable.schedule, TallyClient::new(context, target.name()).apply(json(change))),
        _ => schedule(turn, durable.schedule, request(context, *target, change)),
    };
    if let Some(Call { target, change }) = &durable.fallback {
        sent.or(request(context, *target, change));
    }
}

fn schedule<G>(turn: &Turn<G>, schedule: Option<Schedule>, call: impl OutgoingCall) -> Sent<'_> {
    match schedule {
        None => turn.send(call),
        Some(Schedule { delay, name: None }) => turn.after(delay).send(call),
        Some(Schedule { delay, name: Some(name) }) => turn.after(delay).named(&name.to_string()).send(call),
    }
}

pub(super) fn request(context: &ClusterContext, target: Grain, change: &Change) -> Request<ExecutionId, Refused> {
    match target {
        Grain::Ledger(_) => LedgerClient::new(context, target.name()).apply(change.clone()),
        Grain::Profile => ProfileClient::new(context, target.name()).apply(change.clone()),
        Grain::Relay => RelayClient::new(context, target.name()).apply(change.clone()),
        Grain::Tracker => TrackerClient::new(context, target.name()).apply(change.clone()),
        Grain::Session => SessionClient::new(context, target.name()).apply(change.clone()),
        Grain::Batcher => BatcherClient::new(context, target.name()).apply(change.clone()),
        Grain::Room => RoomClient::new(context, target.name()).apply(change.clone()),
        Grain::Tally | Grain::Till | Grain::Lobby => unreachable!("it has another type of request"),
    }
}

pub(crate) fn tagged_request(
    context: &ClusterContext,
    target: Grain,
    change: &Change,
) -> Request<ExecutionId, Refused> {
    let request = request(context, target, change);
    match change.tag {
        Some(tag) => request.with(TAG, tag),
        None => request,
    }
}

async fn call_tally(
    context: &ClusterContext,
    change: &Change,
    options: CallOptions,
) -> Result<ExecutionId, CallError<Refused>> {
    let mut tally = tagged_tally(context, change).deadline(options.timeout);
    if let Some(key) = options.key {
        tally = tally.once(key);
    }
    match tally.apply(json(change)).await {
        Ok(execution) => Ok(ExecutionId(execution)),
        Err(RequestError::Rejected(error)) if error.code == REFUSAL => {
            Err(CallError::Refused(Refused(ExecutionId(error.details["execution"].parse().unwrap()))))
        }
        Err(error) => Err(CallError::Failed(error)),
    }
}

fn tagged_tally(context: &ClusterContext, change: &Change) -> TallyClient {
    TallyClient::from_grain(tagged_grain(context, Grain::Tally, change))
}

fn tagged_grain(context: &ClusterContext, target: Grain, change: &Change) -> GrainRef {
    let grain = context.grain(target.identity());
    match change.tag {
        Some(tag) => grain.with(TAG, tag),
        None => grain,
    }
}

fn json(change: &Change) -> String {
    serde_json::to_string(change).unwrap()
}
