//! Finds out from the storage backend what has become of a job's [open calls](OpenCall).

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::transaction::StoredAnswer;
use gristmill_core::transaction::job::{OpenCall, Step};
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
        let ranges = calls.iter().map(|call| call.key.answer_row()).collect();
        let mut answers = BTreeMap::from_iter(storage.first_rows_of_each(ranges, 1).await?);
        let mut outcomes = Self::default();
        for call in calls {
            match answers.remove(&call.key.answer_row().start).map(StoredAnswer::decode) {
                Some(Ok(answer)) if answer.error.is_empty() => outcomes.succeeded.push(call.record(&answer.data)),
                Some(_) => {}
                None => outcomes.unanswered.push(call),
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
