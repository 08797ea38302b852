//! Lets a workload decide how long the operations of the database take.

use std::fmt;
use std::time::Duration;

use gristmill::storage::Commit;

use super::Request;
use crate::world::host::Host;

/// Holds each operation of a grain until the database has served it. The cluster's own commits bypass it, because they
/// have a reserved connection on PostgreSQL. All times are those of [`elapsed`](crate::internal::Internals::elapsed).
pub trait DatabaseModel: Send {
    /// Takes an operation that a process has just sent.
    fn submit(&mut self, now: Duration, operation: Operation);

    /// Returns an operation that has been served. The database then applies it, and answers.
    fn pop_served(&mut self, now: Duration) -> Option<Operation>;

    /// When the model has something to do next, or `Duration::MAX`.
    fn next_due(&self) -> Duration;
}

/// A read, a query or a transaction.
pub struct Operation(pub(super) Request);

impl Operation {
    /// The host that has sent it.
    #[must_use]
    pub const fn host(&self) -> Host {
        self.0.process.host
    }

    /// Empty unless it is a transaction. Only an atomic call has several.
    pub fn commits(&self) -> impl Iterator<Item = &Commit> {
        self.0.commits.iter().map(|sent| &sent.commit)
    }

    /// Whether it runs the user's read-only SQL.
    #[must_use]
    pub const fn is_query(&self) -> bool {
        self.0.is_query
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").field("host", &self.host()).finish_non_exhaustive()
    }
}
