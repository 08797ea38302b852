//! What is wrong with a value, and where.

use std::fmt;

/// Displayed as in `` `order.lines[0].count`: the value is less than the minimum of 1 ``.
pub(crate) struct Violation {
    path: String,
    problem: String,
    is_unknown_name: bool,
}

impl Violation {
    pub(super) fn new(problem: impl fmt::Display) -> Self {
        Self { path: String::new(), problem: problem.to_string(), is_unknown_name: false }
    }

    /// Marks a violation that a field or a variant with another name in responses would cause.
    pub(super) fn by_unknown_name(self) -> Self {
        Self { is_unknown_name: true, ..self }
    }

    pub(super) const fn is_unknown_name(&self) -> bool {
        self.is_unknown_name
    }

    pub(crate) fn in_member(mut self, key: &str) -> Self {
        self.path.insert_str(0, &format!(".{key}"));
        self
    }

    pub(super) fn in_item(mut self, index: usize) -> Self {
        self.path.insert_str(0, &format!("[{index}]"));
        self
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.path.strip_prefix('.').unwrap_or(&self.path), self.problem)
    }
}
