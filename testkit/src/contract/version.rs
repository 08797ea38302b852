//! What one version of a grain stores and exchanges. Its serialized form is part of the contract file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::shape::{Shape, Types, is_default};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) kind: String,
    pub(super) name: Shape,
    /// `None` for `#[grain(memory)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) state: Option<State>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) collections: BTreeMap<String, Collection>,
    /// The key type of each index.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) indexes: BTreeMap<String, Shape>,
    pub(super) methods: BTreeMap<String, Method>,
    pub(super) types: Types,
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

impl Access {
    /// Whether calls of such a method, with their arguments, may outlive the version that has made them.
    pub(super) const fn is_stored(self) -> bool {
        matches!(self, Self::Change | Self::Job)
    }
}

fn never() -> Shape {
    Shape::NEVER
}

fn is_never(shape: &Shape) -> bool {
    *shape == Shape::NEVER
}
