use std::mem::{replace, take};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use crate::Outcome;
use crate::sync::lock;

/// What ends a call.
pub(super) enum Answer {
    Received(Outcome),
    /// The deadline has passed, before or after all of the call was sent.
    Expired {
        sent: bool,
    },
    /// The peer has not got it, or has not read it.
    NotSent,
    Lost,
}

/// Where a caller waits for its answer. It is smaller than a oneshot channel, since the answer takes the place of the
/// waker. Dropping it wakes no task: each call whose caller waits has to be [answered](Self::answer).
#[derive(Clone, Default)]
pub(super) struct Caller(Arc<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Empty,
    Waiting(Waker),
    Answered(Answer),
}

impl Caller {
    #[inline(always)]
    pub(super) fn answer(self, answer: Answer) {
        let before = replace(&mut *lock(&self.0), State::Answered(answer));
        // Before the wake-up, so that the calling task frees the memory and can use it for its next call.
        drop(self);
        if let State::Waiting(waker) = before {
            waker.wake();
        }
    }

    #[inline(always)]
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<Answer> {
        let state = &mut *lock(&self.0);
        if matches!(state, State::Answered(_))
            && let State::Answered(answer) = take(state)
        {
            return Poll::Ready(answer);
        }
        *state = State::Waiting(context.waker().clone());
        Poll::Pending
    }
}
