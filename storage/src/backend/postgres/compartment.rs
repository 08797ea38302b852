//! Groups transactions by what can slow them down: the application's statements, and the workers of Citus.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::{BitAnd, BitOr};

use crate::sql::Sql;

/// Requests of different compartments share neither a queue nor a transaction. The default is the library's own work
/// on one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Compartment {
    pub(super) sql: Option<Fingerprint>,
    pub(super) workers: Workers,
}

/// Identifies statements regardless of their literals and of the number of their values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Fingerprint(u64);

/// A set of up to 16 workers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Workers(u16);

impl Compartment {
    pub(super) const fn on(workers: Workers) -> Self {
        Self { sql: None, workers }
    }

    /// Returns whether nothing but one worker can delay a transaction.
    pub(super) const fn is_one_worker(self) -> bool {
        self.sql.is_none() && self.workers.0.is_power_of_two()
    }
}

impl Fingerprint {
    /// Stands for all statements that have been fast, which are batched together.
    pub(super) const FAST: Self = Self(0);
    pub(super) const SCRIPT: Self = Self(1);

    pub(super) fn of(sql: &Sql) -> Self {
        let mut hasher = DefaultHasher::new();
        let unquoted = sql.text().split('\'').step_by(2);
        for word in unquoted.flat_map(|text| text.split(|it: char| !it.is_alphanumeric() && it != '_')) {
            if word.starts_with(|it: char| !it.is_ascii_digit()) {
                word.hash(&mut hasher);
            }
        }
        Self(hasher.finish())
    }

    /// Ignores the order of the statements, and how often each occurs.
    pub(super) fn of_all(statements: &[Sql]) -> Self {
        let mut distinct: Vec<_> = statements.iter().map(Self::of).collect();
        distinct.sort_unstable();
        distinct.dedup();
        Self(distinct.iter().fold(0, |all, one| all ^ one.0))
    }
}

impl Workers {
    pub(super) const ALL: Self = Self(u16::MAX);

    pub(super) const fn one(number: usize) -> Self {
        Self(1 << (number % 16))
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn each(self) -> impl Iterator<Item = Self> {
        (0..16).map(Self::one).filter(move |worker| self.intersects(*worker))
    }
}

impl BitOr for Workers {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Workers {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl FromIterator<Self> for Workers {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().fold(Self::default(), Self::bitor)
    }
}
