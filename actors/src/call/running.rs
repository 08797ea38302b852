//! The context of the grain whose code runs on the current thread. Calls and storage operations inherit from it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::placement::demand::Demand;
use gristmill_core::transaction::RefusalLog;
use gristmill_core::transaction::job::CallingJob;
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ClusterIdentity, MemberId};
use gristmill_storage::internal::Caller;
use gristmill_transport::watch;
use tokio::time::Instant;

use super::awaited::GrainMethod;
use super::error::{ErrorCode, GrainError};
use super::metadata::Values;
use super::request_error::RequestError;
use super::trace::CallSpan;
use crate::runtime::blocking;

/// The deadline and context of a message. Calls that the grain makes while handling the message inherit them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    /// None for a one-way message.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) context: Option<Arc<RequestContext>>,
    pub(crate) metadata: Values,
}

impl Origin {
    /// An origin without metadata.
    #[inline]
    pub(crate) fn new(deadline: Option<Deadline>, context: Option<Arc<RequestContext>>) -> Self {
        Self { deadline, context, metadata: Values::default() }
    }

    /// The origin of a message for which no caller waits. The [trace context](super::trace::w3c) may be empty.
    pub(crate) fn traced(trace: &str) -> Self {
        let context = || Arc::new(RequestContext { traceparent: trace.into(), callers: Vec::new() });
        Self::new(None, (!trace.is_empty()).then(context))
    }

    /// The [trace context](super::trace::w3c); may be empty.
    pub(crate) fn trace(&self) -> &str {
        self.context.as_ref().map_or("", |context| &context.traceparent)
    }
}

/// The interval during which a caller waits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    /// The time at which the message was sent, or arrived at this node. In a flood, it can be the earlier time at which
    /// a remote caller began to wait.
    pub(crate) begin: Instant,
    pub(crate) end: Instant,
}

/// A grain whose code runs on this thread.
// The fields that every turn uses come first, in one cache line.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Running {
    /// The origin of the current message.
    pub(crate) origin: Origin,
    /// The commits of earlier turns, if any were pending when this turn began.
    pub(crate) earlier: Option<watch::Receiver<EarlierCommits>>,
    /// The span of the current message.
    pub(crate) span: Option<Box<CallSpan>>,
    pub(crate) grain: Arc<ClusterIdentity>,
    pub(crate) member: MemberId,
    /// Set during a read, a stream or a job, which does not block its grain.
    pub(crate) is_read: bool,
    /// Set during the turns of a [local](crate::Kind::local) grain.
    pub(crate) is_local: bool,
    /// Set during a turn that would delay changes which need no backend. Its reads fail in a known outage.
    pub(crate) fails_in_outage: bool,
    /// Set during a call or the first part of an atomic call, until one of its queries has got a permit.
    pub(crate) awaits_first_query: bool,
    /// The message of the last panic. Operators can see it, but callers cannot.
    pub(crate) panic: String,
    /// Set during a job.
    pub(crate) job: Option<Box<CallingJob>>,
    /// During a job, the depth of the jobs that it starts.
    pub(crate) job_depth: u32,
    /// The calls with an idempotency key that the turn or the job has made.
    pub(crate) keyed_calls: RefusalLog<RefusedKey>,
    /// Its last call that got no reply.
    pub(crate) unanswered: Option<Box<UnansweredCall>>,
    /// Set during activation. If the activation fails, its callers retry.
    pub(crate) activation: Option<Demand>,
}

/// Supplies the target of a call, for which the released variants of its error have no field.
#[derive(Debug)]
pub(crate) struct UnansweredCall {
    target: GrainMethod,
    error: RequestError,
}

/// A call with an idempotency key that was refused.
#[derive(Debug)]
pub(crate) struct RefusedKey {
    /// As the caller has given it.
    pub(crate) key: String,
    /// The row of the stored answer.
    pub(crate) row: Bytes,
    pub(crate) message: String,
}

/// The status of the commits of a grain's earlier turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierCommits {
    /// The commits are in flight.
    Pending,
    Stored,
    /// A commit failed, which invalidates all turns that ran after it.
    Failed,
}

/// What the sender of a message waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallMode {
    OneWay,
    /// A read, which runs concurrently with the grain's turns.
    Read,
    Turn,
}

/// The number of allocations for contexts that a thread keeps.
const MAX_SPARE: usize = 128;

thread_local! {
    static RUNNING: RefCell<Option<Box<Running>>> = const { RefCell::new(None) };
    #[expect(clippy::vec_box, reason = "the boxes are what is reused")]
    static SPARE: RefCell<Vec<Box<Running>>> = const { RefCell::new(Vec::new()) };
}

tokio::task_local! {
    static SENDER: Option<Arc<ClusterIdentity>>;
}

impl RefusedKey {
    /// Whether this refusal has caused a failure. The user's code converts it with `GrainError::internal` or `anyhow`,
    /// which keep only its text. "Retrying a stored refusal" in `docs/semantics/transactions.md` promises this rule.
    pub(crate) fn is_quoted_in(&self, error: &str) -> bool {
        !self.message.is_empty() && error.contains(&self.message)
    }
}

impl Running {
    /// Creates the context of an active grain that is not handling a message yet.
    pub(crate) fn new(grain: Arc<ClusterIdentity>, member: MemberId) -> Self {
        Self {
            origin: Origin::default(),
            earlier: None,
            span: None,
            grain,
            member,
            is_read: false,
            is_local: false,
            fails_in_outage: false,
            awaits_first_query: false,
            panic: String::new(),
            job: None,
            job_depth: 0,
            keyed_calls: RefusalLog::default(),
            unanswered: None,
            activation: None,
        }
    }

    /// Moves the context to the heap, into a [recycled](Self::recycle) allocation if there is one.
    #[inline(always)]
    pub(crate) fn boxed(self) -> Box<Self> {
        let Some(mut spare) = SPARE.with_borrow_mut(Vec::pop) else { return Box::new(self) };
        *spare = self;
        spare
    }

    /// Ends a context, and keeps its allocation. Each read and each call to a cold grain needs one.
    #[inline]
    pub(crate) fn recycle(this: Option<Box<Self>>) {
        let Some(mut this) = this else { return };
        *this = Self::new(this.grain, this.member);
        SPARE.with_borrow_mut(|spare| {
            if spare.len() < MAX_SPARE {
                spare.push(this);
            }
        });
    }

    /// The entry of this grain in a call chain. A local grain blocks only its activation on this member.
    #[inline]
    fn as_caller(&self) -> ClusterIdentity {
        if self.is_local { on_member(&self.grain, self.member) } else { (*self.grain).clone() }
    }

    pub(crate) fn has_callers(&self) -> bool {
        self.origin.context.as_ref().is_some_and(|context| !context.callers.is_empty())
    }

    /// Clears the call chain. Once the caller has timed out, a call back to it is not a cycle.
    pub(crate) fn forget_callers(&mut self) {
        if let Some(context) = &mut self.origin.context {
            Arc::make_mut(context).callers.clear();
        }
    }

    /// Runs grain code with this context. `code` must catch its own panics. The log names `method` if it blocks.
    #[inline]
    pub(crate) fn run<T>(this: &mut Option<Box<Self>>, method: &str, code: impl FnOnce() -> T) -> T {
        let entered = this.as_ref().and_then(|this| this.span.as_deref()).map(CallSpan::enter);
        if let Some(this) = this {
            blocking::begin_poll(&this.grain, method);
        }
        let outer = RUNNING.replace(this.take());
        let result = code();
        blocking::end_poll();
        *this = RUNNING.replace(outer);
        if let Some(entered) = entered {
            entered.exit();
        }
        result
    }

    /// Runs work that is concurrent with the grain's turns in this context. `work` must catch its own panics.
    pub(crate) async fn scope<F: Future>(mut self: Box<Self>, method: &str, mut work: Pin<&mut F>) -> F::Output {
        self.is_read = true;
        let mut running = Some(self);
        poll_fn(|cx| Self::run(&mut running, method, || work.as_mut().poll(cx))).await
    }

    #[inline]
    pub(crate) fn is_grain() -> bool {
        RUNNING.with_borrow(Option::is_some)
    }

    pub(crate) fn awaits_first_query() -> bool {
        RUNNING.with_borrow(|running| running.as_ref().is_some_and(|running| running.awaits_first_query))
    }

    pub(crate) fn note_query() {
        RUNNING.with_borrow_mut(|running| {
            if let Some(running) = running {
                running.awaits_first_query = false;
            }
        });
    }

    /// The deadline of the call that the running grain is handling.
    #[inline]
    pub(crate) fn deadline() -> Option<Instant> {
        Self::caller_deadline().map(|deadline| deadline.end)
    }

    /// The same, with the time at which the call was sent.
    #[inline]
    pub(crate) fn caller_deadline() -> Option<Deadline> {
        RUNNING.with_borrow(|running| running.as_ref()?.origin.deadline)
    }

    /// Fails if the running code is a part of an atomic call, which must not call anything. That part then fails too.
    pub(crate) fn check_not_atomic(called: impl FnOnce() -> GrainMethod) -> Result<(), RequestError> {
        let Some(called) = Self::metadata().atomic_part().map(|tried| tried.get_or_init(called).clone()) else {
            return Ok(());
        };
        Err(RequestError::Rejected(GrainError::part_calls(&"this method", &called)))
    }

    /// The metadata of the message that the running grain is handling.
    #[inline]
    pub(crate) fn metadata() -> Values {
        RUNNING
            .with_borrow(|running| running.as_ref().map(|running| running.origin.metadata.clone()))
            .unwrap_or_default()
    }

    /// Whether the running grain may add to the metadata of a call.
    #[inline]
    pub(crate) fn adds_metadata() -> bool {
        RUNNING
            .with_borrow(|running| running.as_ref().is_some_and(|it| !it.origin.metadata.is_none() || it.job.is_some()))
    }

    /// `None` if no grain is running.
    pub(crate) fn with_keyed_calls<T>(access: impl FnOnce(&mut RefusalLog<RefusedKey>) -> T) -> Option<T> {
        RUNNING.with_borrow_mut(|running| running.as_mut().map(|running| access(&mut running.keyed_calls)))
    }

    /// The running grain and its method.
    pub(crate) fn method() -> Option<GrainMethod> {
        let grain = RUNNING.with_borrow(|running| Some(Arc::clone(&running.as_ref()?.grain)))?;
        Some(GrainMethod { grain, method: blocking::current_method().into() })
    }

    pub(crate) fn note_unanswered(target: GrainMethod, error: &RequestError) {
        RUNNING.with_borrow_mut(|running| {
            if let Some(running) = running {
                running.unanswered = Some(Box::new(UnansweredCall { target, error: error.clone() }));
            }
        });
    }

    /// The text of an error. It names the target if the last unanswered call of the running grain has ended with it.
    fn explain(error: &RequestError) -> String {
        let explained = RUNNING.with_borrow(|running| {
            let running = running.as_ref()?;
            let call = running.unanswered.as_ref().filter(|call| call.error == *error)?;
            Some(format!("{error} ({} was waiting for {})", running.grain, call.target))
        });
        explained.unwrap_or_else(|| error.to_string())
    }

    pub(crate) fn job_depth() -> u32 {
        RUNNING.with_borrow(|running| running.as_ref().map_or(0, |running| running.job_depth))
    }

    /// The running job, if it belongs to this grain.
    pub(crate) fn job_of(member: MemberId, grain: &ClusterIdentity) -> Option<CallingJob> {
        RUNNING.with_borrow(|running| {
            let running = running.as_ref()?;
            running.job.as_deref().filter(|_| running.member == member && *running.grain == *grain).cloned()
        })
    }

    /// The running grain, or else the one on whose behalf the task runs.
    pub(crate) fn sender() -> Option<Arc<ClusterIdentity>> {
        let running = RUNNING.with_borrow(|running| Some(Arc::clone(&running.as_ref()?.grain)));
        running.or_else(|| SENDER.try_with(Clone::clone).ok()?)
    }

    /// Makes a grain the [sender](Self::sender) of the messages of a task, which inherit nothing else.
    pub(crate) fn on_behalf_of<F: Future>(
        grain: Option<Arc<ClusterIdentity>>,
        task: F,
    ) -> impl Future<Output = F::Output> {
        SENDER.scope(grain, task)
    }

    /// Passes the span of the running grain's work to `inspect`.
    #[cfg(feature = "serde")]
    pub(crate) fn with_span(inspect: impl FnOnce(Option<&CallSpan>)) {
        RUNNING.with_borrow(|running| inspect(running.as_ref().and_then(|running| running.span.as_deref())));
    }

    /// The context of a storage operation of the running grain.
    pub(crate) fn storage_caller() -> Caller {
        Caller { deadline: Self::deadline(), is_last_attempt: Self::has_activated(), is_control_plane: false }
    }

    pub(crate) fn fails_in_outage() -> bool {
        RUNNING.with_borrow(|running| running.as_ref().is_some_and(|it| it.fails_in_outage && it.activation.is_none()))
    }

    pub(crate) fn wait_in_outage() {
        RUNNING.with_borrow_mut(|running| {
            if let Some(running) = running {
                running.fails_in_outage = false;
            }
        });
    }

    /// Whether the running code is a turn of this grain, rather than a read, a job or a task.
    pub(crate) fn is_turn_of(member: MemberId, grain: &ClusterIdentity) -> bool {
        RUNNING.with_borrow(|running| {
            running
                .as_ref()
                .is_some_and(|it| !it.is_read && it.job.is_none() && it.member == member && *it.grain == *grain)
        })
    }

    /// Whether the running code is a turn or a hook, which blocks its grain.
    #[cfg(feature = "serde")]
    pub(crate) fn is_turn() -> bool {
        RUNNING.with_borrow(|running| running.as_ref().is_some_and(|it| !it.is_read && it.job.is_none()))
    }

    /// Commits that must finish before the running grain sends anything.
    #[inline]
    pub(crate) fn earlier() -> Option<watch::Receiver<EarlierCommits>> {
        RUNNING.with_borrow(|running| running.as_ref()?.earlier.clone())
    }

    /// Whether an active grain is running. Unlike an activation, its work is not retried after a failure.
    pub(crate) fn has_activated() -> bool {
        RUNNING.with_borrow(|running| running.as_ref().is_some_and(|running| running.activation.is_none()))
    }

    /// The demand for which the running code activates its grain.
    pub(crate) fn activation() -> Option<Demand> {
        RUNNING.with_borrow(|running| running.as_ref()?.activation)
    }

    /// Whether the running code is the activation of this grain.
    #[cfg(feature = "serde")]
    pub(crate) fn is_activating(member: MemberId, grain: &ClusterIdentity) -> bool {
        RUNNING.with_borrow(|running| {
            running.as_ref().is_some_and(|it| it.activation.is_some() && it.member == member && *it.grain == *grain)
        })
    }

    /// The [trace context](super::trace::w3c) of the running turn's span, or else of its message. May be empty.
    pub(crate) fn trace() -> String {
        RUNNING.with_borrow(|running| {
            let Some(running) = running else { return String::new() };
            running.span.as_ref().map_or(running.origin.trace(), |span| &span.context).into()
        })
    }

    /// Whether the running grain is `grain`, and no caller waits for it. A message to itself may then recur forever.
    pub(crate) fn loops(member: MemberId, grain: &ClusterIdentity) -> bool {
        RUNNING.with_borrow(|running| {
            running
                .as_ref()
                .is_some_and(|it| it.origin.deadline.is_none() && it.member == member && *it.grain == *grain)
        })
    }

    /// Builds the request context for a message from `member` to `grain`. An empty `trace` is replaced by the inherited
    /// one, unless the message [loops](Self::loops). `destination` returns the member that will handle it.
    ///
    /// # Errors
    /// The call would deadlock, because `grain` is waiting for the caller. The error is the call chain from `grain` to
    /// the caller. A read does not wait for the grain's running turn, but only for its activation.
    pub(crate) fn context_for(
        member: MemberId,
        grain: &ClusterIdentity,
        mode: CallMode,
        trace: &str,
        destination: impl Fn() -> Option<MemberId>,
    ) -> Result<Option<Arc<RequestContext>>, Vec<ClusterIdentity>> {
        let waits = mode != CallMode::OneWay;
        RUNNING.with_borrow(|running| {
            let inherited = running.as_ref().and_then(|running| running.origin.context.as_deref());
            let mut callers = Vec::new();
            // A reference from another node may address another cluster, where the same names are other grains.
            if let Some(running) = running
                && running.member == member
                && waits
            {
                callers.extend(inherited.iter().flat_map(|context| &context.callers).cloned());
                if !running.is_read {
                    callers.push(running.as_caller());
                }
                if (mode == CallMode::Turn || running.activation.is_some())
                    && let Some(first) =
                        callers.iter().position(|caller| is_same_activation(caller, grain, &destination))
                {
                    return Err(callers.split_off(first));
                }
            }

            let trace = match (trace, inherited) {
                ("", Some(context)) if waits || !Self::loops(member, grain) => &context.traceparent,
                _ => trace,
            };
            let is_empty = trace.is_empty() && callers.is_empty();
            Ok((!is_empty).then(|| Arc::new(RequestContext { traceparent: trace.into(), callers })))
        })
    }
}

impl From<RequestError> for GrainError {
    /// Lets a grain use `?` on calls. An error returned by the other grain is propagated. Otherwise, the code is
    /// [`ErrorCode::Aborted`] if the call did not run, and [`ErrorCode::Unknown`] if it may have run.
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(error) => error,
            error if error.may_have_run() => Self::new(ErrorCode::Unknown, Running::explain(&error)),
            error => Self::new(ErrorCode::Aborted, Running::explain(&error)),
        }
    }
}

/// Whether a call to `grain` would reach this entry of its call chain.
#[inline]
pub(crate) fn is_same_activation(
    caller: &ClusterIdentity,
    grain: &ClusterIdentity,
    destination: impl Fn() -> Option<MemberId>,
) -> bool {
    if caller.kind != grain.kind {
        return false;
    }
    let Some(suffix) = caller.identity.strip_prefix(&grain.identity) else { return false };
    suffix.is_empty() || suffix.starts_with('@') && destination().is_some_and(|to| *caller == on_member(grain, to))
}

#[cold]
fn on_member(grain: &ClusterIdentity, member: MemberId) -> ClusterIdentity {
    ClusterIdentity::new(&*grain.kind, format!("{}@{member}", grain.identity))
}
