/// An error from loading or saving persistent data.
///
/// The `?` operator converts it to a `GrainError` with the same message and this `ErrorCode`:
///
/// | variant | `ErrorCode` |
/// | --- | --- |
/// | [`Unavailable`](Self::Unavailable) | `Unavailable`: the call is retried automatically |
/// | [`NotSaved`](Self::NotSaved), [`StaleWriter`](Self::StaleWriter) | `Aborted` |
/// | [`Failed`](Self::Failed) | `Unknown` |
/// | [`Constraint`](Self::Constraint), [`NoAtomicCalls`](Self::NoAtomicCalls) | `FailedPrecondition` |
/// | all others | `Internal` |
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// An optimistic concurrency conflict: an overlapping activation has changed the stored state since this one loaded
    /// it. Nothing was saved. This activation is deactivated and the next one loads the current state, so retry the
    /// call.
    #[doc(alias = "conflict")]
    #[error("the stored state has changed since this activation loaded it")]
    StaleWriter,
    /// The state was saved by a newer version of the program, and this version could corrupt it.
    #[error("the state has schema {stored}, but this member knows only {known}: upgrade the member")]
    NewerSchema {
        /// The schema version of the stored state.
        stored: u32,
        /// The schema version that the grain requested.
        known: u32,
    },
    /// The encoded state would exceed `ClusterConfigBuilder::max_state_size`. Nothing was saved. This converts to a
    /// `GrainError` with `ErrorCode::Internal` and the detail `max_state_size`, so a durable call is retried, and
    /// succeeds once the limit is raised.
    #[error("the state has {bytes} bytes, but the limit is {limit}: use a collection, or raise max_state_size")]
    #[non_exhaustive]
    StateTooLarge {
        /// The size of the encoded state.
        bytes: usize,
        /// The largest size that this grain may save.
        limit: usize,
    },
    /// The stored bytes cannot be decoded as the state's message type.
    #[error("cannot decode the stored state: {0}")]
    Malformed(prost::DecodeError),
    /// The member has no storage backend. See `ClusterConfigBuilder::storage`.
    #[error("this member has no storage backend: set one with ClusterConfigBuilder::storage")]
    NoStorage,
    /// The backend does not support reminders. See [`GrainStorage::reminders`](crate::GrainStorage::reminders).
    #[error("this storage backend does not support reminders")]
    NoReminders,
    /// The backend does not support transactions. This applies to redb, to a custom backend without
    /// [`GrainStorage::commit`](crate::GrainStorage::commit), and to a PostgreSQL database in which this member may not
    /// create the table `gristmill_rows`.
    #[doc(alias = "transactions")]
    #[error(
        "this storage backend does not support transactions: use SqliteStorage, or PostgresStorage with a role that \
         may create tables"
    )]
    NoTurns,
    /// The backend cannot store an atomic call, and has stored no part of it. See
    /// [`GrainStorage::commit_all`](crate::GrainStorage::commit_all).
    #[error(
        "this storage backend does not support atomic calls: use SqliteStorage, PostgresStorage, or a backend that \
         implements GrainStorage::commit_all"
    )]
    NoAtomicCalls,
    /// The backend does not support SQL. See [`GrainStorage::runs_sql`](crate::GrainStorage::runs_sql).
    #[error("this storage backend does not support SQL: use SqliteStorage, PostgresStorage, or `tables` in a test")]
    NoSql,
    /// One of your SQL statements violated a constraint or was rejected by a trigger. Nothing was saved. This converts
    /// to a rejection: a `GrainError` with `ErrorCode::FailedPrecondition` and the name in the detail `constraint`.
    #[error("the constraint `{name}` is violated: {problem}")]
    Constraint {
        /// The name of the constraint, or `table.column` if the database reports none.
        name: String,
        /// The database's error message.
        problem: String,
    },
    /// One of your SQL statements is invalid, or does not match the table or its bound values. Nothing was saved. A
    /// retry can succeed once the program or the table has changed.
    #[error("a statement has failed: {0}")]
    Statement(String),
    /// The program uses `Rows` or an `Index` incorrectly, or the backend is misconfigured. The message says what to
    /// change. Nothing was saved.
    #[error("{0}")]
    Invalid(String),
    /// The backend cannot list its grains. See [`GrainStorage::grains`](crate::GrainStorage::grains) and
    /// [`GrainStorage::names`](crate::GrainStorage::names).
    #[error("this storage backend cannot list its grains: use SqliteStorage or PostgresStorage")]
    NoList,
    /// The grain loaded a second state. A grain has only one, so put all values into one message.
    #[error("this grain has already loaded its state: put all values into one message")]
    LoadedTwice,
    /// The state was saved or cleared without `State::load`. Reading such a state does not fail: it has the default
    /// value.
    #[error("the state was not loaded: load it in on_activate")]
    NotLoaded,
    /// The backend failed, with this message, and changed nothing. A retry may succeed. When a
    /// [`GrainStorage`](crate::GrainStorage) method returns this error, it has neither loaded nor changed anything.
    ///
    /// A grain receives this error while it activates, so the call has not run and is retried automatically. An active
    /// grain receives [`NotSaved`](Self::NotSaved) instead.
    #[error("the state was not loaded because the storage backend failed: {0}")]
    Unavailable(String),
    /// The backend failed, with this message, and nothing was saved. A retry may succeed. Unlike after
    /// [`Unavailable`](Self::Unavailable), the call is not retried automatically, because the grain may have had other
    /// effects.
    #[error("nothing was saved because the storage backend failed: {0}")]
    NotSaved(String),
    /// The backend failed, with this message. The outcome of a write is unknown: the changes may or may not have been
    /// saved. This variant also reports a failure to open a database or to connect to it.
    #[error("the storage backend failed: {0}")]
    Failed(String),
}

/// Constructs [`StorageError::StateTooLarge`], which other crates cannot do because it is non-exhaustive.
#[must_use]
pub const fn state_too_large(bytes: usize, limit: usize) -> StorageError {
    StorageError::StateTooLarge { bytes, limit }
}
