use tokio::sync::{Notify, Semaphore};

/// A FIFO queue of requests that wait for capacity.
pub(crate) struct Gate {
    /// Held by the first waiter.
    turn: Semaphore,
    room: Notify,
}

impl Gate {
    pub(crate) fn new() -> Self {
        Self { turn: Semaphore::new(1), room: Notify::new() }
    }

    /// Returns whether no request is waiting.
    #[inline]
    pub(crate) fn is_free(&self) -> bool {
        self.turn.available_permits() > 0
    }

    /// Retries `send` until there is capacity.
    pub(crate) async fn wait<T>(&self, mut send: impl FnMut() -> Option<T>) -> T {
        // The semaphore is never closed.
        let _turn = self.turn.acquire().await;
        loop {
            match send() {
                Some(sent) => return sent,
                None => self.room.notified().await,
            }
        }
    }

    /// Wakes the first waiter to retry.
    pub(crate) fn open(&self) {
        if !self.is_free() {
            self.room.notify_one();
        }
    }
}
