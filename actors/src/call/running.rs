//! The context of the grain whose code runs on the current thread. Calls and storage operations inherit from it.

use std::cell::RefCell;
use std::sync::Arc;

use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ClusterIdentity, MemberId};
use gristmill_storage::internal::{Caller, Priority};
use tokio::sync::watch;
use tokio::time::Instant;

use super::trace::CallSpan;

/// Where a message comes from. The calls inherit it that the grain makes while it handles the message.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    /// None for a one-way message.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) context: Option<Arc<RequestContext>>,
}

impl Origin {
    /// The origin of a message for which no caller waits. The [trace context](super::trace::w3c) may be empty.
    pub(crate) fn traced(trace: &str) -> Self {
        let context = || Arc::new(RequestContext { traceparent: trace.into(), callers: Vec::new() });
        Self { deadline: None, context: (!trace.is_empty()).then(context) }
    }

    /// The [trace context](super::trace::w3c); may be empty.
    pub(crate) fn trace(&self) -> &str {
        self.context.as_ref().map_or("", |context| &context.traceparent)
    }
}

/// How long a caller waits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    /// When the message was sent, or came to this node.
    pub(crate) begin: Instant,
    pub(crate) end: Instant,
}

/// A grain whose code runs on this thread.
// What each turn uses comes first, in one cache line.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Running {
    /// Of the message that it handles.
    pub(crate) origin: Origin,
    /// What earlier turns of the grain have changed, if it was not stored when this one began.
    pub(crate) earlier: Option<watch::Receiver<Earlier>>,
    /// Of the message that it handles.
    pub(crate) span: Option<Box<CallSpan>>,
    pub(crate) grain: Arc<ClusterIdentity>,
    pub(crate) member: MemberId,
    /// If that fails, its callers try again.
    pub(crate) activates: bool,
    /// The text of its last panic, which is told to operators but not to callers.
    pub(crate) panic: String,
    /// Set while it handles a durable call, for which no caller waits.
    pub(crate) background: Option<Arc<Priority>>,
}

/// What has become of the turns before one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// They are being stored.
    Waits,
    Stored,
    /// They are not stored, and what ran on top of them is void.
    Void,
}

thread_local! {
    static RUNNING: RefCell<Option<Box<Running>>> = const { RefCell::new(None) };
}

impl Running {
    /// A grain that is active, and handles no message yet.
    pub(crate) fn new(grain: Arc<ClusterIdentity>, member: MemberId) -> Self {
        let (origin, panic) = (Origin::default(), String::new());
        Self { origin, earlier: None, span: None, grain, member, activates: false, panic, background: None }
    }

    pub(crate) fn has_callers(&self) -> bool {
        self.origin.context.as_ref().is_some_and(|context| !context.callers.is_empty())
    }

    /// Once the caller has given up, a call back to it is no cycle.
    pub(crate) fn forget_callers(&mut self) {
        if let Some(context) = &mut self.origin.context {
            Arc::make_mut(context).callers.clear();
        }
    }

    /// Runs code of the grain, whose panics are caught.
    #[inline]
    pub(crate) fn run<T>(this: &mut Option<Box<Self>>, code: impl FnOnce() -> T) -> T {
        let entered = this.as_ref().and_then(|this| this.span.as_deref()).map(CallSpan::enter);
        let outer = RUNNING.replace(this.take());
        let result = code();
        *this = RUNNING.replace(outer);
        if let Some(entered) = entered {
            entered.exit();
        }
        result
    }

    #[inline]
    pub(crate) fn is_grain() -> bool {
        RUNNING.with_borrow(Option::is_some)
    }

    /// When the caller of the running grain gives up.
    #[inline]
    pub(crate) fn deadline() -> Option<Instant> {
        RUNNING.with_borrow(|running| Some(running.as_ref()?.origin.deadline?.end))
    }

    /// The context of a storage operation of the running grain.
    pub(crate) fn storage_caller() -> Caller {
        let background = RUNNING.with_borrow(|running| running.as_ref()?.background.clone());
        Caller { deadline: Self::deadline(), is_last_attempt: Self::has_activated(), background }
    }

    /// What has to be stored before others hear of the running grain.
    #[inline]
    pub(crate) fn earlier() -> Option<watch::Receiver<Earlier>> {
        RUNNING.with_borrow(|running| running.as_ref()?.earlier.clone())
    }

    /// Whether what runs is done only once: a grain does it that has activated.
    pub(crate) fn has_activated() -> bool {
        RUNNING.with_borrow(|running| running.as_ref().is_some_and(|running| !running.activates))
    }

    /// The [trace context](super::trace::w3c) of the running turn: that of its span, or else that of its message. May be empty.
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

    /// What a message from a node to `grain` tells about where it comes from. An empty `trace` is inherited, except by
    /// a message that [loops](Self::loops).
    ///
    /// # Errors
    /// The caller waits for the reply, and `grain` waits for the caller: `grain` and those that it waits for, down to
    /// the caller.
    pub(crate) fn context_for(
        member: MemberId,
        grain: &ClusterIdentity,
        waits: bool,
        trace: &str,
    ) -> Result<Option<Arc<RequestContext>>, Vec<ClusterIdentity>> {
        RUNNING.with_borrow(|running| {
            let inherited = running.as_ref().and_then(|running| running.origin.context.as_deref());
            let mut callers = Vec::new();
            // A reference of another node may lead to another cluster, with the same names.
            if let (Some(running), true) = (running.as_ref().filter(|running| running.member == member), waits) {
                callers.extend(inherited.iter().flat_map(|context| &context.callers).cloned());
                callers.push((*running.grain).clone());
                if let Some(first) = callers.iter().position(|caller| caller == grain) {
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
