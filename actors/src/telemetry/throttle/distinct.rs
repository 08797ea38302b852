//! Rate limiting for warnings of which a frequent one must not suppress a rare one.

use std::hash::{BuildHasher as _, Hash};
use std::sync::Mutex;
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashMap};
use tokio::time::Instant;

use crate::runtime::sync::lock;

/// The number of different warnings that are reported in one [`PERIOD`].
const LIMIT: usize = 256;

const PERIOD: Duration = Duration::from_secs(60);

/// Admits each warning once per period. It has their hashes, with the time at which they were admitted.
#[derive(Debug, Default)]
pub(crate) struct Distinct(Mutex<FxHashMap<u64, Instant>>);

impl Distinct {
    /// Returns whether this warning should be reported.
    pub(crate) fn admit(&self, warning: impl Hash) -> bool {
        let hash = FxBuildHasher.hash_one(warning);
        let now = Instant::now();
        let mut recent = lock(&self.0);
        recent.retain(|_, admitted| now < *admitted + PERIOD);
        let is_admitted = recent.len() < LIMIT && !recent.contains_key(&hash);
        if is_admitted {
            recent.insert(hash, now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_warning_is_admitted_again_after_a_minute() {
        let warnings = Distinct::default();
        assert!(warnings.admit("first"));
        advance(Duration::from_secs(59)).await;
        assert!(!warnings.admit("first"));
        assert!(warnings.admit("second"));
        advance(Duration::from_secs(1)).await;
        assert!(warnings.admit("first"));
        assert!(!warnings.admit("second"));
    }
}
