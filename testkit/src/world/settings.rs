use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::{GrainStorage, MemoryStorage};
use gristmill::{ClusterConfigBuilder, Shutdown};

use super::fault::{Action, FaultKind};

const GRACE_PERIOD: Duration = Duration::from_secs(8);

type Configure = dyn Fn(ClusterConfigBuilder) -> ClusterConfigBuilder + Send + Sync;

/// What all runs of a test have in common.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) seeds: u64,
    pub(super) excluded: Vec<FaultKind>,
    pub(super) has_long_faults: bool,
    pub(super) has_limited_database: bool,
    pub(super) has_only_rolling_restarts: bool,
    /// The enabled actions among those that add members.
    pub(super) deploys: Vec<Action>,
    pub(super) has_database: bool,
    pub(super) has_witness: bool,
    pub(super) shutdown: Shutdown,
    #[cfg(feature = "sqlite")]
    pub(super) scripts: Vec<String>,
    pub(super) configure: Vec<Arc<Configure>>,
}

impl Settings {
    /// Creates the empty database of a run.
    pub(super) fn create_backend(&self) -> Option<Arc<dyn GrainStorage>> {
        #[cfg(feature = "sqlite")]
        if !self.scripts.is_empty() {
            assert!(self.has_database, "`tables` needs a database: remove `without_database`");
            let backend = gristmill::storage::SqliteStorage::in_memory(&self.scripts);
            return Some(Arc::new(backend.unwrap_or_else(|error| panic!("cannot create the tables: {error}"))));
        }
        if self.has_database { Some(Arc::new(MemoryStorage::new())) } else { None }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            seeds: 20,
            excluded: Vec::new(),
            has_long_faults: false,
            has_limited_database: false,
            has_only_rolling_restarts: false,
            deploys: Vec::new(),
            has_database: true,
            has_witness: true,
            shutdown: Shutdown::graceful(GRACE_PERIOD),
            #[cfg(feature = "sqlite")]
            scripts: Vec::new(),
            configure: Vec::new(),
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("seeds", &self.seeds).field("excluded", &self.excluded).finish_non_exhaustive()
    }
}
