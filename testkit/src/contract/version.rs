//! What one version of a grain stores and exchanges. Its serialized form is part of the contract file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::constraints::Constraints;
use super::shape::{Shape, Types, is_default};

/// The path of the state, with which all paths begin. Findings show the name of the grain instead.
pub(super) const STATE: &str = "Self";
pub(super) const NAME: &str = "Self.name()";
pub(super) const QUEUES: &str = "Self queues";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) kind: String,
    pub(super) name: Shape,
    /// `None` for `#[grain(memory)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) state: Option<State>,
    /// The state of a `#[grain(memory, movable)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) moved_state: Option<Shape>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) collections: BTreeMap<String, Collection>,
    /// The key type of each index.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) indexes: BTreeMap<String, Shape>,
    pub(super) methods: BTreeMap<String, Method>,
    pub(super) types: Types,
    /// `None` if 0.1.2 has recorded the version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) details: Option<Details>,
    /// The Rust types of the topics and metadata keys that cannot be described.
    #[serde(skip)]
    pub(super) without_schema: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Details {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) topics: BTreeMap<String, Topic>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) metadata: BTreeMap<String, Shape>,
    /// By job and name.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) steps: BTreeMap<String, BTreeMap<String, Step>>,
    /// The sorted methods of the parts of each atomic step, by job and name. `None` if 0.1.4 or an earlier version has
    /// recorded the details. Such a step is in `steps` only if the test states its result.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) atomic_steps: Option<BTreeMap<String, BTreeMap<String, Vec<String>>>>,
    /// `None` without named queues, or if 0.1.5 or an earlier version has recorded the details.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) queues: Option<QueueNames>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) self_only: BTreeSet<String>,
    /// Of the name, and of the arguments of the methods that a gateway may serve.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) constraints: Constraints,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) behaviour: Behaviour,
}

/// It has named types of its own, so that the rest of a version is what 0.1.5 has recorded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct QueueNames {
    pub(super) name: Shape,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) types: Types,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) message: Shape,
    pub(super) is_durable: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Step {
    /// `None` unless the test states it.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) result: Option<Shape>,
}

/// What the [`Details`] say about a step.
#[derive(Clone, Copy, Default)]
pub(super) struct KnownStep<'a> {
    pub(super) result: Option<&'a Shape>,
    pub(super) parts: Option<&'a [String]>,
}

/// What the types do with generated values, by path. Values are JSON texts, because a merge patch has no `null`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Behaviour {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) defaults: BTreeMap<String, DefaultValue>,
    /// The values that are not written as they were read.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) conversions: BTreeMap<String, BTreeMap<String, Conversion>>,
    /// The places that accept none of the values, so that nothing is known about their parts.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) rejected: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DefaultValue {
    Varies,
    /// The field omits its default, which is none of the values that were tried.
    Uncommon,
    #[serde(untagged)]
    Json(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Conversion {
    Rejected,
    Becomes(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    #[serde(rename = "type")]
    pub(super) shape: Shape,
    pub(super) schema: u32,
    pub(super) reads_schema: u32,
    /// Whether top-level fields that this version does not know are written back.
    pub(super) keeps_unknown_fields: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Collection {
    pub(super) key: Shape,
    pub(super) row: Shape,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Method {
    pub(super) access: Access,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) arguments: BTreeMap<String, Shape>,
    /// Of a stream, the type of its items.
    pub(super) result: Shape,
    #[serde(default = "never", skip_serializing_if = "is_never")]
    pub(super) refusal: Shape,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Access {
    Read,
    Change,
    Stream,
    Job,
}

/// A type that is stored or sent as JSON.
pub(super) struct Root<'a> {
    pub(super) path: String,
    pub(super) shape: &'a Shape,
    /// Whether its values may outlive the next version.
    pub(super) is_stored: bool,
}

impl Version {
    pub(super) fn roots(&self) -> Vec<Root<'_>> {
        let stored = |path, shape| Root { path, shape, is_stored: true };
        let mut roots = vec![stored(NAME.to_owned(), &self.name)];
        if let Some(state) = &self.state {
            roots.push(stored(STATE.to_owned(), &state.shape));
        }
        if let Some(shape) = &self.moved_state {
            roots.push(Root { path: STATE.to_owned(), shape, is_stored: false });
        }
        roots.extend(self.collections.iter().map(|(name, it)| stored(collection_path(name), &it.row)));
        for (name, method) in &self.methods {
            let is_stored = method.access.is_stored();
            for (argument, shape) in &method.arguments {
                roots.push(Root { path: argument_path(name, argument), shape, is_stored });
            }
            roots.push(Root { path: result_path(name), shape: &method.result, is_stored: false });
            roots.push(Root { path: refusal_path(name), shape: &method.refusal, is_stored: false });
        }
        if let Some(details) = &self.details {
            roots.extend(details.roots());
        }
        roots
    }

    /// The parts that are the same in every run. A default may depend on the environment.
    pub(super) fn reproducible(&self) -> Self {
        let details = self.details.clone().map(|details| Details { behaviour: Behaviour::default(), ..details });
        Self { details, without_schema: BTreeSet::new(), ..self.clone() }
    }

    pub(super) fn has_atomic_steps(&self) -> bool {
        self.details.as_ref().and_then(|details| details.atomic_steps.as_ref()).is_some_and(|jobs| !jobs.is_empty())
    }

    /// A version whose grains are named like the queues of this one, so that the rules for names apply.
    pub(super) fn named_like_queues(&self) -> Option<Self> {
        let QueueNames { name, types } = self.details.as_ref()?.queues.clone()?;
        Some(Self { name, types, details: None, ..self.clone() })
    }

    /// What 0.1.5 has recorded for the same code.
    pub(super) fn without_queues(&self) -> Self {
        let details = self.details.clone().map(|details| Details { queues: None, ..details });
        Self { details, ..self.clone() }
    }

    /// The same for 0.1.4.
    pub(super) fn without_atomic_steps(&self) -> Self {
        let details = self.details.clone().map(|details| Details { atomic_steps: None, queues: None, ..details });
        Self { details, ..self.clone() }
    }
}

impl Details {
    /// All steps of a job, including the atomic ones.
    pub(super) fn steps_of(&self, job: &str) -> BTreeMap<&str, KnownStep<'_>> {
        let mut steps = BTreeMap::<_, KnownStep<'_>>::new();
        for (name, step) in self.steps.get(job).into_iter().flatten() {
            steps.entry(name.as_str()).or_default().result = step.result.as_ref();
        }
        for (name, parts) in self.atomic_steps.iter().filter_map(|jobs| jobs.get(job)).flatten() {
            steps.entry(name.as_str()).or_default().parts = Some(parts);
        }
        steps
    }

    pub(super) fn roots(&self) -> Vec<Root<'_>> {
        let stored = |path, shape| Root { path, shape, is_stored: true };
        let mut roots = Vec::from_iter(self.topics.iter().map(|(name, it)| stored(topic_path(name), &it.message)));
        roots.extend(self.metadata.iter().map(|(name, shape)| stored(metadata_path(name), shape)));
        for (job, steps) in &self.steps {
            for (name, step) in steps {
                if let Some(result) = &step.result {
                    roots.push(stored(step_path(job, name), result));
                }
            }
        }
        roots
    }
}

impl Behaviour {
    pub(super) fn conversion(&self, path: &str, input: &Value) -> Option<&Conversion> {
        self.conversions.get(path)?.get(&input.to_string())
    }
}

impl Access {
    /// Whether calls of such a method, with their arguments, may outlive the version that has made them.
    pub(super) const fn is_stored(self) -> bool {
        matches!(self, Self::Change | Self::Job)
    }
}

pub(super) fn collection_path(name: &str) -> String {
    format!("Self[{name}]")
}

pub(super) fn index_path(name: &str) -> String {
    format!("Self index {name:?}")
}

pub(super) fn method_path(name: &str) -> String {
    format!("Self::{name}")
}

pub(super) fn argument_path(method: &str, name: &str) -> String {
    format!("Self::{method}({name})")
}

pub(super) fn result_path(method: &str) -> String {
    format!("Self::{method}.result")
}

pub(super) fn refusal_path(method: &str) -> String {
    format!("Self::{method}.refusal")
}

pub(super) fn topic_path(name: &str) -> String {
    format!("Self topic `{name}`")
}

pub(super) fn metadata_path(name: &str) -> String {
    format!("Self metadata `{name}`")
}

pub(super) fn step_path(job: &str, name: &str) -> String {
    format!("Self::{job} step `{name}`")
}

fn never() -> Shape {
    Shape::NEVER
}

fn is_never(shape: &Shape) -> bool {
    *shape == Shape::NEVER
}
