//! The concurrency limits of durable work on a node. A [`Limiter`] decides who gets a permit.

#[cfg(feature = "serde")]
pub(in crate::node) mod postponed;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::work::concurrency::{Limiter, PermitId};
use gristmill_core::work::poison::{self, MAX_ISOLATION};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep};

use crate::runtime::sync::lock;

/// How often an attempt that has exceeded [`MAX_ISOLATION`] checks whether others wait.
const CONTENTION_INTERVAL: Duration = Duration::from_secs(10);

/// Work that needs both permits gets that of [`isolate`](Self::isolate) first.
#[derive(Debug, Default)]
pub(crate) struct Permits {
    crashed: SharedPool,
    of_kinds: Mutex<BTreeMap<Limited, SharedPool>>,
}

/// The work of a kind that shares a limit.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limited {
    DurableCalls(String),
    #[cfg(feature = "serde")]
    Jobs(String),
}

/// A request for a permit, and the permit once it is granted. Dropping it releases either.
#[derive(Debug)]
pub(crate) struct Permit {
    id: PermitId,
    pool: SharedPool,
    granted: Arc<SetOnce<()>>,
    /// It no longer owns its id, which a postponed job passes to its next request.
    has_ended: AtomicBool,
}

type SharedPool = Arc<Mutex<Pool>>;

#[derive(Debug, Default)]
struct Pool {
    limiter: Limiter,
    waiting: BTreeMap<PermitId, Arc<SetOnce<()>>>,
    /// When a request last found the queue empty.
    contended_since: Option<Instant>,
    #[cfg(feature = "serde")]
    postponed: postponed::PostponedJobs,
}

impl Permits {
    pub(crate) fn request(&self, work: Limited, limit: NonZeroUsize) -> Permit {
        Permit::request(self.pool_of(work), limit)
    }

    /// The number of grains that wait under a kind's limit for durable calls.
    pub(crate) fn waiting_durable_calls(&self, kind: &str) -> usize {
        let pool = lock(&self.of_kinds).get(&Limited::DurableCalls(kind.into())).cloned();
        pool.map_or(0, |pool| lock(&pool).limiter.waiting())
    }

    /// Waits until an attempt with this many crashes may run. Without a crash, it needs no permit.
    pub(crate) async fn isolate(&self, deaths: u32) -> Option<Permit> {
        let limit = poison::isolation(deaths)?;
        let permit = Permit::request(Arc::clone(&self.crashed), limit);
        permit.granted().await;
        Some(permit)
    }

    fn pool_of(&self, work: Limited) -> SharedPool {
        Arc::clone(lock(&self.of_kinds).entry(work).or_default())
    }
}

impl Permit {
    fn request(shared: SharedPool, limit: NonZeroUsize) -> Self {
        Self::enqueue(shared, |pool| pool.request(limit))
    }

    fn enqueue(shared: SharedPool, request: impl FnOnce(&mut Pool) -> PermitId) -> Self {
        let granted = Arc::default();
        let mut pool = lock(&shared);
        let id = request(&mut pool);
        pool.waiting.insert(id, Arc::clone(&granted));
        pool.grant();
        drop(pool);
        Self { id, pool: shared, granted, has_ended: AtomicBool::new(false) }
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.granted.initialized()
    }

    pub(crate) async fn granted(&self) {
        self.granted.wait().await;
    }

    /// Completes when an isolated attempt has to release its permit, although it is still running.
    pub(crate) async fn preempted(&self) {
        sleep(MAX_ISOLATION).await;
        while lock(&self.pool).limiter.waiting() == 0 {
            sleep(CONTENTION_INTERVAL).await;
        }
    }

    /// Releases the permit or withdraws its request, and ends any wait for it.
    pub(crate) fn revoke(&self) {
        // It may have been granted.
        let _ = self.granted.set(());
        let mut pool = lock(&self.pool);
        if self.has_ended.swap(true, Ordering::Relaxed) {
            return;
        }
        pool.limiter.release(self.id);
        pool.waiting.remove(&self.id);
        pool.grant();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.revoke();
    }
}

impl Pool {
    fn request(&mut self, limit: NonZeroUsize) -> PermitId {
        if !self.limiter.is_contended() {
            self.contended_since = Some(Instant::now());
        }
        self.limiter.request(limit)
    }

    fn grant(&mut self) {
        while let Some(granted) = self.limiter.grant().and_then(|id| self.waiting.remove(&id)) {
            // Each request is granted once.
            let _ = granted.set(());
        }
        #[cfg(feature = "serde")]
        self.postponed.queue_changed();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn isolation_ends_after_an_hour_only_if_others_wait() {
        let hour = Duration::from_secs(60 * 60);
        let permits = Permits::default();
        let alone = permits.isolate(poison::MAX_DEATHS - 1).await.unwrap();
        let mut preempted = pin!(alone.preempted());

        let early = Permit::request(Arc::clone(&permits.crashed), NonZeroUsize::MAX);
        assert!(timeout(hour - CONTENTION_INTERVAL, &mut preempted).await.is_err());
        drop(early);
        assert!(timeout(hour, &mut preempted).await.is_err());

        let _late = Permit::request(Arc::clone(&permits.crashed), NonZeroUsize::MAX);
        assert!(timeout(2 * CONTENTION_INTERVAL, preempted).await.is_ok());
    }
}
