//! Limits the number of concurrent handshakes.
//!
//! When all slots are taken, a new connection waits until a handshake completes or stalls, and further ones wait in the
//! listen backlog. Peers that connect in a burst therefore do not evict each other, and idle sockets hold a slot only
//! briefly.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::sync::lock;

/// The time allowed for the peer's first frame, which needs no round trip and no computation.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_millis(250);

/// The time allowed for each further step.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Handshakes {
    free: Arc<Semaphore>,
    taken: Vec<Weak<HandshakeSlot>>,
}

pub(super) struct HandshakeSlot {
    /// The time from which the handshake may be evicted.
    stalls: Mutex<Instant>,
    evicted: Notify,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Handshakes {
    pub(super) fn new(slots: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(slots)), taken: Vec::new() }
    }

    /// Waits for a slot. Dropping the slot releases it.
    pub(super) async fn enter(&mut self) -> Arc<HandshakeSlot> {
        let permit = loop {
            if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
                break Some(permit);
            }
            // The semaphore is never closed.
            if let Ok(permit) = timeout_at(self.evict_stalled(), Arc::clone(&self.free).acquire_owned()).await {
                break permit.ok();
            }
        };
        let stalls = Mutex::new(Instant::now() + FIRST_FRAME_TIMEOUT);
        let slot = Arc::new(HandshakeSlot { stalls, evicted: Notify::new(), _permit: permit });
        self.taken.retain(|slot| slot.strong_count() > 0);
        self.taken.push(Arc::downgrade(&slot));
        slot
    }

    /// Evicts the handshake that stalled first, if any. Returns the time of the next check.
    fn evict_stalled(&self) -> Instant {
        let now = Instant::now();
        let Some(first) = self.taken.iter().filter_map(Weak::upgrade).min_by_key(|slot| *lock(&slot.stalls)) else {
            return now;
        };
        let stalls = *lock(&first.stalls);
        if stalls > now {
            return stalls;
        }
        first.evicted.notify_one();
        now + STEP_TIMEOUT
    }
}

impl HandshakeSlot {
    pub(super) fn advance(&self) {
        *lock(&self.stalls) = Instant::now() + STEP_TIMEOUT;
    }

    pub(super) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}
