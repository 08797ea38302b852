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
//! 1. Grains are visited in one [`order`], so atomic calls cannot deadlock each other.
//! 2. A part [begins](super::Machine::may_begin_part) when its grain's earlier commits and flushes are stored. No other
//!    turn begins until it ends.
//! 3. Once a write has left, reads wait for its outcome.
//! 4. If any part is a change, every part replaces its version, even a read. A grain without a record gets an empty
//!    one, because PostgreSQL does not lock a missing row, which would allow write skew.
//! 5. The last grain stores all writes in one transaction.
//! 6. A grain passes success back only while its activation lasts and its member holds the lease. Otherwise its next
//!    activation may have loaded the old state, so the outcome counts as unknown. The driver checks this.
//! 7. After a definite answer without a commit, each grain undoes its part, and checks on the way back that its
//!    activation is not stale. Otherwise a result or a refusal could rest on an outdated state.
//! 8. A grain waits for the next one only for a [limit](WaitLimit), and never resends a message that may have
//!    arrived. The caller retries an aborted attempt, and one with an unknown outcome only if that is safe.
//! 9. After that limit or an unknown outcome, a grain whose write has left [fences](super::recovery) it. If the fence
//!    is stored, the attempt is aborted. If the write is stored, success still needs the answer of the later grains.
//! 10. The first grain and each that changes add the answer to the idempotency key to their writes, and the last one
//!     [fills it in](complete). So a grain that is deleted takes only its own copy with it. The first grain stores a
//!     refusal by itself.
//! 11. A duplicate commits nothing, but visits all grains under rule 7, since one may have missed the commit.
//! 12. The grain of the caller's first argument owns the key, and the others store a
//!     [derived one](super::AtomicKeys). A grain looks up both forms, because a duplicate may have its arguments in
//!     another order.

#[cfg(test)]
mod tests;
mod visit;

use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

pub use self::visit::{Answer, KeyRole, Mode, Part, PassBack, Place, Returned};
use super::stored::commit::{RowChange, Write};
use super::stored::format::{StoredAnswer, encoded, hash_128};
use super::stored::keys::Table;

/// The number of grains in one call. Each of them waits for all later ones.
pub const MAX_PARTS: usize = 16;

/// How long a grain waits for the next one in the first attempt, in milliseconds.
const FIRST_WAIT_LIMIT: u64 = 250;

/// The next grain may wait for the commits of earlier calls, and then for that of this one.
const AWAITED_COMMITS: u64 = 4;

/// The wait of a grain for the next one, in milliseconds. The time that the backend takes does not count towards the
/// [`wait_limit`], because a fence and another attempt would only add to its load.
#[derive(Debug, Clone, Copy)]
pub struct WaitLimit {
    limit: u64,
    /// What the deadline allows.
    max: u64,
    waited: u64,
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

impl WaitLimit {
    /// The arguments are those of [`wait_limit`].
    #[must_use]
    pub fn new(attempt: u32, remaining: u64) -> Self {
        Self { limit: wait_limit(attempt, remaining), max: wait_limit(u32::MAX, remaining), waited: 0 }
    }

    /// How long to wait before asking again, given the recent latency of commits. `None` if the limit is reached.
    #[must_use]
    pub fn next_step(&self, commit_latency: u64) -> Option<u64> {
        let limit = (self.limit + AWAITED_COMMITS * commit_latency).min(self.max);
        (self.waited < limit).then(|| (limit - self.waited).min(FIRST_WAIT_LIMIT / 2))
    }

    /// Records a step. The backend `has_stalled` if it had commits in flight, and has completed none.
    pub const fn waited(&mut self, time: u64, has_stalled: bool) {
        self.waited += time;
        if has_stalled {
            self.limit += time;
        }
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

/// How many milliseconds a grain waits for the next one. It quadruples with each attempt, counted from 1, because
/// a slow part must first finish its abandoned run. A quarter of the `remaining` time is kept for the fence, so that
/// the caller learns the outcome.
#[must_use]
pub fn wait_limit(attempt: u32, remaining: u64) -> u64 {
    let grown = FIRST_WAIT_LIMIT << (2 * attempt.saturating_sub(1).min(16));
    grown.min(remaining - remaining / 4)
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
        {
            *value = encoded(&StoredAnswer { data: reply.clone(), ..answer });
        }
    }
    reply
}
