//! The storage operations of the control plane: those of the witness and of the storage ownership.

use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::Caller;
use gristmill_storage::{Record, StorageError};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Store;
use crate::runtime::control::ControlRuntime;

/// Reads and writes records on the backend's reserved connection, if it has one. It can be used from either runtime.
#[derive(Debug, Clone)]
pub(crate) struct ControlStore {
    store: Store,
    caller: Caller,
    /// The runtime that calls the backend; `None` if the node has only one.
    runtime: Option<Handle>,
}

impl ControlStore {
    /// A backend without a reserved connection may be the user's code, so the application's runtime calls it.
    pub(crate) fn of_member(store: &Store, control: &ControlRuntime, application: &Handle) -> Self {
        let runtime =
            control.handle().map(|control| if store.has_control_connection() { control } else { application });
        let caller = Caller { is_control_plane: true, ..Caller::default() };
        Self { store: store.clone(), caller, runtime: runtime.cloned() }
    }

    /// A client has no lease to renew, so it reserves no connection.
    pub(crate) fn of_client(store: &Store) -> Self {
        Self { store: store.clone(), caller: Caller::default(), runtime: None }
    }

    /// The same backend, for operations that may take until `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        let mut limited = self.clone();
        limited.caller.deadline = Some(deadline);
        limited
    }

    /// The runtime that calls the backend; `None` if the node has only one.
    pub(crate) const fn runtime(&self) -> Option<&Handle> {
        self.runtime.as_ref()
    }

    pub(crate) fn has_reserved_connection(&self) -> bool {
        self.store.has_control_connection()
    }

    pub(crate) async fn load(&self, key: ClusterIdentity) -> Result<Option<Record>, StorageError> {
        let store = self.store.on_behalf_of(self.caller.clone());
        self.run(async move { store.load(&key).await }).await
    }

    pub(crate) async fn replace(
        &self,
        key: ClusterIdentity,
        old: Option<u64>,
        new: Record,
    ) -> Result<(), StorageError> {
        let store = self.store.on_behalf_of(self.caller.clone());
        self.run(async move { store.replace(&key, old, Some(new)).await }).await
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T, StorageError>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let Some(runtime) = self.runtime().filter(|runtime| runtime.id() != Handle::current().id()) else {
            return operation.await;
        };
        // The set aborts the operation if this future is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(operation, runtime);
        let result = task.join_next().await.and_then(Result::ok);
        result.unwrap_or_else(|| Err(StorageError::Failed("the runtime has shut down".into())))
    }
}
