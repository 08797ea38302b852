//! Scopes of idempotency keys. The sender derives one key from the caller's key and its scope, so that members need
//! not know about scopes.

use alloc::format;
use alloc::string::String;

use sha2::{Digest as _, Sha256};

/// Begins each derived key. An HTTP header cannot contain its first character.
const PREFIX: &str = "\u{1}gristmill/scoped/";

/// Returns the key that is sent for `key` in a scope, which consists of sorted names with their values.
///
/// A key without a scope is unchanged, unless it imitates a derived one. The hash is cryptographic, because callers
/// choose their keys and often their names.
#[must_use]
pub fn scoped_key(scope: &[(&str, &str)], key: &str) -> String {
    if scope.is_empty() && !key.starts_with(PREFIX) {
        return key.into();
    }
    let mut hasher = Sha256::new();
    for field in scope.iter().flat_map(|(name, value)| [*name, *value]).chain([key]) {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    let hash = hasher.finalize().first_chunk().copied().map_or(0, u128::from_be_bytes);
    format!("{PREFIX}{hash:032x}")
}
