//! An in-memory database for tests. Its operations run on the calling task, because Tokio's paused clock would advance
//! while a task waits for another thread.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::{Executor, SqliteStorage, answers, failed, file, script, user_sql};
use crate::error::StorageError;

impl SqliteStorage {
    /// Creates an empty in-memory database, and runs each script like [`execute_batch`](Self::execute_batch).
    ///
    /// For the crate `gristmill-testkit` only. Not a stable API.
    #[doc(hidden)]
    pub fn in_memory(scripts: &[String]) -> Result<Self, StorageError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        // Connections with the same name share the database until the last one closes. A script has its own.
        let name = format!("file:/gristmill-{}?vfs=memdb", NEXT.fetch_add(1, Ordering::Relaxed));
        let path: Arc<Path> = Path::new(&name).into();
        let mut connection = file::connect(&path).map_err(failed)?;
        connection.execute_batch(file::CREATE).map_err(failed)?;
        connection.execute_batch(&answers::index_definition()).map_err(failed)?;
        user_sql::install_hooks(&mut connection).map_err(failed)?;
        for text in scripts {
            script::run(&path, text)?;
        }
        Ok(Self { path, executor: Executor::Inline(Arc::new(Mutex::new(connection))) })
    }
}
