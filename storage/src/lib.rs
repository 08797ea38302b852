//! Storage backends for Gristmill. They persist the state, collections, indexes, durable calls and reminders of grains.
//!
//! Applications use these items through `gristmill::storage`, and enable the features on `gristmill`. Depend on this
//! crate to publish a backend of your own: implement [`GrainStorage`], and run the contract suite in
//! `gristmill_testkit::storage` against it.
//!
//! | backend | feature | for |
//! | --- | --- | --- |
//! | [`MemoryStorage`] | | tests |
//! | `SqliteStorage` | `sqlite` | members on one machine |
//! | `PostgresStorage` | `postgres` | members on many machines |
//! | `RedbStorage` | `redb` | legacy: no transactions |
#![cfg_attr(docsrs, feature(doc_cfg))]

mod backend;
mod caller;
mod clock;
mod commit;
mod copy;
mod environment;
mod error;
mod grain_storage;
mod reminder;
mod sql;
mod sync;

pub use self::backend::memory::MemoryStorage;
#[cfg(feature = "postgres")]
pub use self::backend::postgres::{PostgresBuilder, PostgresStorage};
#[cfg(feature = "redb")]
pub use self::backend::redb::{RedbBuilder, RedbStorage};
#[cfg(feature = "sqlite")]
pub use self::backend::sqlite::SqliteStorage;
#[doc(inline)]
pub use self::commit::{Commit, NewState, Order, Record, RowChange, StateChange};
pub use self::copy::copy_storage;
pub use self::error::StorageError;
pub use self::grain_storage::{GrainStorage, StorageFuture};
pub use self::reminder::Reminder;
pub use self::sql::{FromSqlValue, Sql, SqlRow, SqlValue};

/// For the crate `gristmill` only. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::caller::Caller;
    pub use crate::clock::{has_test_util, jump_clock, milliseconds, since_1970, system_time, wall_clock};
    pub use crate::commit::{has_state, version};
    pub use crate::copy::INDEX_PREFIX;
    pub use crate::environment::{Environment, is_simulated, random, random_range};
    use crate::error::StorageError;
    pub use crate::error::state_too_large;
    use crate::sql::Sql;
    pub use crate::sql::{from_hex, hex};

    /// Rejects a statement that a grain must not run, and returns the approximate size of any other in bytes.
    pub fn check_sql(sql: &Sql) -> Result<usize, StorageError> {
        sql.check().map(|()| sql.size())
    }
}
