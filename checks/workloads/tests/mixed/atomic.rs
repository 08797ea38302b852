//! Atomic calls over the stored struct grains. The rules of the other features judge the effects of their parts.

mod rules;

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::CallError;
use tokio::time::sleep;

use crate::caller::{Caller, Returned, TIMEOUT};
use crate::change::{Change, Delivery, Effect, ExecutionId, Grain};
use crate::feature::{Feature, operation};
use crate::grains::{Refused, tagged_request};
use crate::history::History;
use crate::recorder::Moment;
use crate::tables::any_seat;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(change_atomically).weight(3),
        operation!(change_atomically_with_duplicates).weight(2),
        operation!(change_atomically_during_a_deactivation),
        operation!(read_atomically_during_a_change).weight(2),
    ],
    final_operations: &[operation!(read_atomically)],
    rules: rules::RULES,
    expected_counts: &[
        "atomic: stored",
        "atomic: stored with Tracker",
        "atomic: stored with Session",
        "atomic: stored with a deleted grain",
        "atomic: refused",
        "atomic: undone",
        "atomic: unknown outcome",
        "atomic: repeated",
        "atomic: read",
    ],
};

const GRAINS: [Grain; 6] =
    [Grain::Ledger(0), Grain::Ledger(1), Grain::Ledger(2), Grain::Profile, Grain::Tracker, Grain::Session];

/// An atomic call is about to be sent for the first time.
#[derive(Debug, Clone)]
pub(crate) struct AtomicCall {
    number: u32,
    changes: Vec<(Grain, Change)>,
    /// Ledgers whose log it reads.
    reads: Vec<Grain>,
    has_key: bool,
    started: Moment,
}

/// It is sent, perhaps as a duplicate.
#[derive(Debug)]
struct AtomicSent(u32);

#[derive(Debug)]
struct AtomicReturned {
    number: u32,
    result: Result<Results, CallError<Refused>>,
}

/// Those of the changes, and those of the reads.
type Results = (Vec<ExecutionId>, Vec<Vec<ExecutionId>>);

impl AtomicCall {
    pub(crate) fn visits(&self, grain: Grain) -> bool {
        self.grains().any(|other| other == grain)
    }

    /// Whether a caller waits for it at some moment of a period.
    pub(crate) fn is_in_flight(&self, history: &History, period: &Range<Moment>) -> bool {
        let sent = history.observed::<AtomicSent>().filter(|it| it.0 == self.number && it.at < period.end);
        let returned =
            history.observed::<AtomicReturned>().filter(|it| it.number == self.number && it.at < period.start);
        sent.count() > returned.count()
    }

    fn grains(&self) -> impl Iterator<Item = Grain> {
        self.changes.iter().map(|(grain, _)| *grain).chain(self.reads.iter().copied())
    }
}

async fn change_atomically(mut caller: Caller) {
    let has_key = caller.random.one_in(2);
    let call = plan(&mut caller, has_key);
    send_with_retries(&caller, &call).await;
}

/// Sends a concurrent duplicate, and a later one.
async fn change_atomically_with_duplicates(mut caller: Caller) {
    let call = plan(&mut caller, true);
    let timeouts = [caller.random.milliseconds(1..400), TIMEOUT];
    join_all(timeouts.map(|timeout| send(&caller, &call, timeout))).await;

    sleep(caller.random.milliseconds(0..1_500)).await;
    send_with_retries(&caller, &call).await;
}

async fn change_atomically_during_a_deactivation(mut caller: Caller) {
    let call = plan(&mut caller, true);
    let grain = caller.random.pick(&Vec::from_iter(call.grains()));
    let delay = caller.random.milliseconds(0..20);
    let deactivation = async {
        sleep(delay).await;
        caller.deactivate(grain).await;
    };
    tokio::join!(send_with_retries(&caller, &call), deactivation);
}

async fn read_atomically_during_a_change(mut caller: Caller) {
    let change = plan(&mut caller, true);
    let read = announce(&mut caller, Vec::new(), Grain::LEDGERS.into(), false);
    let delay = caller.random.milliseconds(0..20);
    let reading = async {
        sleep(delay).await;
        send(&caller, &read, TIMEOUT).await;
    };
    tokio::join!(send_with_retries(&caller, &change), reading);
}

async fn read_atomically(mut caller: Caller) {
    let read = announce(&mut caller, Vec::new(), Grain::LEDGERS.into(), false);
    send(&caller, &read, TIMEOUT).await;
}

/// Draws two or three grains in any order. The first one changes.
fn plan(caller: &mut Caller, has_key: bool) -> AtomicCall {
    let mut unused = GRAINS.to_vec();
    let mut changes = Vec::new();
    let mut reads = Vec::new();
    for _ in 0..caller.random.range(2..4) {
        let grain = unused.swap_remove(caller.random.range(0..unused.len()));
        if !changes.is_empty() && matches!(grain, Grain::Ledger(_)) && caller.random.one_in(3) {
            reads.push(grain);
        } else {
            changes.push((grain, any_change(caller, changes.is_empty())));
        }
    }
    announce(caller, changes, reads, has_key)
}

fn any_change(caller: &mut Caller, may_take_a_seat: bool) -> Change {
    let mut change = caller.unreliable_change();
    match caller.random.range(0..6) {
        0 | 1 => {
            let target = caller.any_grain();
            change.effects.push(Effect::Send(caller.durable_call(target)));
        }
        2 => {
            let delivery = caller.random.pick(&[Delivery::Durable, Delivery::AtMostOnce]);
            change.effects.push(Effect::Publish(delivery, caller.change()));
        }
        3 if may_take_a_seat => change.effects.extend(any_seat(caller)),
        _ => {}
    }
    change
}

fn announce(caller: &mut Caller, changes: Vec<(Grain, Change)>, reads: Vec<Grain>, has_key: bool) -> AtomicCall {
    let call = AtomicCall { number: caller.next_id(), changes, reads, has_key, started: caller.recorder.now() };
    caller.recorder.record_and_note(call.clone());
    call
}

async fn send_with_retries(caller: &Caller, call: &AtomicCall) {
    for _ in 0..3 {
        if send(caller, call, TIMEOUT).await || !call.has_key {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns `false` if a retry could have another result.
async fn send(caller: &Caller, call: &AtomicCall, timeout: Duration) -> bool {
    let Caller { context, recorder, .. } = caller;
    let changes: Vec<_> = call.changes.iter().map(|(grain, change)| tagged_request(context, *grain, change)).collect();
    let reads: Vec<_> = call.reads.iter().map(|ledger| caller.ledger(*ledger).log_at_once()).collect();
    let mut request = context.atomically((changes, reads)).deadline(timeout);
    if call.has_key {
        request = request.once(call.number.to_string());
    }
    recorder.record_and_note(AtomicSent(call.number));
    let result = request.await;

    // Later reads and streams must see each change.
    let executions = result.iter().flat_map(|(executions, _)| executions);
    for ((target, change), execution) in call.changes.iter().zip(executions) {
        let result = Ok(*execution);
        recorder.record(Returned { change: change.id, target: *target, result, overdue: Duration::ZERO });
    }
    let is_final = result.as_ref().err().is_none_or(CallError::is_final);
    recorder.record_and_note(AtomicReturned { number: call.number, result });
    is_final
}
