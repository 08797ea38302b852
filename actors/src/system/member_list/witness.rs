//! The storage operations of [the witness](gristmill_core::membership::witness), for members and for clients.

use std::sync::atomic::{AtomicBool, Ordering};

use gristmill_core::Address;
use gristmill_core::membership::witness::{Operation, Outcome, Roster, record};
use gristmill_storage::internal::{Caller, version};
use gristmill_storage::{Record, StorageError};
use tokio::time::{Duration, Instant, sleep, timeout_at};

use crate::node::settings::Settings;
use crate::node::store::Store;

/// The storage backend of a node that uses it as the witness.
#[derive(Debug)]
pub(super) struct Witness {
    storage: Store,
    interval: Duration,
    timeout: Duration,
    /// A member has cleared a query of this client.
    is_verified: AtomicBool,
}

impl Witness {
    /// `None` if the node does not use the witness.
    pub(super) fn of(settings: &Settings) -> Option<Self> {
        let (storage, timing) = (settings.storage.clone().filter(|_| settings.witness)?, &settings.timing.membership);
        let (interval, timeout) = (timing.witness_interval(), timing.witness_timeout());
        Some(Self { storage, interval, timeout, is_verified: AtomicBool::new(false) })
    }

    pub(super) async fn perform(&self, operation: Operation) -> Outcome {
        let deadline = Instant::now() + self.timeout;
        let storage = self.storage.on_behalf_of(Caller { deadline: Some(deadline), ..Caller::default() });
        let performed = async {
            match operation {
                Operation::Load => load(&storage).await,
                Operation::Replace { expected, roster } => replace(&storage, expected, roster).await,
            }
        };
        match timeout_at(deadline, performed).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(StorageError::StaleWriter)) => Outcome::Conflict,
            Ok(Err(error)) => Outcome::Failed(error.to_string()),
            Err(_) => Outcome::Failed(format!("no response within {:?}", self.timeout)),
        }
    }

    /// The addresses of the members, for a client.
    ///
    /// A copy of a database lists the members of the original, so the first call sets a flag in the roster and waits
    /// for a member to clear it.
    pub(super) async fn addresses(&self) -> Result<Vec<Address>, String> {
        let (deadline, mut has_queried) = (Instant::now() + self.timeout, false);
        let mut operation = Operation::Load;
        while Instant::now() < deadline {
            match self.perform(std::mem::replace(&mut operation, Operation::Load)).await {
                Outcome::Failed(reason) => return Err(format!("the witness is unavailable: {reason}")),
                Outcome::Conflict => {}
                Outcome::Stored { roster, .. } if roster.members.is_empty() => {
                    return Err("the witness lists no member".into());
                }
                Outcome::Stored { roster, .. }
                    if self.is_verified.load(Ordering::Relaxed) || has_queried && !roster.is_queried =>
                {
                    self.is_verified.store(true, Ordering::Relaxed);
                    return Ok(roster.members.into_iter().map(|entry| entry.address).collect());
                }
                Outcome::Stored { roster, .. } if roster.is_queried => {
                    has_queried = true;
                    sleep(self.interval / 2).await;
                }
                Outcome::Stored { version, roster } => {
                    operation = Operation::Replace { expected: version, roster: Roster { is_queried: true, ..roster } };
                }
            }
        }
        Err("none of the members that the witness lists is running on this database".into())
    }
}

async fn load(storage: &Store) -> Result<Outcome, StorageError> {
    let Some(Record { version, data, .. }) = storage.load(&record()).await? else {
        return Ok(Outcome::Stored { version: None, roster: Roster::default() });
    };
    let malformed = || Outcome::Failed(format!("the record {} is malformed: stop all nodes and delete it", record()));
    Ok(Roster::decode(&data).map_or_else(malformed, |roster| Outcome::Stored { version: Some(version), roster }))
}

async fn replace(storage: &Store, expected: Option<u64>, roster: Roster) -> Result<Outcome, StorageError> {
    let version = version();
    storage.replace(&record(), expected, Some(Record { version, schema: 0, data: roster.encode().into() })).await?;
    Ok(Outcome::Stored { version: Some(version), roster })
}
