//! Finds out from the storage backend what has become of a job's [open calls](OpenCall).

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::transaction::job::{OpenCall, Step};
use gristmill_core::transaction::{IdempotencyKey, StoredAnswer};
use gristmill_storage::StorageError;
use prost::Message as _;
use tokio::time::{Instant, sleep_until};

use crate::node::store::Store;

/// How long a running call may take before it is revoked, which fails the commit of its target. A deletion waits this
/// long, and has to stay within the default deadline of its caller.
pub(super) const REVOCATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The first interval between two reads of the answers. It doubles.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A call that was refused or revoked is in neither list.
#[derive(Default)]
pub(super) struct CallOutcomes {
    /// The records of the calls that have taken effect.
    pub(super) succeeded: Vec<Step>,
    pub(super) unanswered: Vec<OpenCall>,
}

impl CallOutcomes {
    pub(super) async fn read(storage: &Store, calls: Vec<OpenCall>) -> Result<Self, StorageError> {
        let ranges = calls.iter().flat_map(OpenCall::keys).map(IdempotencyKey::answer_row).collect();
        let answers = BTreeMap::from_iter(storage.first_rows_of_each(ranges, 1).await?);
        let answer_to = |key: &IdempotencyKey| answers.get(&key.answer_row().start).cloned();
        let mut outcomes = Self::default();
        for call in calls {
            let success =
                call.keys().filter_map(answer_to).flat_map(StoredAnswer::decode).find(|it| it.error.is_empty());
            match success {
                Some(answer) => outcomes.succeeded.push(call.record(&answer.data)),
                None if answer_to(&call.key).is_none() => outcomes.unanswered.push(call),
                None => {}
            }
        }
        Ok(outcomes)
    }
}

/// Waits until all calls have an answer, or the deadline has passed.
pub(super) async fn await_answers(
    storage: &Store,
    mut calls: Vec<OpenCall>,
    deadline: Instant,
) -> Result<(), StorageError> {
    let mut interval = POLL_INTERVAL;
    while !calls.is_empty() && Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + interval)).await;
        calls = CallOutcomes::read(storage, calls).await?.unanswered;
        interval *= 2;
    }
    Ok(())
}
