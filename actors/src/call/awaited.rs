//! Finds the calls that a future awaits, by polling it once. Nothing is recorded during other polls.
//!
//! A combinator that polls only the futures that were woken, such as `FuturesUnordered`, hides its calls.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use gristmill_messages::ClusterIdentity;
use smol_str::SmolStr;

/// A method of a grain.
#[derive(Debug, Clone)]
pub(crate) struct GrainMethod {
    pub(crate) grain: Arc<ClusterIdentity>,
    pub(crate) method: SmolStr,
}

thread_local! {
    static RECORDED: RefCell<Option<Vec<GrainMethod>>> = const { RefCell::new(None) };
}

/// Records the pending calls that this thread polls, until [`end_recording`].
#[cold]
pub(crate) fn begin_recording() {
    RECORDED.set(Some(Vec::new()));
}

#[cold]
pub(crate) fn end_recording() -> Vec<GrainMethod> {
    RECORDED.take().unwrap_or_default()
}

/// Evaluates `call` only during a recording.
#[inline]
pub(crate) fn record(call: impl FnOnce() -> Option<GrainMethod>) {
    RECORDED.with_borrow_mut(|recorded| {
        if let Some(recorded) = recorded {
            recorded.extend(call());
        }
    });
}

impl fmt::Display for GrainMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` of {}", self.method, self.grain)
    }
}
