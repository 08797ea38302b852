//! The storage operations of [the witness](gristmill_core::membership::witness), for members and for clients.

use std::sync::Mutex;

use gristmill_core::Address;
use gristmill_core::membership::witness::{Operation, OperationOutcome, Query, QueryStep, Roster, record};
use gristmill_storage::internal::version;
use gristmill_storage::{Record, StorageError};
use tokio::time::{Duration, Instant, sleep, timeout_at};

use super::proxy::perform_through;
use crate::node::Node;
use crate::node::store::ControlStore;
use crate::runtime::sync::lock;

/// The storage backend of a node that uses it as the witness.
#[derive(Debug)]
pub(super) struct RosterStore {
    storage: ControlStore,
    interval: Duration,
    timeout: Duration,
    /// Used only by a client.
    query: Mutex<Query>,
}

impl RosterStore {
    /// `None` if the node does not use the witness.
    pub(super) fn of(node: &Node) -> Option<Self> {
        let storage = node.config.storage.as_ref().filter(|_| node.config.witness)?;
        let timing = &node.config.timing.membership;
        Some(Self {
            storage: node.control_store(storage),
            interval: timing.witness_interval(),
            timeout: timing.witness_timeout(),
            query: Mutex::default(),
        })
    }

    /// Performs an operation of a member, through its proxy if it has one.
    pub(super) async fn perform_for(&self, member: &Node, operation: Operation) -> OperationOutcome {
        let Some(proxy) = member.witness.proxy() else { return self.perform_without_proxy(member, operation).await };
        let deadline = Instant::now() + self.timeout;

        // A read tries the backend first, but not for so long that the lease would expire.
        let is_read = operation == Operation::Load;
        let proxied = async {
            if is_read {
                sleep(self.interval / 2).await;
            }
            perform_through(&proxy, member, operation, deadline).await
        };
        let outcome = tokio::select! {
            biased;
            read @ OperationOutcome::Stored { .. } = self.perform_directly(member, Operation::Load), if is_read => read,
            outcome = proxied => outcome,
        };
        if member.witness.read_error().is_none() || matches!(outcome, OperationOutcome::Failed(_)) {
            member.witness.forget_proxy(&proxy);
        }
        outcome
    }

    /// Ends a hanging read when a proxy arrives. The proxy's challenge could expire before the read times out.
    async fn perform_without_proxy(&self, member: &Node, operation: Operation) -> OperationOutcome {
        let is_read = operation == Operation::Load;
        tokio::select! {
            biased;
            outcome = self.perform_directly(member, operation) => outcome,
            () = member.witness.next_proxy(), if is_read => {
                let error = "no response".to_owned();
                member.witness.set_read_error(Some(error.clone()));
                OperationOutcome::Failed(error)
            }
        }
    }

    /// Records the result of a read for the member's access check.
    async fn perform_directly(&self, member: &Node, operation: Operation) -> OperationOutcome {
        let is_read = operation == Operation::Load;
        if is_read && self.storage.has_reserved_connection() {
            member.witness.announce_read();
        }
        let outcome = self.perform(operation).await;
        if is_read {
            let error = if let OperationOutcome::Failed(error) = &outcome { Some(error.clone()) } else { None };
            member.witness.set_read_error(error);
        }
        outcome
    }

    pub(super) async fn perform(&self, operation: Operation) -> OperationOutcome {
        let deadline = Instant::now() + self.timeout;
        let storage = self.storage.until(deadline);
        let performed = async {
            match operation {
                Operation::Load => load(&storage).await,
                Operation::Replace { expected, roster } => replace(&storage, expected, roster).await,
            }
        };
        match timeout_at(deadline, performed).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(StorageError::StaleWriter)) => OperationOutcome::Conflict,
            Ok(Err(error)) => OperationOutcome::Failed(error.to_string()),
            Err(_) => OperationOutcome::Failed(format!("no response within {:?}", self.timeout)),
        }
    }

    /// The addresses of the members, for a client.
    pub(super) async fn addresses(&self) -> Result<Vec<Address>, String> {
        let deadline = Instant::now() + self.timeout;
        let mut operation = Operation::Load;
        while Instant::now() < deadline {
            let outcome = self.perform(operation).await;
            operation = Operation::Load;
            let (version, roster) = match outcome {
                OperationOutcome::Stored { version, roster } => (version, roster),
                OperationOutcome::Conflict => continue,
                OperationOutcome::Failed(reason) => return Err(format!("the witness is unavailable: {reason}")),
            };

            let step = lock(&self.query).next(roster);
            match step {
                QueryStep::Write(roster) => operation = Operation::Replace { expected: version, roster },
                QueryStep::Wait => sleep(self.interval / 2).await,
                QueryStep::Found(addresses) if addresses.is_empty() => return Err("the witness lists no member".into()),
                QueryStep::Found(addresses) => return Ok(addresses),
            }
        }
        Err("none of the members that the witness lists is running on this database".into())
    }
}

async fn load(storage: &ControlStore) -> Result<OperationOutcome, StorageError> {
    let Some(Record { version, data, .. }) = storage.load(record()).await? else {
        return Ok(OperationOutcome::Stored { version: None, roster: Roster::default() });
    };
    let malformed =
        || OperationOutcome::Failed(format!("the record {} is malformed: stop all nodes and delete it", record()));
    Ok(Roster::decode(&data)
        .map_or_else(malformed, |roster| OperationOutcome::Stored { version: Some(version), roster }))
}

async fn replace(
    storage: &ControlStore,
    expected: Option<u64>,
    roster: Roster,
) -> Result<OperationOutcome, StorageError> {
    let version = version();
    storage.replace(record(), expected, Record { version, schema: 0, data: roster.encode().into() }).await?;
    Ok(OperationOutcome::Stored { version: Some(version), roster })
}
