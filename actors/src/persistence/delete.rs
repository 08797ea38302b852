//! Deletion of a grain through its reference.
//!
//! The request normally goes to the grain's activation. If there can be none, a node with a storage backend deletes the
//! data itself. If it does not host the kind, it scans the kind's indexes for the grain's entries.
//!
//! A client's topology has no leaving members, so it may delete the data while the kind's last host is still leaving.
//! An activation there then ends as it does after a late commit.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::request::Unresolved;
use gristmill_core::transaction::job::Jobs;
use gristmill_messages::{ActivationEpoch, ActivationId};
use tokio::sync::oneshot;

use super::{Caller, Driver};
use crate::call::request_error::{RequestError, Undelivered};
use crate::call::storage_error::read_error;
use crate::call::{Envelope, Reply, ReplyTo, Reserved, Unanswered};
use crate::node::Work;
use crate::node::store::Store;
use crate::request::GrainRef;
use crate::runtime::boxed::BoxFuture;

/// How admission control treats a deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletionClass {
    Call,
    Background,
}

impl DeletionClass {
    /// The message of [`Reserved::Delete`], which is a `BoolValue`. Version 0.1.4 ignores it.
    fn message(self) -> Bytes {
        prost::Message::encode_to_vec(&(self == Self::Background)).into()
    }
}

impl GrainRef {
    /// Deletes all stored data of this grain, like [`Turn::delete_grain`](crate::Turn::delete_grain). The deletion is
    /// queued behind the calls that the grain has already received.
    ///
    /// A member can also delete a grain whose `on_activate` fails, or whose kind no member hosts; a client without a
    /// storage backend cannot. A [hosted actor](crate::Kind::actor) rejects the deletion.
    ///
    /// On a member, the deletion fails while the last host of the kind is leaving, because the grain may still be
    /// there.
    ///
    /// # Errors
    /// See [`RequestError`]. It is safe to retry.
    pub async fn delete(&self) -> Result<(), RequestError> {
        self.delete_as(DeletionClass::Call).await
    }

    #[inline(never)]
    pub(super) fn delete_as(&self, class: DeletionClass) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            let error =
                match self.without_key().idempotent().request_encoded(Reserved::Delete.name(), class.message()).await {
                    Ok(_) => return Ok(()),
                    Err(error) => error,
                };
            let Some(storage) = self.cluster().storage() else { return Err(error) };
            let view = &self.cluster().current_node().view;
            match &error {
                RequestError::UnknownKind { .. } if !view.has_running_host(&self.identity().kind) => {
                    self.delete_from(storage, class).await
                }
                RequestError::NotDelivered {
                    reason: Undelivered::Unresolved(Unresolved::ActivationFailed(_)), ..
                } => {
                    self.delete_from(storage, class).await?;
                    // Its member may keep a moved state for the next attempt.
                    self.deactivate().await
                }
                // Only an activation can tell which jobs are complete, so a grain with jobs waits for one.
                RequestError::NotDelivered { reason: Undelivered::Unresolved(Unresolved::Unavailable(_)), .. }
                    if self.has_no_jobs(&storage).await =>
                {
                    self.delete_from(storage, class).await?;
                    // The failure may have passed in the meantime.
                    self.deactivate().await
                }
                _ => Err(error),
            }
        })
    }

    async fn has_no_jobs(&self, storage: &Store) -> bool {
        let (range, _) = Jobs::rows(self.identity());
        storage.first_rows(range, 1).await.is_ok_and(|rows| rows.is_empty())
    }

    /// Deletes a grain that cannot be activated.
    async fn delete_from(&self, storage: Store, class: DeletionClass) -> Result<(), RequestError> {
        let admission = &self.cluster().current_node().admission;
        let _permit = match class {
            DeletionClass::Call => None,
            DeletionClass::Background => admission.acquire(Work::erasure(&self.identity().kind, None), 0).await,
        };
        // No activation has this id. If one starts concurrently, the record's version detects the conflict.
        let activation = (ActivationId::new(NonZeroU64::MAX), ActivationEpoch::default());
        let grain = Arc::new(self.identity().clone());
        let driver = Arc::new(Driver::new(storage, self.cluster().clone(), grain, activation));
        driver.begin_deletion();
        let prepared = driver.prepare_exclusive().await.map_err(|error| read_error(error).into());

        let (caller, answer) = oneshot::channel();
        driver.end_turn(
            Caller { reply: ReplyTo::local(caller), ..Caller::default() },
            prepared.and(Reply::empty()),
            None,
        );
        match answer.await.map(|answer| answer.map_err(|unanswered| *unanswered)) {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Unanswered::Rejected(error))) => Err(RequestError::Rejected(error)),
            Ok(Err(Unanswered::Failed(_))) | Err(_) => {
                Err(RequestError::UnknownOutcome { detail: "the node has stopped".into() })
            }
        }
    }
}

impl Driver {
    pub(crate) fn work_of_deletion<'a>(&'a self, message: &'a Envelope) -> Work<'a> {
        let is_background = message.data.decode::<bool>().unwrap_or_default();
        if is_background {
            Work::erasure(&self.grain().kind, message.origin.deadline)
        } else {
            self.backend.work_of(message)
        }
    }

    /// Makes the running turn delete the grain, and begins one if there is none.
    pub(crate) fn begin_deletion(&self) {
        self.pipeline.begin_turn();
        self.pipeline.turn(|turn| turn.transaction.delete_grain(Vec::new()));
    }
}
