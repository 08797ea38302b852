//! A problem, and the facts from which it is detected.

use gristmill::ClusterIdentity;
use gristmill::report::{Failure, Level};
use serde_json::{Value, json};

use super::symptom::Symptom;
use crate::document::activity::{Hot, Running, Version};
use crate::document::calls::DurableCalls;
use crate::document::format::{level, time};
use crate::document::kinds::Kind;
use crate::document::members::Row;
use crate::document::storage::{Storage, StorageState};
use crate::view::ClusterView;

/// An error or a long pause counts as a problem for this many milliseconds.
pub(super) const RECENT_WINDOW: u64 = 30_000;

pub(in crate::document) struct Facts<'a> {
    pub(in crate::document) view: &'a ClusterView,
    pub(in crate::document) members: &'a [Row<'a>],
    pub(in crate::document) kinds: &'a [Kind<'a>],
    pub(in crate::document) storage: Option<&'a Storage<'a>>,
    pub(in crate::document) calls: Option<&'a DurableCalls>,
    pub(in crate::document) versions: &'a [Version<'a>],
    pub(in crate::document) hottest: &'a [Hot<'a>],
    pub(in crate::document) running: &'a [Running<'a>],
}

pub(in crate::document) struct Problem {
    pub(in crate::document) level: Level,
    /// Identifies the problem for programs, and never changes.
    condition: &'static str,
    about: &'static str,
    pub(super) who: String,
    pub(super) text: String,
    pub(super) since: Option<u64>,
    effect: String,
    see: Option<ClusterIdentity>,
    filter: Option<Value>,
    /// What it consists of. Without symptoms, it is never a consequence.
    pub(super) symptoms: Vec<Symptom>,
    /// The symptoms that it causes.
    pub(super) explained: Vec<Symptom>,
    pub(super) consequences: Vec<Problem>,
    pub(super) is_consequence: bool,
}

/// What a problem is about.
#[derive(Clone, Copy)]
pub(super) enum About<'a> {
    Member(&'a str),
    Kind(&'a str),
    Grain(&'a ClusterIdentity),
    Storage,
}

impl Facts<'_> {
    /// Uses the clock of the reporting node.
    pub(super) fn is_recent(&self, node: &str, failure: &Failure) -> bool {
        let now = self.view.nodes.get(node).map_or(self.view.at, |node| node.report.at);
        failure.outcome().is_failure() && now < failure.at + RECENT_WINDOW
    }

    /// A sentence to append to the effect of a problem that the storage backend may have caused, or nothing.
    pub(super) fn storage_cause(&self) -> &'static str {
        let reports = || self.view.reports().filter_map(|(_, node)| node.report.diagnostics.as_ref());
        match self.storage.map(|storage| storage.state) {
            None | Some(StorageState::Ok) => "",
            // The latency of an operation includes its wait for a thread.
            Some(StorageState::Slow) if reports().any(|it| it.short_of_cpu_since.is_some()) => "",
            Some(StorageState::Slow) => " The likely cause is the slow storage backend.",
            Some(StorageState::Failing | StorageState::Down) => " The likely cause is the failing storage backend.",
        }
    }
}

impl Problem {
    pub(super) fn new(level: Level, condition: &'static str, about: About<'_>, text: impl Into<String>) -> Self {
        let (about, who, see) = match about {
            About::Member(name) => ("member", name.into(), None),
            About::Kind(name) => ("kind", name.into(), None),
            About::Grain(grain) => ("grain", grain.to_string(), Some(grain.clone())),
            About::Storage => ("storage", "the storage backend".into(), None),
        };
        Self {
            level,
            condition,
            about,
            who,
            text: text.into(),
            since: None,
            effect: String::new(),
            see,
            filter: None,
            symptoms: Vec::new(),
            explained: Vec::new(),
            consequences: Vec::new(),
            is_consequence: false,
        }
    }

    pub(super) fn since(self, since: impl Into<Option<u64>>) -> Self {
        Self { since: since.into(), ..self }
    }

    pub(super) fn effect(self, effect: impl Into<String>) -> Self {
        Self { effect: effect.into(), ..self }
    }

    pub(super) fn see(self, grain: Option<&ClusterIdentity>) -> Self {
        Self { see: grain.cloned(), ..self }
    }

    pub(super) fn filter(self, filter: Value) -> Self {
        Self { filter: Some(filter), ..self }
    }

    pub(super) fn symptoms(mut self, symptoms: impl IntoIterator<Item = Symptom>) -> Self {
        self.symptoms.extend(symptoms);
        self
    }

    pub(super) fn explains(mut self, symptoms: impl IntoIterator<Item = Symptom>) -> Self {
        self.explained.extend(symptoms);
        self
    }

    /// Whether `who` is a name, whose case must not change at the start of a sentence.
    pub(super) fn has_name(&self) -> bool {
        self.about != "storage"
    }

    /// The consequences that do more than report the same work a second time.
    pub(super) fn distinct_consequences(&self) -> impl Iterator<Item = &Self> {
        let repeats = |it: &Self| match it.condition {
            "kind_fails" | "recent_errors" => self.condition == "failing_calls",
            other => other == "topic_backlog",
        };
        self.consequences.iter().filter(move |consequence| !repeats(consequence))
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "level": level(self.level),
            "condition": self.condition,
            "about": self.about,
            "who": self.who,
            "text": self.text,
            "since": self.since.map(time),
            "effect": self.effect,
            "see": self.see.as_ref().map(|grain| json!({ "kind": grain.kind, "name": grain.identity })),
            "filter": self.filter,
            "is_consequence": self.is_consequence,
            "consequences": self.consequences.iter().map(Self::json).collect::<Value>(),
        })
    }
}
