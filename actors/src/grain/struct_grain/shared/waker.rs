//! A waker that shows whether a future has more to do after a poll.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use futures_util::task::AtomicWaker;

/// Sets a flag, and wakes the registered task.
#[derive(Default)]
pub(crate) struct FlagWaker {
    task: AtomicWaker,
    is_woken: AtomicBool,
}

impl FlagWaker {
    pub(crate) fn register(&self, task: &Waker) {
        self.task.register(task);
    }

    pub(crate) fn reset(&self) {
        self.is_woken.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::SeqCst)
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}
