//! The idempotency key of an [atomic call](crate::transaction::atomic).
//!
//! Rules 10 to 13 of that module say where its answers are stored. The copy of a refusal for the owner of the key is
//! skipped in a job, and if the owner is busy or down. The key may then still be accepted with other parts.
//!
//! After one grain is deleted, a duplicate finds the results in another. Its part may run again on the new grain, but
//! is undone, and its error is ignored. So a part can send a call that deletes its own grain. If a duplicate has found
//! the results and a later grain stays busy until the deadline, its error says that the call is stored.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::idempotency::IdempotencyKey;
use super::key_scope::scoped_key;
use crate::transaction::outcome::Verdict;
use crate::transaction::stored::commit::Rows;

/// The idempotency key of a call at one grain, in its two forms.
///
/// The *plain* form is that of a direct call, so reusing it with other parts fails. The *derived* form includes the
/// digest of all parts, so the keys of unrelated calls do not collide at a grain that they share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AtomicKeys {
    /// The form that this grain stores.
    pub own: IdempotencyKey,
    /// The form that it would store if the arguments had another order.
    pub other: IdempotencyKey,
    /// It is the same in each attempt, and differs for other calls.
    pub turn_id: [u8; 16],
    is_owner: bool,
}

impl AtomicKeys {
    /// Returns `None` if the key is too long. The owner stores the plain form.
    #[must_use]
    pub fn new(grain: &ClusterIdentity, method: &str, key: &str, digest: &[u8], is_owner: bool) -> Option<Self> {
        let plain = IdempotencyKey::new(grain, method, key, digest)?;
        let derived = IdempotencyKey::new(grain, method, &derived_key(key, digest), digest)?;
        let turn_id = derived.turn_id();
        let (own, other) = if is_owner { (plain, derived) } else { (derived, plain) };
        Some(Self { own, other, turn_id, is_owner })
    }

    /// The own key, which also stores its answer under the derived form. That is the same for any order of arguments.
    pub(crate) fn with_derived_form(&self) -> IdempotencyKey {
        let mut key = self.own.clone();
        key.derived_row = self.is_owner.then(|| self.other.row.clone());
        key
    }

    /// The rows in which the grains with these keys may have an answer.
    #[must_use]
    pub fn answer_rows(keys: &[Self]) -> Vec<Range<Bytes>> {
        keys.iter().flat_map(|keys| [keys.own.answer_row(), keys.other.answer_row()]).collect()
    }

    /// The answer to this call in those [rows](Self::answer_rows), or else whether the owner has one to another call.
    #[must_use]
    pub fn find_answer<E>(keys: &[Self], rows: &Rows) -> Option<Verdict<E>> {
        let verdict_of = |key: &IdempotencyKey| {
            rows.iter().find(|(row, _)| *row == key.row).map(|(_, answer)| key.verdict(answer.clone()))
        };
        let mut verdicts = keys.iter().flat_map(|keys| [&keys.own, &keys.other]).filter_map(verdict_of);
        let duplicate = verdicts.find(|verdict| matches!(verdict, Verdict::Duplicate(_)));
        duplicate.or_else(|| keys.iter().find_map(|keys| verdict_of(&keys.own)))
    }
}

/// The text of the derived form of a [key](AtomicKeys).
#[must_use]
pub fn derived_key(key: &str, digest: &[u8]) -> String {
    let digest = digest.first_chunk().copied().map_or(0, u128::from_be_bytes);
    scoped_key(&[("gristmill:atomic", &format!("{digest:032x}"))], key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_key_never_changes() {
        assert_eq!(derived_key("order-17", &[7; 16]), "\u{1}gristmill/scoped/6a5fbd2d36faffd2d2023599e520793f");
    }

    #[test]
    fn only_the_owner_shares_its_key_with_other_calls() {
        let keys = |digest, is_owner| {
            AtomicKeys::new(&ClusterIdentity::new("a", "x"), "add", "k", &[digest; 16], is_owner).unwrap()
        };
        assert_eq!(keys(1, true).own.answer_row(), keys(2, true).own.answer_row());
        assert_ne!(keys(1, false).own.answer_row(), keys(2, false).own.answer_row());
        assert_eq!(keys(1, true).other, keys(1, false).own);
        assert_eq!(keys(1, true).turn_id, keys(1, false).turn_id);
        assert_ne!(keys(1, true).turn_id, keys(2, true).turn_id);
    }
}
