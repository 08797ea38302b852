//! Transactional turns: [`Turn`].

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gristmill_core::transaction::{Outgoing, StoredCall, StoredTrace, Transaction};
use gristmill_storage::internal::check_sql;
use gristmill_storage::{Sql, StorageError};

use super::outgoing::{Captured, Hash, OutgoingCall};
use super::recurrence::Recurrence;
use crate::call::trace::{Relation, Side, w3c};
use crate::call::{ErrorCode, GrainError, Running};
use crate::grain::GrainContext;
use crate::persistence::{Driver, OpenTurn};
use crate::runtime::clock::{milliseconds, since_1970, wall_clock};
use crate::telemetry::warn_throttled;

/// The latest due time of a scheduled call, since the Unix epoch.
pub(crate) const MAX_DUE: Duration = Duration::from_secs(10_000 * 365 * 24 * 60 * 60);

/// The maximum number of consecutive durable calls in one trace. It bounds the trace of grains that call each other
/// forever.
const MAX_TRACE_DEPTH: u32 = 32;

/// A transactional turn. When the method returns, one commit stores its state, its rows, the calls that it sends, and
/// its [statements](Self::execute) on your own tables. It dereferences to the [`GrainContext`].
///
/// A change of a struct grain takes a `&Turn<Self>`; see [`#[grain]`](macro@crate::grain) for an example. A method of a
/// trait grain takes a `&Turn`, and becomes transactional by doing so.
///
/// If the method returns an error, or the process crashes before the commit, the turn has no effect. Once it has
/// committed, each call that it [sent](Self::send) takes effect exactly once, despite any crashes. Calls that the
/// method awaits, and other I/O, are not part of the transaction.
///
/// Turns are pipelined: the grain's next turn starts before this one has committed, but its reply and the calls that it
/// awaits wait for that commit. A busy grain therefore stores many turns at once (group commit). A `write_behind`
/// change that alters only the state is answered before its commit.
#[doc(alias = "transaction")]
pub struct Turn<G = ()> {
    pub(crate) scope: Scope,
    /// The typed name of a struct grain.
    name: Box<dyn Any + Send + Sync>,
    grain: PhantomData<fn() -> G>,
}

/// The part of a [`Turn`] that does not depend on the type of its grain.
#[derive(Debug)]
pub(crate) struct Scope {
    pub(crate) context: GrainContext,
    pub(crate) driver: Arc<Driver>,
}

/// The parameter of a [`Turn`]: a struct grain, or `()` for a trait grain.
pub trait Named {
    /// The type of the grain's name.
    type Name: ?Sized;

    /// Selects the name as text, or the parsed one.
    fn select<'a>(text: &'a str, parsed: &'a dyn Any) -> &'a Self::Name;
}

impl Named for () {
    type Name = str;

    fn select<'a>(text: &'a str, _: &'a dyn Any) -> &'a str {
        text
    }
}

/// A durable call that a turn sends. Use [`or`](Self::or) to add a fallback.
#[derive(Debug)]
pub struct Sent<'a> {
    turn: &'a Scope,
    /// `None` if the call cannot be sent, in which case the turn fails.
    position: Option<usize>,
}

/// A builder for a scheduled call: see [`Turn::at`] and [`Turn::every`].
#[doc(alias = "scheduled call")]
#[derive(Debug)]
pub struct Later<'a> {
    turn: &'a Scope,
    when: When,
    /// The hash of the call's name, if it has one.
    id: Option<[u8; 16]>,
}

#[derive(Debug)]
enum When {
    Once(SystemTime),
    Recurring(Recurrence),
}

impl Turn {
    pub(crate) fn begin(context: &GrainContext) -> Result<Self, StorageError> {
        let driver = context.driver().ok_or(StorageError::NoStorage)?;
        driver.pipeline.begin_turn();
        Ok(Self::new(Scope { context: context.for_turn(), driver: Arc::clone(driver) }, Box::new(())))
    }
}

impl<G> Turn<G> {
    /// `name` must be what `G` [selects](Named::select).
    pub(crate) fn new(scope: Scope, name: Box<dyn Any + Send + Sync>) -> Self {
        Self { scope, name, grain: PhantomData }
    }

    /// The name of this grain within its kind: a `&str` for a trait grain, and otherwise a reference to its
    /// `name_type`, by default `String`.
    #[must_use]
    pub fn name(&self) -> &G::Name
    where
        G: Named,
    {
        G::select(&self.scope.context.identity.identity, &*self.name)
    }

    /// Sends a durable call when this turn commits (transactional outbox). The call takes effect exactly once, despite
    /// crashes, because the receiving grain removes it from storage in the same commit that stores its changes.
    ///
    /// Calls from one grain to another are handled in the order in which they were sent. If the receiver returns a
    /// refusal, it becomes a dead letter: see [`or`](Sent::or) and
    /// [`durable_calls`](crate::ClusterContext::durable_calls). So it does if a trait grain fails with
    /// `FailedPrecondition`, `InvalidArgument`, `NotFound` or a custom [code](crate::ErrorCode). After any other error,
    /// it is retried with a backoff of one second to ten minutes, and later calls overtake it.
    ///
    /// The turn fails if it sends more than 1,000 calls, or a call larger than 64 KiB.
    #[doc(alias("durable call", "outbox"))]
    pub fn send<C: OutgoingCall>(&self, call: C) -> Sent<'_> {
        self.scope.send(call.__capture())
    }

    /// Schedules a call for the given time. It runs at most about a second late. If an equal call (the same grain,
    /// method and message) is already scheduled, this one replaces it. See also [`Later::named`].
    #[doc(alias = "schedule")]
    #[must_use = "nothing is scheduled until `send` is called"]
    pub const fn at(&self, due: SystemTime) -> Later<'_> {
        Later { turn: &self.scope, when: When::Once(due), id: None }
    }

    /// Schedules a call to run after a delay. See [`at`](Self::at).
    #[must_use = "nothing is scheduled until `send` is called"]
    pub fn after(&self, delay: Duration) -> Later<'_> {
        self.at(SystemTime::UNIX_EPOCH + since_1970().saturating_add(delay).min(MAX_DUE))
    }

    /// Schedules a recurring call, at an interval (a `Duration`) or by a calendar rule.
    ///
    /// Each run is a durable call with its own [`id`](Self::id) and its nominal [`due`](Self::due) time. It is sent
    /// once the previous run has ended, in whatever way: see [`Recurrence::catch_up`]. The series lasts until it is
    /// [cancelled](Self::cancel) or replaced, or this grain is deleted.
    ///
    /// It replaces an equal or equally [named](Later::named) call. If that has the same rule, the series keeps its
    /// times, so scheduling it again is harmless. An invalid rule fails the turn with `InvalidArgument`.
    #[doc(alias("cron", "periodic", "recurring"))]
    #[must_use = "nothing is scheduled until `send` is called"]
    pub fn every(&self, recurrence: impl Into<Recurrence>) -> Later<'_> {
        Later { turn: &self.scope, when: When::Recurring(recurrence.into()), id: None }
    }

    /// Cancels an equal [scheduled](Self::at) or [recurring](Self::every) call of this grain that has no name, and its
    /// equal jobs. If there is none, the miss is logged and counted in the metric `missed_cancellations`.
    pub fn cancel<C: OutgoingCall>(&self, call: C) {
        self.scope.cancel(call.__capture());
    }

    /// Like [`cancel`](Self::cancel), for the scheduled call and the jobs of this grain that have this
    /// [name](Later::named).
    pub fn cancel_named(&self, name: &str) {
        self.scope.add(Ok(Outgoing::Cancel(StoredCall::hash_of_name(name), name.into())));
    }

    /// Deletes this grain in this turn's commit: its state, rows and index entries, the stored replies for its
    /// idempotency keys, its jobs, the calls that it has scheduled, and the pending, failing and dead-lettered calls to
    /// it. The activation then ends without `on_deactivate`.
    ///
    /// - Its reminders are removed just before the commit, and restored if a statement fails. After a crash or a
    ///   storage failure, the grain may remain without its reminders, so delete it again.
    /// - Calls that it has sent to other grains are still delivered, including those of this turn. This turn's
    ///   statements run too, so it can delete from your tables. Its other changes are discarded.
    /// - A pending call to it is replaced by its [fallback](Sent::or), unless that also targets this grain.
    /// - A later call activates a new grain that knows none of the old idempotency keys, including the key of this
    ///   call.
    pub fn delete_grain(&self) {
        self.scope.driver.pipeline.turn(|turn| turn.transaction.delete_grain(Vec::new()));
    }

    /// Executes an SQL statement on your own tables, atomically with this turn's commit. A stale activation writes
    /// nothing. Statements run in order after the method has returned, so they cannot return rows.
    ///
    /// If a statement violates a constraint, the method's reply is replaced by a final failure that names it: see
    /// [`StorageError::Constraint`]. The change is then undone, and a trait grain is reloaded. The next turn waits for
    /// this commit, so that no other call fails with it.
    pub fn execute(&self, sql: Sql) {
        self.scope.execute(sql);
    }

    /// An id that is the same in every attempt of a durable call, or of a call with an idempotency key. Use it as the
    /// idempotency key for external services, such as a payment provider.
    #[must_use]
    pub fn id(&self) -> String {
        self.scope.driver.pipeline.turn(OpenTurn::id).map(|id| format!("{id:032x}")).unwrap_or_default()
    }

    /// The time for which this call was scheduled, rounded up to a millisecond. For other calls, the current time.
    #[must_use]
    pub fn due(&self) -> SystemTime {
        let due = self.scope.driver.pipeline.turn(|turn| Duration::from_millis(turn.due)).filter(|due| !due.is_zero());
        SystemTime::UNIX_EPOCH + due.unwrap_or_else(since_1970)
    }
}

impl Scope {
    pub(crate) fn send(&self, call: Captured) -> Sent<'_> {
        self.add(call.checked().map(|(call, _)| Outgoing::Send(self.sent(call))))
    }

    /// Prepares a durable call that a later turn stores.
    #[cfg(feature = "serde")]
    pub(crate) fn durable_call(&self, call: Captured) -> Result<StoredCall, GrainError> {
        let (call, _) = call.checked()?;
        self.context.check_target(&call)?;
        Ok(self.sent(call))
    }

    /// Adds row changes or statements to the transaction. An error fails the turn.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Transaction<Sql>) -> Result<(), GrainError>) {
        self.driver.pipeline.turn(|turn| {
            // The grain's fields may mirror the change, so a rollback must reload the grain.
            turn.transaction.touch();
            if let Err(problem) = self.context.check_may_store().and_then(|()| change(&mut turn.transaction)) {
                turn.fail(problem);
            }
        });
    }

    fn cancel(&self, call: Captured) {
        self.add(call.checked().map(|(call, hash)| Outgoing::Cancel(hash(&call), call.method)));
    }

    fn execute(&self, sql: Sql) {
        let checked = if self.driver.storage().runs_sql() { check_sql(&sql) } else { Err(StorageError::NoSql) };
        self.change(|transaction| {
            let bytes = checked?;
            transaction.execute(sql, bytes).map_err(GrainError::internal)
        });
    }

    /// Adds the sender, the send time and the trace context to a call.
    fn sent(&self, call: StoredCall) -> StoredCall {
        self.traced(StoredCall { sent: wall_clock(), sender: Some(self.context.identity().clone()), ..call })
    }

    /// Adds the trace context, if there is one. A call that may recur forever starts a trace of its own.
    fn traced(&self, call: StoredCall) -> StoredCall {
        let target = call.target();
        let span = self.context.cluster.span(Side::Producer, &target, &call.method, Relation::ChildOf(""));
        let context = span.map_or_else(Running::trace, |span| span.context);
        if context.is_empty() {
            return call;
        }
        let (traceparent, tracestate) = w3c::split(&context);
        let depth = self.driver.pipeline.turn(|turn| turn.trace_depth).unwrap_or_default();
        let is_link = call.due != 0 || depth >= MAX_TRACE_DEPTH || Running::loops(self.context.cluster.id(), &target);
        let trace = Some(Box::new(StoredTrace { tracestate: tracestate.into(), is_link, depth }));
        StoredCall { traceparent: traceparent.into(), trace, ..call }
    }

    fn add(&self, call: Result<Outgoing, GrainError>) -> Sent<'_> {
        let call = call.and_then(|call| self.context.check_outgoing(&call).map(|()| call));
        let position = self.driver.pipeline.turn(|turn| {
            match call.and_then(|call| turn.transaction.push(call).map_err(GrainError::internal)) {
                Ok(position) => Some(position),
                Err(problem) => {
                    turn.fail(problem);
                    None
                }
            }
        });
        Sent { turn: self, position: position.flatten() }
    }
}

impl Sent<'_> {
    /// Sets a fallback call, which is sent instead if this call ends with a refusal or a final failure, or for any
    /// reason has not been handled within a day. For a job, that day begins with its first failure. Exactly one of the
    /// two calls takes effect.
    #[doc(alias("fallback", "compensation"))]
    pub fn or<C: OutgoingCall>(self, call: C) {
        self.set_fallback(call.__capture());
    }

    fn set_fallback(self, call: Captured) {
        let call = call.checked().and_then(|(call, _)| self.turn.context.check_target(&call).map(|()| call));
        self.turn.driver.pipeline.turn(|turn| match (call, self.position) {
            (Ok(call), Some(position)) => turn.transaction.set_fallback(position, call),
            (Err(problem), _) => turn.fail(problem),
            (Ok(_), None) => {}
        });
    }
}

impl<'a> Later<'a> {
    /// Identifies the call by a name instead of by its contents. It replaces the call that this grain has scheduled
    /// with that name, and [`Turn::cancel_named`] cancels it.
    ///
    /// Use a name if the message differs each time, if its type will change, or if equal values can be encoded
    /// differently, such as a field that holds the JSON of a `HashSet`.
    #[must_use = "nothing is scheduled until `send` is called"]
    pub fn named(self, name: &str) -> Self {
        Self { id: Some(StoredCall::hash_of_name(name)), ..self }
    }

    /// Sends a durable call at the scheduled time. See [`Turn::send`].
    pub fn send<C: OutgoingCall>(self, call: C) -> Sent<'a> {
        match &self.when {
            When::Once(due) => self.send_once(call.__capture(), *due),
            When::Recurring(recurrence) => self.send_recurring(call.__capture(), recurrence),
        }
    }

    fn send_once(&self, call: Captured, due: SystemTime) -> Sent<'a> {
        let due = due.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // Rounded up so that the call is never early. Zero means that a call is not scheduled.
        self.schedule(call, milliseconds(due.saturating_add(Duration::from_nanos(999_999))).max(1))
    }

    fn send_recurring(&self, call: Captured, recurrence: &Recurrence) -> Sent<'a> {
        let timetable = match recurrence.timetable(wall_clock()) {
            Ok(timetable) => timetable,
            Err(error) => return self.turn.add(Err(GrainError::new(ErrorCode::InvalidArgument, error.to_string()))),
        };
        let sent = self.schedule(call, timetable.next());
        let Some(position) = sent.position else { return sent };
        let replaces_own = self.turn.driver.pipeline.turn(|turn| {
            turn.transaction.set_timetable(position, timetable);
            self.id.is_none() && turn.transaction.replaces_own_series(position)
        });
        if replaces_own == Some(true) {
            warn_throttled!(
                self.turn.context.cluster.original_node(),
                identity = %self.turn.context.identity(),
                "a turn schedules one call by two rules, and only the last applies: give each a name with named()"
            );
        }
        sent
    }

    fn schedule(&self, call: Captured, due: u64) -> Sent<'a> {
        let schedule = |(mut call, hash): (StoredCall, Hash)| {
            let id = self.id.unwrap_or_else(|| hash(&call));
            // A job can still be cancelled by this id once it has begun.
            if let Some(job) = &mut call.job {
                job.label = id.to_vec().into();
            }
            Outgoing::Schedule(id, self.turn.sent(StoredCall { due, ..call }))
        };
        self.turn.add(call.checked().map(schedule))
    }
}

impl<G> Deref for Turn<G> {
    type Target = GrainContext;

    fn deref(&self) -> &GrainContext {
        &self.scope.context
    }
}

impl<G> fmt::Debug for Turn<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("context", &self.scope.context).finish_non_exhaustive()
    }
}
