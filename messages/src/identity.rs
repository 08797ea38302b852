use alloc::string::String;
use core::fmt;

use crate::cluster::ClusterIdentity;
use crate::hash::StableHasher;

/// Why a [`ClusterIdentity`] is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidIdentity {
    /// The kind is empty.
    #[error("the kind is empty")]
    EmptyKind,
    /// The identity is empty.
    #[error("the identity is empty")]
    EmptyIdentity,
    /// The kind or the identity contains a NUL character, which databases reject.
    #[error("the kind or the identity has a NUL character")]
    Nul,
    /// Kind and identity together exceed [`ClusterIdentity::MAX_BYTES`].
    #[error("kind and identity have {0} bytes; the limit is {max}", max = ClusterIdentity::MAX_BYTES)]
    TooLong(usize),
}

impl ClusterIdentity {
    /// The maximum combined length of kind and identity, in bytes.
    pub const MAX_BYTES: usize = 1024;

    /// The grain `identity` of `kind`.
    pub fn new(kind: impl Into<String>, identity: impl Into<String>) -> Self {
        Self { kind: kind.into(), identity: identity.into() }
    }

    /// Checks both parts.
    ///
    /// # Errors
    /// See [`InvalidIdentity`].
    pub fn validate(&self) -> Result<(), InvalidIdentity> {
        let bytes = self.kind.len().saturating_add(self.identity.len());
        if self.kind.is_empty() {
            Err(InvalidIdentity::EmptyKind)
        } else if self.identity.is_empty() {
            Err(InvalidIdentity::EmptyIdentity)
        } else if bytes > Self::MAX_BYTES {
            Err(InvalidIdentity::TooLong(bytes))
        } else if self.kind.contains('\0') || self.identity.contains('\0') {
            Err(InvalidIdentity::Nul)
        } else {
            Ok(())
        }
    }

    /// The placement key, which is the same on every member.
    #[must_use]
    pub fn stable_hash(&self) -> u64 {
        StableHasher::new().field(self.kind.as_bytes()).field(self.identity.as_bytes()).finish()
    }
}

impl<K: Into<String>, I: Into<String>> From<(K, I)> for ClusterIdentity {
    fn from((kind, identity): (K, I)) -> Self {
        Self::new(kind, identity)
    }
}

impl From<&Self> for ClusterIdentity {
    fn from(identity: &Self) -> Self {
        identity.clone()
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_identity_is_refused() {
        assert_eq!(ClusterIdentity::new("", "a").validate(), Err(InvalidIdentity::EmptyKind));
        assert_eq!(ClusterIdentity::new("a", "").validate(), Err(InvalidIdentity::EmptyIdentity));
        let long = "x".repeat(ClusterIdentity::MAX_BYTES);
        assert_eq!(ClusterIdentity::new("k", long).validate(), Err(InvalidIdentity::TooLong(1025)));
        assert_eq!(ClusterIdentity::new("k", "a\0b").validate(), Err(InvalidIdentity::Nul));
        assert_eq!(ClusterIdentity::new("greeter", "alice").validate(), Ok(()));
    }
}
