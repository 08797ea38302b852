//! A mounted method, as the contract of its grain describes it.

use std::collections::BTreeSet;

use gristmill::generated::contract::{Access, Contract, Described, Endpoint, Visitor, accept_name};
use gristmill::hosting::GrainState;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde_json::Value;

use crate::schemas::{Encoding, Schemas};
use crate::validation::{ArgumentConstraints, Constraints};
use crate::write_only;

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The reason why a method cannot be mounted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MountError {
    /// The grain has no method with this name, or only one with `#[call(prost)]`.
    #[error("the grain `{kind}` has no method `{method}` that takes JSON: check the name")]
    #[non_exhaustive]
    Unknown {
        /// The grain's kind.
        kind: &'static str,
        /// The name that was given.
        method: String,
    },
    /// The method is private or a job, or has `#[call(self_only)]` or `#[call(subscriber)]`.
    #[error("`{method}` of `{kind}` is private, a job, `self_only` or a subscriber: mount a `pub` method instead")]
    #[non_exhaustive]
    Internal {
        /// The grain's kind.
        kind: &'static str,
        /// The method's name.
        method: String,
    },
    /// The method is already mounted.
    #[error("`{method}` of `{kind}` is mounted twice: name it once")]
    #[non_exhaustive]
    Duplicate {
        /// The grain's kind.
        kind: &'static str,
        /// The method's name.
        method: String,
    },
}

/// All that mounting needs from the type of a grain.
#[derive(Clone, Copy)]
pub(crate) struct GrainType {
    kind: &'static str,
    describe: fn(&mut Finder<'_>),
    name_to_text: NameToText,
}

/// Converts the JSON of a name to the text in the grain's identity.
type NameToText = fn(&str) -> Result<String, String>;

pub(crate) struct Method {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) access: Access,
    pub(crate) endpoint: Endpoint,
    pub(crate) grain_name: GrainName,
    pub(crate) arguments: Vec<Parameter>,
    pub(crate) constraints: ArgumentConstraints,
    /// The names of the fields in the arguments that are read, but not serialized.
    pub(crate) write_only: BTreeSet<String>,
    /// The schema of the result, or of the items of a stream.
    pub(crate) result: Value,
    pub(crate) refusal: Option<Value>,
}

/// How a path names a grain.
pub(crate) struct GrainName {
    pub(crate) segments: Vec<Parameter>,
    pub(crate) is_tuple: bool,
    /// `None` for the default name, which is any string.
    pub(crate) constraints: Option<Constraints>,
    pub(crate) to_text: NameToText,
}

/// An argument, or a segment of a grain's name.
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) schema: Value,
    pub(crate) encoding: Encoding,
    pub(crate) is_required: bool,
}

impl GrainType {
    pub(crate) fn of<G: GrainState + Contract>() -> Self {
        Self { kind: G::KIND, describe: |finder| G::describe(finder), name_to_text: accept_name::<G::Name> }
    }
}

impl Method {
    /// Adds only the types of this method to `schemas`, so that the document reveals no others.
    pub(crate) fn mount(grain: GrainType, name: &str, schemas: &mut Schemas) -> Result<Self, MountError> {
        let mut finder = Finder {
            wanted: name,
            schemas,
            grain_name: None,
            name_constraints: None,
            arguments: Vec::new(),
            constraints: ArgumentConstraints::default(),
            access: None,
            result: None,
            endpoint: None,
            refusal: None,
        };
        (grain.describe)(&mut finder);
        let Finder { grain_name, name_constraints, arguments, constraints, access, result, endpoint, refusal, .. } =
            finder;

        let kind = grain.kind;
        let name = name.to_owned();
        let (Some(access), Some(result)) = (access, result) else {
            return Err(MountError::Unknown { kind, method: name });
        };
        let Some(endpoint) = endpoint else { return Err(MountError::Internal { kind, method: name }) };

        let name_schema = grain_name.unwrap_or_else(|| schemas.input::<String>());
        let grain_name = GrainName::new(name_schema, name_constraints, grain.name_to_text, schemas);
        let write_only = arguments.iter().flat_map(|it| write_only::fields(&it.name, &it.schema, schemas)).collect();
        Ok(Self { kind, name, access, endpoint, grain_name, arguments, constraints, write_only, result, refusal })
    }

    /// The path template, which axum and OpenAPI write alike.
    pub(crate) fn path(&self) -> String {
        let name: String = self.grain_name.segments.iter().map(|segment| format!("/{{{}}}", segment.name)).collect();
        format!("/{}{name}/{}", utf8_percent_encode(self.kind, ESCAPED), utf8_percent_encode(&self.name, ESCAPED))
    }

    pub(crate) fn is_change(&self) -> bool {
        self.access == Access::Change
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.access == Access::Stream
    }
}

impl GrainName {
    fn new(schema: Value, constraints: Option<Constraints>, to_text: NameToText, schemas: &Schemas) -> Self {
        let segment = |name, schema| Parameter { name, encoding: schemas.encoding(&schema), schema, is_required: true };
        let elements = schemas.tuple_elements(&schema);
        let segments = match elements {
            Some(elements) => (1..).zip(elements).map(|(at, it)| segment(format!("name{at}"), it.clone())).collect(),
            None => vec![segment("name".to_owned(), schema.clone())],
        };
        Self { segments, is_tuple: elements.is_some(), constraints, to_text }
    }
}

/// Collects the parts of one method.
struct Finder<'a> {
    wanted: &'a str,
    schemas: &'a mut Schemas,
    grain_name: Option<Value>,
    name_constraints: Option<Constraints>,
    arguments: Vec<Parameter>,
    constraints: ArgumentConstraints,
    access: Option<Access>,
    result: Option<Value>,
    endpoint: Option<Endpoint>,
    refusal: Option<Value>,
}

impl Finder<'_> {
    fn add_argument(&mut self, name: &str, schema: Value, is_required: bool, constraints: Constraints) {
        let encoding = self.schemas.encoding(&schema);
        self.arguments.push(Parameter { name: name.to_owned(), schema, encoding, is_required });
        self.constraints.add(name, constraints);
    }
}

impl Visitor for Finder<'_> {
    fn name<T: Described>(&mut self) {
        self.grain_name = Some(self.schemas.input::<T>());
        self.name_constraints = Some(Constraints::of::<T>());
    }

    fn state<T: Described>(&mut self, _: u32, _: u32) {}

    fn collection<K: JsonSchema, V: Described>(&mut self, _: &str) {}

    fn index<K: JsonSchema>(&mut self, _: &str) {}

    fn method<T: Described>(&mut self, name: &str, access: Access) {
        if name == self.wanted {
            self.access = Some(access);
            self.result = Some(self.schemas.output::<T>());
        }
    }

    fn argument<T: Described>(&mut self, method: &str, name: &str) {
        if method == self.wanted {
            let schema = self.schemas.input::<T>();
            // The grain decodes a missing argument from `null`.
            let is_required = serde_json::from_str::<T>("null").is_err();
            self.add_argument(name, schema, is_required, Constraints::of::<T>());
        }
    }

    fn refusal<E: Described>(&mut self, method: &str) {
        if method == self.wanted {
            self.refusal = Some(self.schemas.output::<E>());
        }
    }

    fn endpoint(&mut self, method: &str, endpoint: Endpoint) {
        if method == self.wanted {
            self.endpoint = Some(endpoint);
        }
    }
}
