//! Builds the [`Version`] of the code under test.

use std::collections::{BTreeMap, BTreeSet};

use gristmill::generated::contract::{self, Contract, Described, Visitor};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};

use super::json_schema::{convert, merge};
use super::probe::{is_plain_struct, probe};
use super::shape::{Shape, Types};
use super::version::{Access, Collection, Method, State, Version};

pub(super) fn describe<G: Contract>() -> Version {
    let mut describer = Describer {
        version: Version {
            kind: G::KIND.to_owned(),
            name: Shape::STRING,
            state: None,
            collections: BTreeMap::new(),
            indexes: BTreeMap::new(),
            methods: BTreeMap::new(),
            types: Types::default(),
        },
        written: SchemaSettings::draft2020_12().for_serialize().into_generator(),
        read: SchemaSettings::draft2020_12().for_deserialize().into_generator(),
        complete: BTreeSet::new(),
    };
    G::describe(&mut describer);
    describer.version
}

struct Describer {
    version: Version,
    written: SchemaGenerator,
    read: SchemaGenerator,
    /// The named types that have been converted from both generators. A skipped field reaches only one of them.
    complete: BTreeSet<String>,
}

impl Describer {
    fn probed<T: Described>(&mut self) -> Shape {
        let mut shape = self.shape::<T>();
        probe::<T>(&mut shape, &mut self.version.types);
        shape
    }

    fn shape<T: JsonSchema>(&mut self) -> Shape {
        let (written, read) = (self.written.subschema_for::<T>(), self.read.subschema_for::<T>());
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
            self.version.types.0.extend(shapes.into_iter().flatten().reduce(merge).map(|shape| (name.clone(), shape)));
        }
    }
}

impl Visitor for Describer {
    fn name<T: Described>(&mut self) {
        self.version.name = self.probed::<T>();
    }

    fn state<T: Described>(&mut self, schema: u32, reads_schema: u32) {
        let (shape, keeps_unknown_fields) = (self.probed::<T>(), is_plain_struct::<T>());
        self.version.state = Some(State { shape, schema, reads_schema, keeps_unknown_fields });
    }

    fn collection<K: JsonSchema, V: Described>(&mut self, name: &str) {
        let collection = Collection { key: self.shape::<K>(), row: self.probed::<V>() };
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
        let (result, refusal) = (self.probed::<T>(), Shape::NEVER);
        self.version.methods.insert(name.to_owned(), Method { access, arguments: BTreeMap::new(), result, refusal });
    }

    fn argument<T: Described>(&mut self, method: &str, name: &str) {
        let shape = self.probed::<T>();
        if let Some(method) = self.version.methods.get_mut(method) {
            method.arguments.insert(name.to_owned(), shape);
        }
    }

    fn refusal<E: Described>(&mut self, method: &str) {
        let shape = self.probed::<E>();
        if let Some(method) = self.version.methods.get_mut(method) {
            method.refusal = shape;
        }
    }
}
