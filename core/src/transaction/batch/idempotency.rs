//! Calls with an idempotency key. The commit of such a call stores its answer, which is returned to duplicates.
//!
//! A keyed call keeps its position in the mailbox during the lookup of its answer, so that no later call overtakes it.
//! One lookup covers all keyed calls in the mailbox, and a [`KeyFilter`] saves it for most new keys. Both are only
//! optimisations: the commit fails if the key already has an answer.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::iter::once;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::Message as _;

use super::key_filter::KeyFilter;
use crate::transaction::outcome::{Rejection, TurnOutcome, Verdict};
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::{MAX_KEY_BYTES, OriginalHashes, REVOKED, StoredAnswer, encoded, hash_128};
use crate::transaction::stored::keys::{self, Table};

/// An idempotency key, with the hash of its call's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The key of the answer's row.
    pub(crate) row: Bytes,
    /// A second row for the same answer: see `AtomicKeys::with_derived_form`.
    pub(crate) derived_row: Option<Bytes>,
    hash: u64,
    original: Option<OriginalHashes>,
    /// For [`StoredAnswer::refusals`], once its turn has ended.
    pub(crate) refusals: Vec<Bytes>,
}

/// What an activation knows about the stored answers of its grain.
#[derive(Debug, Default)]
pub(crate) struct AnswerLookups {
    /// The number of calls that have each key, during a lookup.
    asked: BTreeMap<Bytes, usize>,
    /// The results of the last lookup.
    found: BTreeMap<Bytes, LookupResult>,
    pub(crate) filter: KeyFilter,
}

#[derive(Debug)]
struct LookupResult {
    answer: Option<Bytes>,
    /// The number of calls that may still use it.
    calls: usize,
}

impl IdempotencyKey {
    /// Returns `None` if the key is too long.
    #[must_use]
    pub fn new(grain: &ClusterIdentity, method: &str, key: &str, message: &[u8]) -> Option<Self> {
        (key.len() + method.len() <= MAX_KEY_BYTES).then(|| Self {
            row: Table::Answers.key(grain, &[method.as_bytes(), &[0], key.as_bytes()]),
            derived_row: None,
            hash: Self::hash_of(message),
            original: None,
            refusals: Vec::new(),
        })
    }

    /// Adds the hashes of the text from which the message was re-encoded.
    #[must_use]
    pub fn with_original(self, original: Option<OriginalHashes>) -> Self {
        Self { original, ..self }
    }

    /// The id of the turn, which is the same in each attempt.
    #[must_use]
    pub fn turn_id(&self) -> [u8; 16] {
        hash_128(&[&self.row])
    }

    /// The range that contains only the row of its answer.
    #[doc(hidden)]
    #[must_use]
    pub fn answer_row(&self) -> Range<Bytes> {
        keys::only(self.row.clone())
    }

    /// The [`StoredAnswer::hash`] of a message.
    pub(crate) fn hash_of(message: &[u8]) -> u64 {
        StableHasher::mix(StableHasher::new().field(message).finish())
    }

    /// The rows that store its answer.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Bytes> {
        once(&self.row).chain(&self.derived_row)
    }

    /// The answer to store. None if the call may be attempted again.
    pub(crate) fn answer(&self, outcome: TurnOutcome, now: u64) -> Option<Bytes> {
        let answer =
            StoredAnswer { answered: now, hash: self.hash, original: self.original, ..StoredAnswer::default() };
        let answer = match outcome {
            TurnOutcome::Returned { name, data } => StoredAnswer { reply: name, data: (&data).into(), ..answer },
            TurnOutcome::Rejected(Rejection { code, message, details }) => {
                // An empty code stands for success.
                let error = if code.is_empty() { "FAILED_PRECONDITION".into() } else { code };
                let mut refusals = self.refusals.clone();
                if self.derived_row.is_some() {
                    // An operator's retry finds either row, and has to remove both.
                    refusals.extend(self.rows().cloned());
                }
                StoredAnswer { error, problem: message, details, refusals, ..answer }
            }
            TurnOutcome::Failed(_) | TurnOutcome::Interrupted => return None,
        };
        Some(encoded(&answer))
    }

    /// The reply to a duplicate.
    pub(crate) fn verdict<E>(&self, answer: Bytes) -> Verdict<E> {
        match StoredAnswer::decode(answer) {
            Ok(answer) if answer.error == REVOKED && answer.hash == 0 || self.is_same_call(&answer) => {
                Verdict::Duplicate(Box::new(answer))
            }
            Ok(_) => Verdict::KeyReused,
            Err(error) => {
                let problem = format!("the call has run, but its stored reply cannot be decoded: {error}");
                Verdict::Duplicate(Box::new(StoredAnswer {
                    error: "INTERNAL".into(),
                    problem,
                    ..StoredAnswer::default()
                }))
            }
        }
    }

    fn is_same_call(&self, answer: &StoredAnswer) -> bool {
        let is_same_message = self.hash == answer.hash;
        let Some((own, stored)) = self.original.zip(answer.original) else { return is_same_message };
        own.text == stored.text || (is_same_message && own.hidden == stored.hidden)
    }
}

impl AnswerLookups {
    pub(crate) fn has(&self, key: &IdempotencyKey) -> bool {
        self.found.contains_key(&key.row)
    }

    /// The answer to the same call that the last lookup has found.
    pub(crate) fn answer_to(&self, key: &IdempotencyKey) -> Option<Box<StoredAnswer>> {
        let stored = self.found.get(&key.row)?.answer.clone()?;
        if let Verdict::<()>::Duplicate(answer) = key.verdict(stored) { Some(answer) } else { None }
    }

    /// Forgets the last results, and returns the ranges to scan.
    pub(crate) fn begin(&mut self, keys: Vec<IdempotencyKey>) -> Vec<Range<Bytes>> {
        self.asked = BTreeMap::new();
        self.found = BTreeMap::new();
        for key in keys {
            *self.asked.entry(key.row).or_default() += 1;
        }
        self.asked.keys().cloned().map(keys::only).collect()
    }

    pub(crate) fn scanned(&mut self, rows: Rows) {
        let mut answers = BTreeMap::from_iter(rows);
        self.filter.scanned(&answers);
        for (row, calls) in take(&mut self.asked) {
            let answer = answers.remove(&row);
            self.found.insert(row, LookupResult { answer, calls });
        }
    }

    /// Takes a lookup result. A miss is valid only once, because the call then stores an answer.
    pub(crate) fn take(&mut self, key: &IdempotencyKey) -> Option<Option<Bytes>> {
        let LookupResult { answer, calls } = self.found.remove(&key.row)?;
        if answer.is_some() && calls > 1 {
            self.found.insert(key.row.clone(), LookupResult { answer: answer.clone(), calls: calls - 1 });
        }
        if self.found.is_empty() {
            // Free the map's last node.
            self.found = BTreeMap::new();
        }
        Some(answer)
    }
}
