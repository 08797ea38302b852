//! The typed timers of a struct grain. Each has a task that drives a [`Schedule`].
//!
//! The task queues a placeholder, at most one at a time and regardless of the mailbox's capacity. The cell exchanges it
//! for the call only when its turn has come, so a timer that was stopped in the meantime does not tick.
//!
//! A movable grain keeps its table after the tasks have ended. Its last commits and `on_deactivate` still change that,
//! and then it moves with the state.
//!
//! Lock order: the driver's pipeline or the spawned tasks, then the table.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Timestamp;
use gristmill_core::timer::{LagDetector, Schedule, Step};
use gristmill_messages::ClusterIdentity;
use prost::Message;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use super::GrainContext;
use super::own_call::{OwnCall, OwnMailbox};
use crate::call::metadata::Values;
use crate::call::{Envelope, Reserved, json};
use crate::node::Clock;
use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;
use crate::telemetry::unhandled::ErrorSource;

/// The timers of an activation. Dropping it ends them.
#[derive(Debug, Default)]
pub(super) struct Timers {
    table: Arc<Table>,
    tasks: JoinSet<()>,
}

/// The timers by [key](key_of). Only its task removes a timer.
type Table = Mutex<HashMap<Bytes, Box<Timer>>>;

#[derive(Debug)]
struct Timer {
    schedule: Schedule,
    lag: LagDetector,
    call: OwnCall,
    changed: Arc<Notify>,
    /// The latest request, confirmed or not.
    requested: TimerCommand,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimerCommand {
    Start { period: Duration },
    Stop,
}

/// A command whose change is not confirmed yet. Its timer is suspended until it is applied or dropped.
pub(super) struct PendingCommand {
    table: Arc<Table>,
    key: Bytes,
    call: OwnCall,
    command: TimerCommand,
    clock: Clock,
}

/// A running timer in a parcel.
#[derive(Clone, PartialEq, Message)]
pub(super) struct MovedTimer {
    #[prost(string, tag = "1")]
    pub(super) method: String,
    #[prost(bytes = "bytes", tag = "2")]
    arguments: Bytes,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
    #[prost(uint64, tag = "4")]
    period_nanos: u64,
    #[prost(uint64, tag = "5")]
    remaining_nanos: u64,
}

struct TimerTask {
    table: Arc<Table>,
    key: Bytes,
    changed: Arc<Notify>,
    mailbox: OwnMailbox,
    identity: Arc<ClusterIdentity>,
    method: &'static str,
}

impl GrainContext {
    /// Returns `None` if the command can have no effect.
    pub(super) fn prepare_timer(&self, call: OwnCall, command: TimerCommand) -> Option<PendingCommand> {
        let key = key_of(&call);
        let mut background = lock(&self.shared.background);
        let has_ended = background.ended;
        let is_arriving = background.parcels.as_ref().is_some_and(|parcels| parcels.is_arriving());
        let timers = match command {
            _ if has_ended && !self.has_movable_timers() => return None,
            TimerCommand::Start { .. } => background.tasks.get_or_insert_default().timers.get_or_insert_default(),
            TimerCommand::Stop => background.tasks.as_mut()?.timers.as_mut()?,
        };

        let shared = Arc::clone(&timers.table);
        let mut table = lock(&shared);
        let timer = match command {
            TimerCommand::Start { .. } => table.entry(key.clone()).or_insert_with(|| timers.spawn(self, &key, &call)),
            TimerCommand::Stop => table.get_mut(&key)?,
        };
        // Otherwise each move would postpone a timer that `on_activate` starts.
        if is_arriving && timer.requested == command {
            return None;
        }
        timer.schedule.suspend();
        timer.requested = command;
        drop(table);
        if has_ended {
            timers.tasks = JoinSet::new();
        }
        Some(PendingCommand { table: shared, key, call, command, clock: self.cluster.original_node().clock })
    }

    /// Returns the call for a placeholder, unless its timer was stopped or restarted.
    pub(super) fn begin_tick(&self, placeholder: &Envelope) -> Option<Envelope> {
        let now = self.cluster.original_node().clock.now();
        let telemetry = &self.cluster.original_node().telemetry;
        let (call, lag) = self.with_timer(&placeholder.data, |timer| {
            let missed = timer.schedule.missed_ticks(now);
            if !timer.schedule.begin_tick(now) {
                return None;
            }
            telemetry.count_tick(self.counters, missed);
            Some((timer.call.envelope(), timer.lag.tick(now, missed)))
        })??;
        if let Some(lag) = lag {
            telemetry.timer_lags(&self.identity, &call.message, lag);
        }
        Some(call)
    }

    pub(super) fn has_timers(&self) -> bool {
        let background = lock(&self.shared.background);
        let timers = background.tasks.as_ref().and_then(|tasks| tasks.timers.as_ref());
        timers.is_some_and(|timers| !lock(&timers.table).is_empty())
    }

    /// The latest command for the timer of a call, for unit tests, whose turn is never confirmed.
    pub(super) fn requested_timer(&self, call: &OwnCall) -> Option<TimerCommand> {
        self.with_timer(&key_of(call), |timer| timer.requested)
    }

    /// Ends the ticks.
    pub(super) fn end_timers(&self, Timers { table, .. }: Timers) {
        if self.has_movable_timers() {
            lock(&self.shared.background).tasks.get_or_insert_default().timers =
                Some(Timers { table, tasks: JoinSet::new() });
        }
    }

    /// Encodes the running timers. Commands that are not confirmed have no effect.
    pub(super) fn moved_timers(&self) -> Vec<Bytes> {
        let now = self.cluster.original_node().clock.now();
        let background = lock(&self.shared.background);
        let Some(timers) = background.tasks.as_ref().and_then(|tasks| tasks.timers.as_ref()) else { return Vec::new() };
        let table = lock(&timers.table);
        table.values().filter_map(|timer| Some(timer.to_moved(now)?.encode_to_vec().into())).collect()
    }

    /// Continues a timer of the previous activation.
    pub(super) fn restore_timer(&self, method: &'static str, moved: MovedTimer) {
        let period = Duration::from_nanos(moved.period_nanos);
        let remaining = Duration::from_nanos(moved.remaining_nanos);
        let call = OwnCall::new(method, moved.arguments.into(), Values::stored(moved.metadata));
        if let Some(pending) = self.prepare_timer(call, TimerCommand::Start { period }) {
            self.with_timer(&pending.key, |timer| timer.schedule.restore(pending.clock.now(), period, remaining));
        }
    }

    fn has_movable_timers(&self) -> bool {
        self.known_driver().is_some_and(|driver| driver.is_movable())
    }

    fn with_timer<T>(&self, key: &[u8], access: impl FnOnce(&mut Timer) -> T) -> Option<T> {
        let background = lock(&self.shared.background);
        let mut table = lock(&background.tasks.as_ref()?.timers.as_ref()?.table);
        Some(access(table.get_mut(key)?))
    }
}

impl Timers {
    /// Creates a stopped timer. The table must stay locked until that is inserted and suspended.
    fn spawn(&mut self, context: &GrainContext, key: &Bytes, call: &OwnCall) -> Box<Timer> {
        let changed = Arc::default();
        let task = TimerTask {
            table: Arc::clone(&self.table),
            key: key.clone(),
            changed: Arc::clone(&changed),
            mailbox: OwnMailbox::of(context),
            identity: Arc::clone(&context.identity),
            method: call.method,
        };
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn_on(task.run(), &context.cluster.original_node().runtime);
        Box::new(Timer {
            schedule: Schedule::default(),
            lag: LagDetector::default(),
            call: call.clone(),
            changed,
            requested: TimerCommand::Stop,
        })
    }
}

impl Timer {
    /// `None` if it is stopped.
    fn to_moved(&self, now: Timestamp) -> Option<MovedTimer> {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Some(MovedTimer {
            method: self.call.method.into(),
            arguments: (&self.call.arguments).into(),
            metadata: self.call.metadata.entries(),
            period_nanos: nanos(self.schedule.period()),
            remaining_nanos: nanos(self.schedule.remaining(now)?),
        })
    }
}

impl PendingCommand {
    pub(super) fn apply(mut self) {
        let mut table = lock(&self.table);
        let Some(timer) = table.get_mut(&self.key) else { return };
        match self.command {
            TimerCommand::Start { period } => {
                timer.schedule.start(self.clock.now(), period);
                // An equal call may have other metadata.
                std::mem::swap(&mut timer.call, &mut self.call);
            }
            TimerCommand::Stop => timer.schedule.stop(),
        }
    }
}

impl Drop for PendingCommand {
    fn drop(&mut self) {
        if let Some(timer) = lock(&self.table).get_mut(&self.key)
            && timer.schedule.resume()
        {
            timer.changed.notify_one();
        }
    }
}

impl TimerTask {
    async fn run(self) {
        let node = self.mailbox.node();
        loop {
            match self.next_step() {
                Step::SleepUntil(due) => drop(timeout_at(node.clock.instant(due), self.changed.notified()).await),
                Step::Wait => self.changed.notified().await,
                Step::End => return,
                Step::Tick => {
                    let placeholder = Envelope::new(Reserved::Tick.into(), self.key.clone().into());
                    let Some(result) = self.mailbox.call(placeholder).await else { return };
                    if let Err(error) = result {
                        node.telemetry.own_call_failed(ErrorSource::Timer, &self.identity, self.method, &error);
                    }
                }
            }
        }
    }

    fn next_step(&self) -> Step {
        let now = self.mailbox.node().clock.now();
        let mut table = lock(&self.table);
        let step = table.get_mut(&self.key).map_or(Step::End, |timer| timer.schedule.poll(now));
        if step == Step::End {
            table.remove(&self.key);
        }
        step
    }
}

/// The bytes that equal calls share, however their JSON is ordered.
fn key_of(call: &OwnCall) -> Bytes {
    [call.method.as_bytes(), &json::canonical(&call.arguments)].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_timer_never_changes() {
        let timer = MovedTimer {
            method: "t".into(),
            arguments: "{}".into(),
            metadata: [("k".into(), "v".into())].into(),
            period_nanos: 7,
            remaining_nanos: 5,
        };
        assert_eq!(timer.encode_to_vec(), b"\x0a\x01t\x12\x02{}\x1a\x06\x0a\x01k\x12\x01v\x20\x07\x28\x05");
    }
}
