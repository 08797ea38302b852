//! Atomic calls: several grains change together, or not at all.
//!
//! The call travels along its grains. Each runs its method, its *part*, and passes its [`Write`] to the next grain
//! instead of to the backend. The last one commits them all, and the answer travels back. There is no coordinator, lock
//! table or prepared record: for a [`Machine`](super::Machine), a part is an exclusive turn with a slow backend.
//!
//! ```text
//!  caller ──► alice ──write of alice──► bob ──both writes──► backend
//!         ◄──       ◄──────answer──────     ◄──────────────
//! ```
//!
//! # Guarantees
//! Atomic calls, including their reads and refusals, are strictly serializable with each other and with committed
//! turns. No read misses an acknowledged call. After a crash, a plain read may miss one that is not acknowledged yet,
//! as it may miss any late commit.
//!
//! # Rules
//! 1. Grains are visited in one [`order`], so atomic calls cannot deadlock each other. The caller first activates them
//!    together, so that none is held while another loads.
//! 2. A part [begins](super::Machine::may_begin_part) when its grain's earlier commits and flushes are stored. No other
//!    turn begins until it ends. A later part may pass the atomic calls that are queued ahead of it.
//! 3. Once the write of a change has left, reads wait for its outcome.
//! 4. If any part is a change, every part replaces its version, even a read (a *condition*). A part without a
//!    record requires that there is none, and adds a [receipt](super::recovery) that it can fence.
//! 5. The last grain stores all writes in one transaction, in the [order of the arguments](CommitOrder).
//! 6. A grain passes success back only while its activation lasts and its member holds the lease. Otherwise its next
//!    activation may have loaded the old state, so the outcome counts as unknown. The driver checks this.
//! 7. After a definite answer without a commit, each grain undoes its part, and checks on the way back that its
//!    activation is not stale. Otherwise a result or a refusal could rest on an outdated state.
//! 8. A grain waits only for a [limit](WaitLimit) until the next one begins its part, and only while its own caller
//!    waits. It then *cancels* the attempt: the next grain aborts it, unless it has [passed it on](Stage). No message
//!    that may have arrived is resent. The caller retries an aborted attempt, and one with an unknown outcome only if
//!    that is safe.
//! 9. Without a definite answer, a grain whose write has left [fences](super::recovery) it. If the fence is stored, the
//!    attempt is aborted. If the write is stored, success still needs the answer of the later grains.
//! 10. Each grain adds the answer to the idempotency key to its write, and the last one [fills it in](complete). So a
//!     grain that is deleted takes only its own copy with it. The first grain stores a refusal by itself, and the
//!     caller copies that to the owner of the key.
//! 11. A duplicate commits nothing, but visits all grains under rule 7, since one may have missed the commit.
//! 12. The grain of the caller's first argument [owns the key](owns_key), and the others store a
//!     [derived one](super::AtomicKeys). A grain looks up both forms, because a duplicate may have its arguments in
//!     another order. If the grain that stores refusals has no record, it always stores the derived form too.
//! 13. The error of a method counts only if no later grain [has an answer](super::AtomicKeys::find_answer) to the key.
//!     Otherwise the attempt continues as a duplicate.
//!
//! `actors/src/request/atomic.rs` follows a call through the files that apply these rules.

#[cfg(test)]
mod tests;
mod visit;
mod wait;

use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

pub use self::visit::{Answer, Mode, PartOptions, PassBack, Returned, owns_key};
pub use self::wait::{Stage, WaitLimit, wait_limit};
use super::stored::commit::{RowChange, Write};
use super::stored::format::{StoredAnswer, encoded, hash_128};
use super::stored::keys::Table;

/// The number of grains in one call. Each of them waits for all later ones.
pub const MAX_PARTS: usize = 16;

/// The order of the writes in the commit, and with it that of their SQL statements and durable calls.
#[derive(Debug, PartialEq, Eq)]
pub struct CommitOrder {
    /// The position of each argument among the visits.
    pub positions: Vec<usize>,
    /// If the database rejects a statement, the commit is repeated in the order of the visits. Version 0.1.4 uses only
    /// that, so a program may depend on it.
    pub retries_in_visit_order: bool,
}

/// Why these grains cannot form an atomic call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidParts {
    /// There are more than [`MAX_PARTS`].
    #[error(
        "it has {0} parts, but the limit is {MAX_PARTS}: read in several calls, or change the others by durable calls"
    )]
    TooMany(usize),
    /// This grain has several parts.
    #[error("it has several parts for {0}: give that grain one method that does all of them")]
    Repeated(ClusterIdentity),
}

/// Why a turn cannot be a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPart {
    /// A fence could not keep a deletion from being stored after the grain is created again.
    #[error("it deletes its grain: send the deleting call with `turn.send`")]
    Deletes,
    /// The caller's program knows the method as a read.
    #[error("it was sent as a read, but is a change on this member: deploy the same version of the grain everywhere")]
    ChangesInRead,
}

impl CommitOrder {
    /// Takes the result of [`order`], which is empty if a member of version 0.1.4 has sent or forwarded the call.
    #[must_use]
    pub fn new<S>(writes: &[Write<S>], arguments: &[u32]) -> Self {
        let mut positions = Vec::from_iter(0..writes.len());
        positions.sort_by_key(|position| arguments.get(*position));
        let has_statements = |position: &&usize| writes.get(**position).is_some_and(|it| !it.statements.is_empty());
        let retries_in_visit_order = !positions.iter().filter(has_statements).is_sorted();
        Self { positions, retries_in_visit_order }
    }
}

/// Returns the indexes of the grains in the order of their visits: by the bytes of the kind, and then of the name.
///
/// # Errors
/// A grain occurs twice, or there are too many.
pub fn order(grains: &[&ClusterIdentity]) -> Result<Vec<usize>, InvalidParts> {
    if grains.len() > MAX_PARTS {
        return Err(InvalidParts::TooMany(grains.len()));
    }
    let mut sorted: Vec<_> = grains.iter().copied().enumerate().collect();
    sorted.sort_unstable_by_key(|(_, grain)| (&grain.kind, &grain.identity));
    for pair in sorted.windows(2) {
        if let [(_, one), (_, next)] = pair
            && one == next
        {
            return Err(InvalidParts::Repeated(ClusterIdentity::clone(one)));
        }
    }
    Ok(sorted.into_iter().map(|(index, _)| index).collect())
}

/// The message by which calls with one idempotency key are compared. It takes the grain, the method and the canonical
/// arguments of each part, in the order of the visits.
#[must_use]
pub fn digest<'a>(parts: impl Iterator<Item = (&'a ClusterIdentity, &'a str, &'a [u8])>) -> [u8; 16] {
    let fields = parts.flat_map(|(grain, method, arguments)| {
        [grain.kind.as_bytes(), grain.identity.as_bytes(), method.as_bytes(), arguments]
    });
    hash_128(&Vec::from_iter(fields))
}

/// Returns the reply, which is the JSON array of the results, and puts it into the answers that the writes store.
pub fn complete<S>(writes: &mut [Write<S>], results: &[Bytes]) -> Bytes {
    let reply = Bytes::from([b"[", &*results.join(&b','), b"]"].concat());
    for (key, change) in writes.iter_mut().flat_map(|write| &mut write.rows) {
        if let RowChange::Add(value) = change
            && Table::Answers.has(key)
            && let Ok(answer) = StoredAnswer::decode(value.clone())
            // A receipt has no hash.
            && answer.hash != 0
        {
            *value = encoded(&StoredAnswer { data: reply.clone(), ..answer });
        }
    }
    reply
}
