use std::mem::{replace, take};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use crate::outcome::Outcome;
use crate::sync::lock;

/// The result of a call.
pub(crate) enum CallResult {
    Received(Outcome),
    /// The deadline has passed, before or after the call was completely sent.
    Expired {
        sent: bool,
    },
    /// The peer did not receive the call, or did not read it.
    NotSent,
    Lost,
}

/// A one-shot slot for the result of a call. It is smaller than a oneshot channel, because the result replaces the
/// waker. Dropping it wakes no task, so every call that is awaited must be [answered](Self::answer).
#[derive(Clone, Default)]
pub(crate) struct Caller(Arc<Mutex<CallerState>>);

#[derive(Default)]
enum CallerState {
    #[default]
    Empty,
    Waiting(Waker),
    Answered(CallResult),
}

impl Caller {
    #[inline(always)]
    pub(crate) fn answer(self, answer: CallResult) {
        let before = replace(&mut *lock(&self.0), CallerState::Answered(answer));
        // Drop before waking, so that the calling task frees the allocation and can reuse it for its next call.
        drop(self);
        if let CallerState::Waiting(waker) = before {
            waker.wake();
        }
    }

    #[inline(always)]
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<CallResult> {
        let state = &mut *lock(&self.0);
        if matches!(state, CallerState::Answered(_))
            && let CallerState::Answered(answer) = take(state)
        {
            return Poll::Ready(answer);
        }
        *state = CallerState::Waiting(context.waker().clone());
        Poll::Pending
    }
}
