//! What a subscriber stores, and how many messages the subscribers of a process have handled.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The parameters of the digest, a polynomial hash.
pub(super) const BASE: i64 = 1_000_003;
pub(super) const MODULUS: i64 = 2_147_483_647;

static HANDLED: AtomicI64 = AtomicI64::new(0);

/// Messages have random amounts, so the sum changes even if a duplicate makes up for a loss.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) messages: i64,
    pub(super) cents: i64,
    /// Depends on the order of the messages.
    pub(super) digest: i64,
}

impl Tally {
    pub(super) const fn add(&mut self, cents: i64) {
        self.messages += 1;
        self.cents += cents;
        self.digest = (self.digest * BASE + cents) % MODULUS;
    }
}

pub(super) fn count_handler() {
    HANDLED.fetch_add(1, Relaxed);
}

/// Waits until this many handlers have run, and returns their number. Polling the tallies instead would take CPU time
/// from the system under test.
pub(super) async fn wait_for_handlers(count: i64) -> i64 {
    while HANDLED.load(Relaxed) < count {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    HANDLED.load(Relaxed)
}
