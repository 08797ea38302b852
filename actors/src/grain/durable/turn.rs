//! Transactional turns: [`Turn`].

use std::cell::RefCell;
use std::fmt;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::{Outgoing, StoredCall, StoredTrace, Transaction, encode_canonical};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::check_sql;
use gristmill_storage::{Sql, StorageError};
use pin_project_lite::pin_project;
use prost::Message;

use crate::call::trace::{Relation, Side, w3c};
use crate::call::{ErrorCode, GrainError, Running};
use crate::grain::GrainContext;
use crate::persistence::{Driver, OpenTurn};
use crate::runtime::clock::{milliseconds, since_1970, wall_clock};

/// The latest due time of a scheduled call, since the Unix epoch.
const MAX_DUE: Duration = Duration::from_secs(10_000 * 365 * 24 * 60 * 60);

/// The maximum number of consecutive durable calls in one trace. It bounds the trace of grains that call each other
/// forever.
const MAX_TRACE_DEPTH: u32 = 32;

/// The maximum size of the message of a durable call.
pub(crate) const MAX_CALL_BYTES: usize = 64 * 1024;

/// A transactional turn. When the method returns, one commit stores its state, its [`Rows`](crate::Rows), the calls
/// that it sends, and its [statements](Self::execute) on your own tables. A method takes `&Turn` as its last argument.
/// It dereferences to the [`GrainContext`].
///
/// If the method returns an error, or the process crashes before the commit, the turn has no effect. Once it has
/// committed, each call that it [sent](Self::send) takes effect exactly once, despite any crashes.
///
/// ```
/// use gristmill::storage::MemoryStorage;
/// use gristmill::{ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, State, Turn};
///
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct Balance {
///     #[prost(int64, tag = "1")]
///     cents: i64,
/// }
///
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct Payment {
///     #[prost(string, tag = "1")]
///     to: String,
///     #[prost(int64, tag = "2")]
///     cents: i64,
/// }
///
/// #[gristmill::grain]
/// trait Account {
///     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
///     async fn pay(&mut self, payment: Payment, turn: &Turn) -> Result<i64, GrainError>;
/// }
///
/// #[derive(Default)]
/// struct Ledger {
///     balance: State<Balance>,
/// }
///
/// impl Account for Ledger {
///     async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
///         self.balance = State::load(context).await?;
///         Ok(())
///     }
///
///     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
///         self.balance.save(|balance| balance.cents += cents).await?;
///         Ok(self.balance.cents)
///     }
///
///     async fn pay(&mut self, Payment { to, cents }: Payment, turn: &Turn) -> Result<i64, GrainError> {
///         if self.balance.cents < cents {
///             return Err(GrainError::new(ErrorCode::FailedPrecondition, "insufficient funds"));
///         }
///         self.balance.save(|balance| balance.cents -= cents).await?;
///         turn.send(AccountClient::new(turn.cluster(), to).deposit(cents));
///         Ok(self.balance.cents)
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config = ClusterConfig::builder("bank").storage(MemoryStorage::new()).kind(Ledger::kind(Ledger::default));
/// let (_cluster, context) = ClusterActor::start_member(config.build()?).await?;
/// let alice = AccountClient::new(&context, "alice");
/// alice.deposit(100).await?;
/// let payment = Payment { to: "bob".into(), cents: 30 };
/// assert_eq!(alice.once("order-17").pay(payment.clone()).await?, 70);
/// // The same idempotency key: returns the stored reply without paying again.
/// assert_eq!(alice.once("order-17").pay(payment).await?, 70);
/// # Ok(())
/// # }
/// ```
///
/// Turns are pipelined: the grain's next turn starts before this one has committed, but its reply and the calls that it
/// awaits wait for that commit. A busy grain therefore stores many turns at once (group commit).
#[doc(alias = "transaction")]
#[derive(Debug)]
pub struct Turn {
    context: GrainContext,
    driver: Arc<Driver>,
}

pin_project! {
    /// A call to a grain. Await it to call directly, or pass it to a [`Turn`] to send it as a durable call.
    #[must_use = "a call does nothing unless it is awaited or passed to a turn"]
    pub struct GrainCall<F> {
        #[pin]
        call: F,
    }
}

/// A durable call that a turn sends. Use [`or`](Self::or) to add a fallback.
#[derive(Debug)]
pub struct Sent<'a> {
    driver: &'a Driver,
    /// `None` if the call cannot be sent, in which case the turn fails.
    position: Option<usize>,
}

/// A builder for a scheduled call: see [`Turn::at`].
#[doc(alias = "scheduled call")]
#[derive(Debug)]
pub struct Later<'a> {
    turn: &'a Turn,
    due: SystemTime,
    /// The hash of the call's name, if it has one.
    id: Option<[u8; 16]>,
}

thread_local! {
    /// `Some` while the next call is to be captured instead of sent. The inner value is the captured call.
    static CAPTURE: RefCell<Option<Option<StoredCall>>> = const { RefCell::new(None) };
}

impl Turn {
    pub(crate) fn begin(context: &GrainContext) -> Result<Self, StorageError> {
        let driver = context.driver().ok_or(StorageError::NoStorage)?;
        driver.begin_turn();
        Ok(Self { context: context.for_turn(), driver: Arc::clone(driver) })
    }

    /// The name of this grain within its kind.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.identity.identity
    }

    /// Sends a durable call when this turn commits (transactional outbox). The call takes effect exactly once, despite
    /// crashes, because the receiving grain removes it from storage in the same commit that stores its changes.
    ///
    /// Calls from one grain to another are handled in the order in which they were sent. If the receiver rejects the
    /// call with `FailedPrecondition`, `InvalidArgument`, `NotFound` or a custom [code](ErrorCode), it becomes a dead
    /// letter: see [`or`](Sent::or) and [`durable_calls`](crate::ClusterContext::durable_calls). After any other error,
    /// it is retried with a backoff of one second to ten minutes, and later calls overtake it.
    ///
    /// The turn fails if it sends more than 1,000 calls, or a call larger than 64 KiB.
    #[doc(alias("durable call", "outbox"))]
    pub fn send<F: Future>(&self, call: GrainCall<F>) -> Sent<'_> {
        self.add(capture(call).map(|call| Outgoing::Send(self.sent(call))))
    }

    /// Schedules a call for the given time. It runs at most about a second late. If an equal call (the same grain,
    /// method and message) is already scheduled, this one replaces it. See also [`Later::named`].
    #[doc(alias = "schedule")]
    #[must_use = "nothing is scheduled until `send` is called"]
    pub const fn at(&self, due: SystemTime) -> Later<'_> {
        Later { turn: self, due, id: None }
    }

    /// Schedules a call to run after a delay. See [`at`](Self::at).
    #[must_use = "nothing is scheduled until `send` is called"]
    pub fn after(&self, delay: Duration) -> Later<'_> {
        self.at(SystemTime::UNIX_EPOCH + since_1970().saturating_add(delay).min(MAX_DUE))
    }

    /// Cancels an equal call that this grain has [scheduled](Self::at) without a name. If no such call is pending, the
    /// miss is logged and counted in the metric `missed_cancellations`.
    pub fn cancel<F: Future>(&self, call: GrainCall<F>) {
        self.add(capture(call).map(|call| Outgoing::Cancel(call.hash(), call.method)));
    }

    /// Like [`cancel`](Self::cancel), for the call that this grain has scheduled with this [name](Later::named).
    pub fn cancel_named(&self, name: &str) {
        self.add(Ok(Outgoing::Cancel(StoredCall::hash_of_name(name), name.into())));
    }

    /// Deletes this grain in this turn's commit: its state, rows and index entries, the stored replies for its
    /// idempotency keys, the calls that it has scheduled, and the pending, failing and dead-lettered calls to it. The
    /// activation then ends without `on_deactivate`.
    ///
    /// - Its reminders are removed just before the commit, and restored if a statement is rejected. After a crash or a
    ///   storage failure, the grain may remain without its reminders, so delete it again.
    /// - Calls that it has sent to other grains are still delivered, including those of this turn. This turn's
    ///   statements run too, so it can delete from your tables. Its other changes are discarded.
    /// - A call to it that has a [fallback](Sent::or) counts as rejected, so the fallback is sent, unless the fallback
    ///   also targets this grain.
    /// - A later call activates a new grain that knows none of the old idempotency keys, including the key of this
    ///   call.
    pub fn delete_grain(&self) {
        self.driver.turn(|turn| turn.transaction.delete_grain(Vec::new()));
    }

    /// Executes an SQL statement on your own tables, atomically with this turn's commit. A stale activation writes
    /// nothing. Statements run in order after the method has returned, so they cannot return rows.
    ///
    /// If a statement violates a constraint, the method's reply is replaced by a rejection that names the constraint:
    /// see [`StorageError::Constraint`]. The grain is then reloaded from storage. The next turn waits for this commit,
    /// so that no other call fails with it.
    pub fn execute(&self, sql: Sql) {
        let checked = if self.driver.storage().runs_sql() { check_sql(&sql) } else { Err(StorageError::NoSql) };
        self.change(|transaction| {
            let bytes = checked?;
            transaction.execute(sql, bytes).map_err(GrainError::internal)
        });
    }

    /// Adds row changes or statements to the transaction. An error fails the turn.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Transaction<Sql>) -> Result<(), GrainError>) {
        self.driver.turn(|turn| {
            // The grain's fields may mirror the change, so a rollback must reload the grain.
            turn.transaction.touch();
            change(&mut turn.transaction).unwrap_or_else(|problem| turn.fail(problem));
        });
    }

    /// An id that is the same in every attempt of a durable call, or of a call with an idempotency key. Use it as the
    /// idempotency key for external services, such as a payment provider.
    #[must_use]
    pub fn id(&self) -> String {
        self.driver.turn(OpenTurn::id).map(|id| format!("{id:032x}")).unwrap_or_default()
    }

    /// The time for which this call was scheduled, rounded up to a millisecond. For other calls, the current time.
    #[must_use]
    pub fn due(&self) -> SystemTime {
        let due = self.driver.turn(|turn| Duration::from_millis(turn.due)).filter(|due| !due.is_zero());
        SystemTime::UNIX_EPOCH + due.unwrap_or_else(since_1970)
    }

    /// Adds the sender, the send time and the trace context to a call.
    fn sent(&self, call: StoredCall) -> StoredCall {
        self.traced(StoredCall { sent: wall_clock(), sender: Some(self.identity().clone()), ..call })
    }

    /// Adds the trace context, if there is one. A call that may recur forever starts a trace of its own.
    fn traced(&self, call: StoredCall) -> StoredCall {
        let target = call.target();
        let span = self.cluster().span(Side::Producer, &target, &call.method, Relation::ChildOf(""));
        let context = span.map_or_else(Running::trace, |span| span.context);
        if context.is_empty() {
            return call;
        }
        let (traceparent, tracestate) = w3c::split(&context);
        let depth = self.driver.turn(|turn| turn.trace_depth).unwrap_or_default();
        let is_link = call.due != 0 || depth >= MAX_TRACE_DEPTH || Running::loops(self.cluster().id(), &target);
        let trace = Some(Box::new(StoredTrace { tracestate: tracestate.into(), is_link, depth }));
        StoredCall { traceparent: traceparent.into(), trace, ..call }
    }

    fn add(&self, call: Result<Outgoing, GrainError>) -> Sent<'_> {
        let position = self.driver.turn(|turn| {
            let position = call.and_then(|call| turn.transaction.push(call).map_err(GrainError::internal));
            position.map_err(|problem| turn.fail(problem)).ok()
        });
        Sent { driver: &self.driver, position: position.flatten() }
    }
}

impl Sent<'_> {
    /// Sets a fallback call, which is sent instead if the receiver rejects this call or, for any reason, has not
    /// handled it within a day. Exactly one of the two calls takes effect.
    #[doc(alias("fallback", "compensation"))]
    pub fn or<F: Future>(self, call: GrainCall<F>) {
        let call = capture(call);
        self.driver.turn(|turn| match (call, self.position) {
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
    pub fn send<F: Future>(self, call: GrainCall<F>) -> Sent<'a> {
        let due = self.due.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // Rounded up so that the call is never early. Zero means that a call is not scheduled.
        let due = milliseconds(due.saturating_add(Duration::from_nanos(999_999))).max(1);
        let schedule = |call: StoredCall| {
            Outgoing::Schedule(self.id.unwrap_or_else(|| call.hash()), self.turn.sent(StoredCall { due, ..call }))
        };
        self.turn.add(capture(call).map(schedule))
    }
}

impl Deref for Turn {
    type Target = GrainContext;

    fn deref(&self) -> &GrainContext {
        &self.context
    }
}

impl<F> GrainCall<F> {
    pub(crate) const fn new(call: F) -> Self {
        Self { call }
    }
}

impl<F: Future> Future for GrainCall<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.project().call.poll(context)
    }
}

impl<F> fmt::Debug for GrainCall<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrainCall").finish_non_exhaustive()
    }
}

/// Captures the target and message of a call without sending it.
fn capture<F: Future>(call: GrainCall<F>) -> Result<StoredCall, GrainError> {
    let before = CAPTURE.replace(Some(None));
    // The future stays pending once the call is captured.
    let _ = pin!(call).poll(&mut Context::from_waker(Waker::noop()));
    let captured = CAPTURE.replace(before).flatten();
    let call = captured.ok_or_else(|| GrainError::internal("a turn cannot send a call that was already awaited"))?;
    call.target().validate().map_err(|error| GrainError::new(ErrorCode::InvalidArgument, error.to_string()))?;
    if call.message.len() > MAX_CALL_BYTES {
        let problem = format!("a durable call has {} bytes; the limit is {MAX_CALL_BYTES}", call.message.len());
        return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
    }
    Ok(call)
}

/// Captures the call if a turn is asking for it. If this returns `true`, the call must not be sent.
#[inline]
pub(crate) fn try_capture<M: Message + Default>(grain: &ClusterIdentity, method: &str, message: &M) -> bool {
    CAPTURE.with_borrow_mut(|capture| {
        let Some(slot) = capture else { return false };
        *slot = Some(StoredCall::new(grain, method, Bytes::from(encode_canonical(message)), rand::random()));
        true
    })
}
