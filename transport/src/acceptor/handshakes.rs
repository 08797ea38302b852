//! The places for handshakes that are under way.
//!
//! When all are taken, a newcomer waits until one ends or has stood still, and further ones wait in the listener. So a
//! crowd of peers does not push each other out, and silent strangers keep their places only for a moment.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::sync::lock;

/// How long a peer may take to send its first frame, which needs no round trip and no computing.
const FIRST_FRAME: Duration = Duration::from_millis(250);

/// How long it may take for each further step.
const STEP: Duration = Duration::from_secs(1);

pub(super) struct Handshakes {
    free: Arc<Semaphore>,
    taken: Vec<Weak<Place>>,
}

pub(super) struct Place {
    /// From when it has to give way.
    stalls: Mutex<Instant>,
    pushed_out: Notify,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Handshakes {
    pub(super) fn new(places: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(places)), taken: Vec::new() }
    }

    /// Waits for a place, which is free again when it is dropped.
    pub(super) async fn enter(&mut self) -> Arc<Place> {
        let permit = loop {
            if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
                break Some(permit);
            }
            // The semaphore is never closed.
            if let Ok(permit) = timeout_at(self.make_room(), Arc::clone(&self.free).acquire_owned()).await {
                break permit.ok();
            }
        };
        let stalls = Mutex::new(Instant::now() + FIRST_FRAME);
        let place = Arc::new(Place { stalls, pushed_out: Notify::new(), _permit: permit });
        self.taken.retain(|place| place.strong_count() > 0);
        self.taken.push(Arc::downgrade(&place));
        place
    }

    /// Pushes out the handshake that has stalled first, if one has. Returns when to look again.
    fn make_room(&self) -> Instant {
        let now = Instant::now();
        let Some(first) = self.taken.iter().filter_map(Weak::upgrade).min_by_key(|place| *lock(&place.stalls)) else {
            return now;
        };
        let stalls = *lock(&first.stalls);
        if stalls > now {
            return stalls;
        }
        first.pushed_out.notify_one();
        now + STEP
    }
}

impl Place {
    pub(super) fn advance(&self) {
        *lock(&self.stalls) = Instant::now() + STEP;
    }

    pub(super) async fn pushed_out(&self) {
        self.pushed_out.notified().await;
    }
}
