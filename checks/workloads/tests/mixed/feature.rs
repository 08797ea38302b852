//! What a feature contributes to the workload.

use futures_util::future::BoxFuture;

use crate::caller::Caller;
use crate::history::History;
use crate::setup::Setup;

pub(crate) struct Feature {
    /// A run draws from a random subset of these. They run concurrently and under faults, on the client or a member.
    pub(crate) operations: &'static [Operation],
    /// Each runs once on the client, after the cluster has settled and its unfinished work was read.
    pub(crate) final_operations: &'static [Operation],
    pub(crate) rules: &'static [Rule],
    /// What a few hundred seeds must count at least once, besides the operations.
    pub(crate) expected_counts: &'static [&'static str],
}

pub(crate) struct Operation {
    pub(crate) name: &'static str,
    /// Its relative frequency in a run that enables it.
    pub(crate) weight: usize,
    /// One in this many runs enables it.
    pub(crate) rarity: usize,
    pub(crate) clusters: Clusters,
    pub(crate) run: fn(Caller) -> BoxFuture<'static, ()>,
}

/// Where an operation runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clusters {
    WithDatabase,
    WithoutDatabase,
    All,
}

pub(crate) struct Rule {
    pub(crate) name: &'static str,
    pub(crate) check: fn(&History) -> Verdict,
}

/// The error describes a violation.
pub(crate) type Verdict = Result<(), String>;

impl Operation {
    pub(crate) const fn weight(self, weight: usize) -> Self {
        Self { weight, ..self }
    }

    pub(crate) const fn rarity(self, rarity: usize) -> Self {
        Self { rarity, ..self }
    }

    pub(crate) const fn on(self, clusters: Clusters) -> Self {
        Self { clusters, ..self }
    }

    pub(crate) fn suits(&self, setup: Setup) -> bool {
        self.clusters == Clusters::All || setup.has_database() == (self.clusters == Clusters::WithDatabase)
    }
}

/// Makes an [`Operation`] of an `async fn(Caller)`.
macro_rules! operation {
    ($function:ident) => {
        $crate::feature::Operation {
            name: concat!("operation: ", stringify!($function)),
            weight: 1,
            rarity: 2,
            clusters: $crate::feature::Clusters::WithDatabase,
            run: |caller| Box::pin($function(caller)),
        }
    };
}

/// Makes a [`Rule`] of each `fn(&History) -> Verdict`.
macro_rules! rules {
    ($($function:ident),* $(,)?) => {
        &[$($crate::feature::Rule { name: stringify!($function), check: $function }),*]
    };
}

/// Returns a violation unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+));
        }
    };
}

pub(crate) use {ensure, operation, rules};
