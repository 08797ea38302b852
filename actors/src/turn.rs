//! Turns that store everything at their end: [`Turn`].

use std::cell::RefCell;
use std::fmt;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use pin_project_lite::pin_project;
use prost::Message;

use crate::call::{ErrorCode, GrainError};
use crate::commits::{Commits, Outgoing, StoredCall, Whole};
use crate::grain::GrainContext;
use crate::storage::{Sql, StorageError, milliseconds};
use crate::timer::since_1970;
use crate::trace::Side;

/// No call waits for longer.
const LATEST: Duration = Duration::from_secs(10_000 * 365 * 24 * 60 * 60);

/// Bytes of the message of a stored call.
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
    commits: Arc<Commits>,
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
    commits: &'a Commits,
    /// None if it cannot be sent: then the turn fails.
    place: Option<usize>,
}

/// When a call is to be handled: see [`Turn::at`].
#[derive(Debug)]
pub struct Later<'a> {
    turn: &'a Turn,
    due: SystemTime,
}

thread_local! {
    /// Whether the next call is taken instead of made, and the one that was.
    static TAKES: RefCell<Option<Option<StoredCall>>> = const { RefCell::new(None) };
}

impl Turn {
    pub(crate) fn begin(context: &GrainContext) -> Result<Self, StorageError> {
        let commits = context.commits().ok_or(StorageError::NoStorage)?;
        commits.begin_turn();
        Ok(Self { context: context.for_turn(), commits: Arc::clone(commits) })
    }

    /// The name of this grain within its kind.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.identity.identity
    }

    /// Sends a call when this turn is stored. It is handled once, however often a process ends: its grain removes it
    /// from the storage in the commit that has its changes.
    ///
    /// Calls from one grain to another are handled in the order in which they were sent. If the grain refuses the call,
    /// with `FailedPrecondition`, `InvalidArgument`, `NotFound` or a [code](ErrorCode) of your own, the call is set
    /// aside: see [`or`](Sent::or) and [`refused_calls`](crate::ClusterContext::refused_calls). After other errors it
    /// is tried again, at first after a second, later after ten minutes, and the calls behind it pass it.
    ///
    /// The turn fails if it sends more than 1,000 calls, or one of more than 64 KiB.
    pub fn send<F: Future>(&self, call: GrainCall<F>) -> Sent<'_> {
        self.add(call, |mut call| {
            call.sent = milliseconds(since_1970());
            Outgoing::Now(self.traced(call))
        })
    }

    /// Sends a call at this time, or about a second later. As long as it waits, the same call, with the same message,
    /// waits once: sent again it gets the new time.
    #[must_use = "it has to be told which call to send"]
    pub const fn at(&self, due: SystemTime) -> Later<'_> {
        Later { turn: self, due }
    }

    /// As [`at`](Self::at), this long after the turn.
    #[must_use = "it has to be told which call to send"]
    pub fn after(&self, pause: Duration) -> Later<'_> {
        self.at(SystemTime::UNIX_EPOCH + since_1970().saturating_add(pause).min(LATEST))
    }

    /// Does not send a call that this grain has sent for [later](Self::at), if it still waits.
    pub fn cancel<F: Future>(&self, call: GrainCall<F>) {
        self.add(call, |call| Outgoing::Cancel(call.hash()));
    }

    /// Runs a statement on your own tables, in the commit of this turn: all of it is stored or nothing, and a stale
    /// activation writes nothing. Statements run in their order after the method has returned, so they return no rows.
    ///
    /// If one violates a constraint, the method's answer is replaced by a refusal with its name: see
    /// [`StorageError::Constraint`]. The grain then starts anew from what is stored. Its next turn waits for this
    /// commit, so that no other call fails with it.
    pub fn execute(&self, sql: Sql) {
        let checked = if self.commits.storage().runs_sql() { sql.check() } else { Err(StorageError::NoSql) };
        self.change(|turn| {
            checked?;
            turn.execute(sql)
        });
    }

    /// Changes what is stored beside the state. After an error the turn fails.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Whole) -> Result<(), GrainError>) {
        self.commits.turn(|turn| {
            // Fields of the grain may mirror it.
            turn.begin_change();
            change(turn).unwrap_or_else(|problem| turn.refuse(problem));
        });
    }

    /// The same each time a stored call, or one with a key, is tried. Give it to others that recognise what they have
    /// done already, such as a payment service.
    #[must_use]
    pub fn id(&self) -> String {
        let id = self.commits.turn(Whole::id).unwrap_or_default();
        id.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// When this call was to be handled, if it was sent for a time; otherwise now.
    #[must_use]
    pub fn due(&self) -> SystemTime {
        let due = self.commits.turn(|turn| turn.stored_call().map(|call| Duration::from_millis(call.due)));
        let due = due.flatten().filter(|due| !due.is_zero());
        SystemTime::UNIX_EPOCH + due.unwrap_or_else(since_1970)
    }

    fn traced(&self, call: StoredCall) -> StoredCall {
        let span = self.cluster().span(Side::Producer, &call.target(), &call.method, "");
        StoredCall { traceparent: span.map(|span| span.traceparent).unwrap_or_default(), ..call }
    }

    fn add<F: Future>(&self, call: GrainCall<F>, add: impl FnOnce(StoredCall) -> Outgoing) -> Sent<'_> {
        let call = take(call).map(add);
        let push =
            |turn: &mut Whole| call.and_then(|call| turn.push(call)).map_err(|problem| turn.refuse(problem)).ok();
        let place = self.commits.turn(push).flatten();
        Sent { commits: &self.commits, place }
    }
}

impl Sent<'_> {
    /// Sends another call instead if the grain refuses this one, or has failed to handle it for a day. Exactly one of
    /// them changes something.
    pub fn or<F: Future>(self, call: GrainCall<F>) {
        let call = take(call);
        self.commits.turn(|turn| match (call, self.place) {
            (Ok(call), Some(place)) => turn.instead(place, call),
            (Err(problem), _) => turn.refuse(problem),
            (Ok(_), None) => {}
        });
    }
}

impl<'a> Later<'a> {
    /// Sends a call at that time, see [`Turn::send`].
    pub fn send<F: Future>(self, call: GrainCall<F>) -> Sent<'a> {
        self.turn.add(call, |mut call| {
            let due = self.due.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            (call.sent, call.due) = (milliseconds(since_1970()), milliseconds(due).max(1));
            call.next = call.due;
            Outgoing::Later(self.turn.traced(call))
        })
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
        let problem = format!("a stored call has {} bytes, {BYTES} at most", call.message.len());
        return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
    }
    Ok(call)
}

/// Whether a call was taken, and must not be made.
#[inline]
pub(crate) fn is_taken<M: Message>(grain: &ClusterIdentity, method: &str, message: &M) -> bool {
    TAKES.with_borrow_mut(|takes| {
        let Some(place) = takes else { return false };
        *place = Some(StoredCall::new(grain, method, Bytes::from(message.encode_to_vec())));
        true
    })
}
