//! Keeps slow SQL or a hung worker from taking the connections that other work needs. [`admission`] has the rules.

mod admission;

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use tokio::time::Instant;

use self::admission::{Admission, Class, Ticket};
use crate::backend::postgres::compartment::{Compartment, Workers};
use crate::backend::postgres::statement::Access;
use crate::sync::lock;

#[derive(Clone)]
pub(in crate::backend::postgres) struct Bulkhead(Arc<Mutex<Admission<oneshot::Sender<()>>>>);

/// What a connection is needed for.
#[derive(Clone, Copy)]
pub(in crate::backend::postgres) struct Demand {
    pub(in crate::backend::postgres) access: Access,
    pub(in crate::backend::postgres) compartment: Compartment,
}

/// Held for as long as a transaction may be running on the server.
pub(super) struct BulkheadPermit {
    bulkhead: Bulkhead,
    ticket: Ticket,
}

impl Bulkhead {
    pub(super) fn new(size: usize) -> Self {
        Self(Arc::new(Mutex::new(Admission::new(size))))
    }

    pub(super) fn resize(&self, size: usize) {
        lock(&self.0).size = size;
        self.admit();
    }

    pub(in crate::backend::postgres) fn set_workers(&self, workers: Workers) {
        lock(&self.0).workers = if workers.each().count() > 1 { workers } else { Workers::default() };
    }

    /// Keeps a connection free for commits without SQL, for a while.
    pub(in crate::backend::postgres) fn expect_commits(&self) {
        lock(&self.0).last_commit = Some(Instant::now());
    }

    /// Returns whether the transactions of a compartment need a permit.
    pub(in crate::backend::postgres) fn limits(&self, compartment: Compartment) -> bool {
        compartment.sql.is_some() || compartment.workers.intersects(lock(&self.0).workers)
    }

    pub(super) fn is_full(&self) -> bool {
        lock(&self.0).is_full(Instant::now())
    }

    pub(super) async fn acquire(&self, demand: Demand) -> BulkheadPermit {
        let workers = demand.compartment.workers & lock(&self.0).workers;
        let compartment = Compartment { workers, ..demand.compartment };
        let class = Class { compartment, writes: demand.access != Access::Read };
        self.wait(class).await
    }

    /// Wakes the transactions that may begin. That also depends on the time, so waiters call this periodically.
    pub(super) fn admit(&self) {
        let mut admission = lock(&self.0);
        while let Some(waiter) = admission.admit(Instant::now()) {
            // A waiter that has been cancelled is about to drop its permit.
            _ = waiter.send(());
        }
    }

    async fn wait(&self, class: Class) -> BulkheadPermit {
        let (waiter, admitted) = oneshot::channel();
        let ticket = lock(&self.0).enqueue(class, waiter, Instant::now());
        let permit = BulkheadPermit { bulkhead: self.clone(), ticket };
        self.admit();
        // Only the drop of the permit discards the sender.
        _ = admitted.await;
        permit
    }
}

impl Drop for BulkheadPermit {
    fn drop(&mut self) {
        lock(&self.bulkhead.0).remove(self.ticket, Instant::now());
        self.bulkhead.admit();
    }
}
