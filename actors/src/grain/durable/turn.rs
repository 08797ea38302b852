//! Turns that store everything at their end: [`Turn`].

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
use gristmill_storage::internal::{milliseconds, since_1970, wall_clock};
use gristmill_storage::{Sql, StorageError};
use pin_project_lite::pin_project;
use prost::Message;

use crate::call::trace::{Relation, Side, w3c};
use crate::call::{ErrorCode, GrainError, Running};
use crate::grain::GrainContext;
use crate::persistence::{Driver, OpenTurn};

/// No call waits for longer.
const LATEST: Duration = Duration::from_secs(10_000 * 365 * 24 * 60 * 60);

/// Consecutive durable calls in one trace. The limit ends the trace of grains that call each other forever.
const MAX_TRACE_DEPTH: u32 = 32;

/// Bytes of the message of a durable call.
pub(crate) const BYTES: usize = 64 * 1024;

/// A turn that stores everything at its end, in one commit: the state, [`Rows`](crate::Rows), the calls that it sends,
/// and [statements](Self::execute) for your own tables. A method gets one as its last argument. Otherwise it is the
/// [`GrainContext`].
///
/// If the method returns an error, or the process ends before the commit, nothing has happened. If the commit is
/// stored, each call that was [sent](Self::send) changes the state of its grain exactly once, whatever ends in between.
///
/// ```
/// use gristmill::{ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, MemoryStorage, State, Turn};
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
///             return Err(GrainError::new(ErrorCode::FailedPrecondition, "there is not enough money"));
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
/// // The same key: it was paid already.
/// assert_eq!(alice.once("order-17").pay(payment).await?, 70);
/// # Ok(())
/// # }
/// ```
///
/// The next turn of the grain begins before this one is stored. The answer of the next one, and the calls that it
/// awaits, wait for that. So a busy grain stores many turns with one commit.
#[derive(Debug)]
pub struct Turn {
    context: GrainContext,
    driver: Arc<Driver>,
}

pin_project! {
    /// A call to a grain: await it, or hand it to a [`Turn`], which stores it.
    #[must_use = "a call does nothing unless it is awaited, or handed to a turn"]
    pub struct GrainCall<F> {
        #[pin]
        call: F,
    }
}

/// A call that a turn sends.
#[derive(Debug)]
pub struct Sent<'a> {
    driver: &'a Driver,
    /// None if it cannot be sent: then the turn fails.
    position: Option<usize>,
}

/// When a call is to be handled: see [`Turn::at`].
#[derive(Debug)]
pub struct Later<'a> {
    turn: &'a Turn,
    due: SystemTime,
    /// The hash of its name.
    id: Option<[u8; 16]>,
}

thread_local! {
    /// Whether the next call is taken instead of made, and the one that was.
    static TAKES: RefCell<Option<Option<StoredCall>>> = const { RefCell::new(None) };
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

    /// Sends a durable call when this turn is stored. It is handled once, however often a process ends: its grain
    /// removes it from the storage in the commit that has its changes.
    ///
    /// Calls from one grain to another are handled in the order in which they were sent. If the grain refuses the call,
    /// with `FailedPrecondition`, `InvalidArgument`, `NotFound` or a [code](ErrorCode) of your own, it becomes a dead
    /// letter: see [`or`](Sent::or) and [`durable_calls`](crate::ClusterContext::durable_calls). After other errors it
    /// is retried with a backoff from a second up to ten minutes, and the calls behind it pass it.
    ///
    /// The turn fails if it sends more than 1,000 calls, or one of more than 64 KiB.
    pub fn send<F: Future>(&self, call: GrainCall<F>) -> Sent<'_> {
        self.add(take(call).map(|call| Outgoing::Send(self.sent(call))))
    }

    /// Schedules a call for this time; it comes about a second later at most. A call is scheduled once: if an equal
    /// call (the same grain, method and message) is still waiting, this one replaces it. See also [`Later::named`].
    #[must_use = "it has to be told which call to send"]
    pub const fn at(&self, due: SystemTime) -> Later<'_> {
        Later { turn: self, due, id: None }
    }

    /// As [`at`](Self::at), this long after the turn.
    #[must_use = "it has to be told which call to send"]
    pub fn after(&self, pause: Duration) -> Later<'_> {
        self.at(SystemTime::UNIX_EPOCH + since_1970().saturating_add(pause).min(LATEST))
    }

    /// Cancels an equal call that this grain has [scheduled](Self::at) without a name, if it is still waiting.
    /// Otherwise the miss is logged, and counted in the metric `missed_cancellations`.
    pub fn cancel<F: Future>(&self, call: GrainCall<F>) {
        self.add(take(call).map(|call| Outgoing::Cancel(call.hash(), call.method)));
    }

    /// As [`cancel`](Self::cancel), for the call that this grain has scheduled with this [name](Later::named).
    pub fn cancel_named(&self, name: &str) {
        self.add(Ok(Outgoing::Cancel(StoredCall::hash_of_name(name), name.into())));
    }

    /// Deletes this grain in the commit of this turn: its state, rows and index entries, the answers to its idempotency
    /// keys, the calls that it has scheduled, and the calls to it that are waiting, failing or refused. The activation
    /// then ends without `on_deactivate`.
    ///
    /// - Its reminders are removed just before the commit, and put back if a statement is rejected. After a crash or a
    ///   failure of the storage the grain may be left without them: delete it again.
    /// - Calls that it has sent to other grains are still delivered, including those of this turn. The statements of
    ///   this turn run too, so that it can delete from your tables. Its other changes are dropped.
    /// - A call to it that has a [fallback](Sent::or) counts as refused, so that the fallback is sent, unless
    ///   that is a call to this grain too.
    /// - A later call finds a new grain, which knows none of the old keys. That includes the key of this call.
    pub fn delete_grain(&self) {
        self.driver.turn(|turn| turn.transaction.delete_grain(Vec::new()));
    }

    /// Runs a statement on your own tables, in the commit of this turn: all of it is stored or nothing, and a stale
    /// activation writes nothing. Statements run in their order after the method has returned, so they return no rows.
    ///
    /// If one violates a constraint, the method's answer is replaced by a refusal with its name: see
    /// [`StorageError::Constraint`]. The grain is then reloaded from what is stored. Its next turn waits for this
    /// commit, so that no other call fails with it.
    pub fn execute(&self, sql: Sql) {
        let checked = if self.driver.storage().runs_sql() { sql.check() } else { Err(StorageError::NoSql) };
        self.change(|transaction| {
            checked?;
            let bytes = sql.size();
            transaction.execute(sql, bytes).map_err(GrainError::internal)
        });
    }

    /// Changes rows or statements of the transaction. After an error the turn fails.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Transaction<Sql>) -> Result<(), GrainError>) {
        self.driver.turn(|turn| {
            // Fields of the grain may mirror it.
            turn.transaction.touch();
            change(&mut turn.transaction).unwrap_or_else(|problem| turn.fail(problem));
        });
    }

    /// The same each time a durable call, or one with a key, is attempted. Use it as the idempotency key for other
    /// services, such as a payment provider.
    #[must_use]
    pub fn id(&self) -> String {
        self.driver.turn(OpenTurn::id).map(|id| format!("{id:032x}")).unwrap_or_default()
    }

    /// The time for which this call was scheduled, rounded up to a millisecond. For other calls it is now.
    #[must_use]
    pub fn due(&self) -> SystemTime {
        let due = self.driver.turn(|turn| Duration::from_millis(turn.due)).filter(|due| !due.is_zero());
        SystemTime::UNIX_EPOCH + due.unwrap_or_else(since_1970)
    }

    /// Adds who sends a call, and when.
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
    /// Sends a fallback instead if the grain refuses this call, or has not handled it within a day for any reason.
    /// Exactly one of the two changes something.
    pub fn or<F: Future>(self, call: GrainCall<F>) {
        let call = take(call);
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
    /// Use a name if the message differs each time, if its type will change, or if equal values of it can have
    /// different bytes, as JSON of a `HashSet` in a field has.
    #[must_use = "it has to be told which call to send"]
    pub fn named(self, name: &str) -> Self {
        Self { id: Some(StoredCall::hash_of_name(name)), ..self }
    }

    /// Sends a call at that time, see [`Turn::send`].
    pub fn send<F: Future>(self, call: GrainCall<F>) -> Sent<'a> {
        let due = self.due.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // Rounded up, so that the call is never early. Zero stands for no time.
        let due = milliseconds(due.saturating_add(Duration::from_nanos(999_999))).max(1);
        let schedule = |call: StoredCall| {
            Outgoing::Schedule(self.id.unwrap_or_else(|| call.hash()), self.turn.sent(StoredCall { due, ..call }))
        };
        self.turn.add(take(call).map(schedule))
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

/// Gets the message of a call that is not made.
fn take<F: Future>(call: GrainCall<F>) -> Result<StoredCall, GrainError> {
    let before = TAKES.replace(Some(None));
    // It makes no progress after the call was taken.
    let _ = pin!(call).poll(&mut Context::from_waker(Waker::noop()));
    let taken = TAKES.replace(before).flatten();
    let call = taken.ok_or_else(|| GrainError::internal("a turn sends only calls that were not awaited before"))?;
    call.target().validate().map_err(|error| GrainError::new(ErrorCode::InvalidArgument, error.to_string()))?;
    if call.message.len() > BYTES {
        let problem = format!("a durable call has {} bytes, {BYTES} at most", call.message.len());
        return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
    }
    Ok(call)
}

/// Whether a call was taken, and must not be made.
#[inline]
pub(crate) fn is_taken<M: Message + Default>(grain: &ClusterIdentity, method: &str, message: &M) -> bool {
    TAKES.with_borrow_mut(|takes| {
        let Some(place) = takes else { return false };
        *place = Some(StoredCall::new(grain, method, Bytes::from(encode_canonical(message)), rand::random()));
        true
    })
}
