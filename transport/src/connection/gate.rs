use tokio::sync::{Notify, Semaphore};

/// Where requests wait for room, first come, first served.
pub(super) struct Gate {
    /// Held by the first that waits.
    turn: Semaphore,
    room: Notify,
}

impl Gate {
    pub(super) fn new() -> Self {
        Self { turn: Semaphore::new(1), room: Notify::new() }
    }

    /// Whether nothing waits.
    #[inline]
    pub(super) fn is_free(&self) -> bool {
        self.turn.available_permits() > 0
    }

    /// Tries `send` until there is room.
    pub(super) async fn wait<T>(&self, mut send: impl FnMut() -> Option<T>) -> T {
        // It is never closed.
        let _turn = self.turn.acquire().await;
        loop {
            match send() {
                Some(sent) => return sent,
                None => self.room.notified().await,
            }
        }
    }

    /// Lets the first try again.
    pub(super) fn open(&self) {
        if !self.is_free() {
            self.room.notify_one();
        }
    }
}
