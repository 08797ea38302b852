//! The error that a failed check returns.

use std::fmt;

use gristmill_core::Timestamp;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The simulated time of the violation.
    pub at: Timestamp,
    /// The name of the rule.
    pub rule: &'static str,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} violated at {:?}: {}", self.rule, self.at, self.what)
    }
}

impl std::error::Error for Violation {}
