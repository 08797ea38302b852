//! What a problem consists of, and what it can cause.

use gristmill::ClusterIdentity;

/// Calls that wait or fail. A field that is `None` matches everything.
#[derive(Clone, Default)]
pub(super) struct Symptom {
    trouble: Option<Trouble>,
    kind: Option<String>,
    name: Option<String>,
    method: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Waiting,
    Failing,
}

impl Symptom {
    /// Covers every symptom, and only an outage of the whole cluster covers it.
    pub(super) fn of_cluster() -> Self {
        Self::default()
    }

    pub(super) fn of_kind(kind: &str) -> Self {
        Self { kind: Some(kind.into()), ..Self::default() }
    }

    pub(super) fn of_grain(grain: &ClusterIdentity) -> Self {
        Self { name: Some(grain.identity.clone()), ..Self::of_kind(&grain.kind) }
    }

    pub(super) fn method(self, method: &str) -> Self {
        Self { method: Some(method.into()), ..self }
    }

    pub(super) fn waiting(self) -> Self {
        Self { trouble: Some(Trouble::Waiting), ..self }
    }

    pub(super) fn failing(self) -> Self {
        Self { trouble: Some(Trouble::Failing), ..self }
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        (self.trouble.is_none() || self.trouble == other.trouble)
            && (self.kind.is_none() || self.kind == other.kind)
            && (self.name.is_none() || self.name == other.name)
            && (self.method.is_none() || self.method == other.method)
    }
}
