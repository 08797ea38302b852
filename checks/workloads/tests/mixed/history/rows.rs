//! Follows each row from the commit that writes it to the one that removes or overwrites it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use gristmill::storage::RowChange;
use gristmill_core::transaction::Rows;

use super::commits::AppliedCommit;
use crate::recorder::Moment;

pub(crate) struct RowVersion {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) written: Moment,
    pub(crate) removed: Option<Moment>,
}

/// In the order of their commits. `remaining` is what the database holds after the last one.
pub(super) fn all_versions(commits: &[AppliedCommit], remaining: &Rows) -> Vec<RowVersion> {
    let changed = commits.iter().flat_map(|commit| &commit.sent.commit.rows).map(|(key, _)| key);
    let mut keys: BTreeSet<_> = changed.chain(remaining.iter().map(|(key, _)| key)).cloned().collect();

    let mut versions: Vec<RowVersion> = Vec::new();
    let mut current: BTreeMap<Bytes, usize> = BTreeMap::new();
    for commit in commits {
        for (key, change) in &commit.sent.commit.rows {
            let key = match change {
                RowChange::Append(_) => take_appended_key(&mut keys, key),
                _ => key.clone(),
            };
            if let Some(index) = current.remove(&key) {
                versions[index].removed = Some(commit.at);
            }
            if let RowChange::Add(value) | RowChange::Append(value) | RowChange::Set(value) = change {
                current.insert(key.clone(), versions.len());
                versions.push(RowVersion { key, value: value.clone(), written: commit.at, removed: None });
            }
        }
    }
    versions
}

/// A commit does not show the number that the database appends. But the numbers ascend, and each is in a key that is
/// removed later or remains.
fn take_appended_key(keys: &mut BTreeSet<Bytes>, prefix: &Bytes) -> Bytes {
    let mut candidates = keys.range(prefix.clone()..).take_while(|key| key.starts_with(prefix));
    let key = candidates.find(|key| key.len() == prefix.len() + size_of::<u64>());
    let key = key.expect("only a commit removes a row").clone();
    keys.remove(&key);
    key
}
