/// Why state was not loaded or saved. With `?` it becomes a `GrainError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The stored state has changed since the grain loaded it, because two activations overlap. Nothing was saved. This
    /// activation ends, and the next one has the current state: calling again helps.
    #[error("the stored state has changed since this activation loaded it")]
    StaleWriter,
    /// The state was saved by a newer version of the program, which this one would damage.
    #[error("the state has schema {stored}, but this member knows only {known}: update the member")]
    NewerSchema {
        /// What is stored.
        stored: u32,
        /// What the grain asked for.
        known: u32,
    },
    /// The encoded state would exceed `ClusterConfigBuilder::max_state_size`. Nothing was
    /// saved. As a `GrainError` it is `ErrorCode::Internal` with the detail `max_state_size`, so a durable call is
    /// retried, and succeeds once the limit is raised.
    #[error("the state has {bytes} bytes, {limit} at most: keep long lists in Rows, or raise max_state_size")]
    #[non_exhaustive]
    StateTooLarge {
        /// Its size.
        bytes: usize,
        /// The largest size that this grain may save.
        limit: usize,
    },
    /// The stored bytes are another message.
    #[error("the stored state does not decode: {0}")]
    Malformed(prost::DecodeError),
    /// The member has no storage: see `ClusterConfigBuilder::storage`.
    #[error("this member has no storage: set one with ClusterConfigBuilder::storage")]
    NoStorage,
    /// The storage is your own, and keeps no reminders: see [`GrainStorage::reminders`](crate::GrainStorage::reminders).
    #[error("the storage of this member keeps no reminders")]
    NoReminders,
    /// The storage cannot store several changes at once: it is redb, your own without [`GrainStorage::commit`](crate::GrainStorage::commit), or a
    /// PostgreSQL database where this member may not create the table `gristmill_rows`.
    #[error(
        "the storage of this member has no turns: use SqliteStorage, or PostgresStorage with a role that may \
        create tables"
    )]
    NoTurns,
    /// The storage has no tables of yours: see [`GrainStorage::runs_sql`](crate::GrainStorage::runs_sql).
    #[error("the storage of this member runs no SQL: use SqliteStorage or PostgresStorage")]
    NoSql,
    /// A statement of yours has violated a constraint, or a trigger has refused it. Nothing was saved. As a
    /// `GrainError` it is a refusal, `ErrorCode::FailedPrecondition`, with the name as its detail `constraint`.
    #[error("the constraint `{name}` is violated: {problem}")]
    Constraint {
        /// As the database names it, or else `table.column`.
        name: String,
        /// In the words of the database.
        problem: String,
    },
    /// A statement of yours is wrong, or does not fit the table or its values. Nothing was saved. Trying again helps
    /// once the program or the table has changed.
    #[error("a statement has failed: {0}")]
    Statement(String),
    /// The program asks for `Rows` or an `Index` that cannot work, or the storage is
    /// misconfigured. The text says what to change. Nothing was saved.
    #[error("{0}")]
    Invalid(String),
    /// The storage does not say what is in it: see [`GrainStorage::grains`](crate::GrainStorage::grains) and [`GrainStorage::names`](crate::GrainStorage::names).
    #[error("the storage does not list its grains: use SqliteStorage or PostgresStorage")]
    NoList,
    /// A grain has one state: put all values into its message.
    #[error("this grain has loaded its state before: put all values into one message")]
    LoadedTwice,
    /// The state was not loaded: see `State::load`.
    #[error("the state was not loaded: do it in on_activate")]
    NotLoaded,
    /// The storage has failed, in its own words, before the state was loaded. Trying again may help. From a
    /// [`GrainStorage`](crate::GrainStorage): nothing was loaded or changed.
    #[error("the state was not loaded, since the storage has failed: {0}")]
    Unavailable(String),
    /// The storage has failed, in its own words, and nothing was saved. Trying again may help.
    #[error("nothing was saved, since the storage has failed: {0}")]
    NotSaved(String),
    /// The storage has failed, in its own words. What was to be saved may have been, or not.
    #[error("the storage has failed: {0}")]
    Failed(String),
}

/// Only this crate can construct the non-exhaustive variant.
#[must_use]
pub const fn state_too_large(bytes: usize, limit: usize) -> StorageError {
    StorageError::StateTooLarge { bytes, limit }
}
