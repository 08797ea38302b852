//! Builds the [`Version`] of the code under test.

use std::collections::{BTreeMap, BTreeSet};

use gristmill::generated::contract::{self, Contract, Described, Endpoint, Visitor};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};

use super::constraints::{Constraints, constraints};
use super::json_schema::{convert, merge};
use super::probe::behaviour::observe;
use super::probe::{is_plain_struct, probe, round_trip};
use super::shape::{Shape, Types};
use super::version::{
    Access, Collection, Details, Method, NAME, QueueNames, STATE, State, Step, Topic, Version, argument_path,
    collection_path, metadata_path, refusal_path, result_path, step_path, topic_path,
};

#[derive(Debug)]
pub(super) struct Describer {
    pub(super) version: Version,
    /// Those of the arguments of the current method. They count if it is an endpoint.
    constraints: Constraints,
    written: SchemaGenerator,
    read: SchemaGenerator,
    /// The named types that have been converted from both generators. A skipped field reaches only one of them.
    complete: BTreeSet<String>,
}

impl Describer {
    /// Describes a grain. Without `details` to fill in, the result is what 0.1.2 has recorded.
    pub(super) fn of<G: Contract>(details: Option<Details>) -> Self {
        let mut describer = Self::new(G::KIND, details);
        G::describe(&mut describer);
        describer
    }

    fn new(kind: &str, details: Option<Details>) -> Self {
        let mut describer = Self {
            version: Version {
                kind: kind.to_owned(),
                name: Shape::STRING,
                state: None,
                moved_state: None,
                collections: BTreeMap::new(),
                indexes: BTreeMap::new(),
                methods: BTreeMap::new(),
                types: Types::default(),
                details,
                without_schema: BTreeSet::new(),
            },
            constraints: Constraints::new(),
            written: SchemaSettings::draft2020_12().for_serialize().into_generator(),
            read: SchemaSettings::draft2020_12().for_deserialize().into_generator(),
            complete: BTreeSet::new(),
        };
        describer.add_detail(|details| details.constraints.insert(NAME.to_owned(), BTreeMap::new()));
        describer.add_detail(|details| details.atomic_steps = Some(BTreeMap::new()));
        describer
    }

    pub(super) fn step_result<T: Described>(&mut self, job: &str, name: &str) {
        let result = Some(self.probed::<T>(&step_path(job, name)));
        self.add_step(job, name, Step { result });
    }

    fn add_step(&mut self, job: &str, name: &str, step: Step) {
        self.add_detail(|details| details.steps.entry(job.to_owned()).or_default().insert(name.to_owned(), step));
    }

    fn add_detail<R>(&mut self, add: impl FnOnce(&mut Details) -> R) {
        if let Some(details) = &mut self.version.details {
            add(details);
        }
    }

    fn probed<T: Described>(&mut self, path: &str) -> Shape {
        let mut shape = self.shape::<T>();
        probe::<T>(&mut shape, &mut self.version.types);
        if let Some(details) = &mut self.version.details {
            observe(&self.version.types, &shape, path, round_trip::<T>, &mut details.behaviour);
        }
        shape
    }

    fn constraints_of<T: JsonSchema>(&mut self, path: &str) -> Constraints {
        let schema = self.read.subschema_for::<T>();
        constraints(schema.as_value(), self.read.definitions(), path)
    }

    fn shape<T: JsonSchema>(&mut self) -> Shape {
        let written = self.written.subschema_for::<T>();
        let read = self.read.subschema_for::<T>();
        self.convert_definitions();
        merge(
            convert(written.as_value(), self.written.definitions()),
            convert(read.as_value(), self.read.definitions()),
        )
    }

    fn convert_definitions(&mut self) {
        let sides = [self.written.definitions(), self.read.definitions()];
        for name in sides.iter().flat_map(|definitions| definitions.keys()) {
            if self.complete.contains(name) {
                continue;
            }
            let shapes = sides.map(|definitions| Some(convert(definitions.get(name)?, definitions)));
            if shapes.iter().all(Option::is_some) {
                self.complete.insert(name.clone());
            }
            if let Some(shape) = shapes.into_iter().flatten().reduce(merge) {
                self.version.types.0.insert(name.clone(), shape);
            }
        }
    }
}

impl Visitor for Describer {
    fn name<T: Described>(&mut self) {
        self.version.name = self.probed::<T>(NAME);
        let constraints = self.constraints_of::<T>(NAME);
        self.add_detail(|details| details.constraints.extend(constraints));
    }

    fn state<T: Described>(&mut self, schema: u32, reads_schema: u32) {
        let shape = self.probed::<T>(STATE);
        let keeps_unknown_fields = is_plain_struct::<T>();
        self.version.state = Some(State { shape, schema, reads_schema, keeps_unknown_fields });
    }

    fn moved_state<T: Described>(&mut self) {
        self.version.moved_state = Some(self.probed::<T>(STATE));
    }

    fn collection<K: JsonSchema, V: Described>(&mut self, name: &str) {
        let collection = Collection { key: self.shape::<K>(), row: self.probed::<V>(&collection_path(name)) };
        self.version.collections.insert(name.to_owned(), collection);
    }

    fn index<K: JsonSchema>(&mut self, name: &str) {
        let key = self.shape::<K>();
        self.version.indexes.insert(name.to_owned(), key);
    }

    fn method<T: Described>(&mut self, name: &str, access: contract::Access) {
        let access = match access {
            contract::Access::Change => Access::Change,
            contract::Access::Read => Access::Read,
            contract::Access::Stream => Access::Stream,
            contract::Access::Job => Access::Job,
        };
        self.constraints.clear();
        let result = self.probed::<T>(&result_path(name));
        let method = Method { access, arguments: BTreeMap::new(), result, refusal: Shape::NEVER };
        self.version.methods.insert(name.to_owned(), method);
    }

    fn argument<T: Described>(&mut self, method: &str, name: &str) {
        let path = argument_path(method, name);
        let shape = self.probed::<T>(&path);
        let constraints = self.constraints_of::<T>(&path);
        self.constraints.extend(constraints);
        if let Some(method) = self.version.methods.get_mut(method) {
            method.arguments.insert(name.to_owned(), shape);
        }
    }

    fn refusal<E: Described>(&mut self, method: &str) {
        let shape = self.probed::<E>(&refusal_path(method));
        if let Some(method) = self.version.methods.get_mut(method) {
            method.refusal = shape;
        }
    }

    fn endpoint(&mut self, _: &str, _: Endpoint) {
        let constraints = std::mem::take(&mut self.constraints);
        self.add_detail(|details| details.constraints.extend(constraints));
    }

    fn self_only(&mut self, method: &str) {
        self.add_detail(|details| details.self_only.insert(method.to_owned()));
    }

    fn step(&mut self, job: &str, name: &str) {
        self.add_step(job, name, Step::default());
    }

    fn atomic_step(&mut self, job: &str, name: &str, parts: &[&str]) {
        self.add_detail(|details| {
            let steps = details.atomic_steps.get_or_insert_default().entry(job.to_owned()).or_default();
            // A job may use a name several times.
            let methods = steps.entry(name.to_owned()).or_default();
            methods.extend(parts.iter().copied().map(String::from));
            methods.sort();
        });
    }

    fn topic<M: Described>(&mut self, name: &str, is_durable: bool) {
        // 0.1.2 has not recorded the named types of topics and metadata either.
        if self.version.details.is_some() {
            let message = self.probed::<M>(&topic_path(name));
            self.add_detail(|details| details.topics.insert(name.to_owned(), Topic { message, is_durable }));
        }
    }

    fn metadata<T: Described>(&mut self, name: &str) {
        if self.version.details.is_some() {
            let shape = self.probed::<T>(&metadata_path(name));
            self.add_detail(|details| details.metadata.insert(name.to_owned(), shape));
        }
    }

    fn queue_name<T: Described>(&mut self) {
        let mut own = Self::new("", None);
        let name = own.probed::<T>(NAME);
        self.add_detail(|details| details.queues = Some(QueueNames { name, types: own.version.types }));
    }

    fn without_schema(&mut self, type_name: &str) {
        self.version.without_schema.insert(type_name.to_owned());
    }
}
