//! Support for `#[grain(contract)]`, by which a grain lists its types for `gristmill_testkit::assert_contract` and
//! `gristmill-http`.

use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use super::client::endpoint::{Endpoint, accept_name, decode_value};
use super::shared::collection::Collection;
use crate::call::GrainError;
use crate::call::call_error::REFUSAL;
use crate::call::metadata::MetadataKey;
use crate::node::index::Index;

/// A grain with `#[grain(contract)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no contract",
    note = "write `#[gristmill::grain(contract)]` on its `impl` block"
)]
pub trait Contract {
    /// The name of the kind.
    const KIND: &'static str;

    /// Passes each type that the grain stores or exchanges to `visitor`.
    fn describe(visitor: &mut impl Visitor);
}

/// Receives the parts of a [`Contract`].
pub trait Visitor {
    /// The type of the grain's name, unless it is the default.
    fn name<T: Described>(&mut self);
    /// The stored state, the schema version that is written, and the highest one that is read.
    fn state<T: Described>(&mut self, schema: u32, reads_schema: u32);
    /// The state of a movable memory grain.
    fn moved_state<T: Described>(&mut self) {}
    /// A collection with its key and row types.
    fn collection<K: JsonSchema, V: Described>(&mut self, name: &str);
    /// An index with its key type.
    fn index<K: JsonSchema>(&mut self, name: &str);
    /// A method with the type of its result, or of the items of its stream. It precedes its other parts.
    fn method<T: Described>(&mut self, name: &str, access: Access);
    /// An argument, under the name with which it is sent.
    fn argument<T: Described>(&mut self, method: &str, name: &str);
    /// The refusal of a method that has one.
    fn refusal<E: Described>(&mut self, method: &str);
    /// Marks a method that may be served to callers outside the program.
    fn endpoint(&mut self, _method: &str, _endpoint: Endpoint) {}
    /// Marks a method that only its own grain may call.
    fn self_only(&mut self, _method: &str) {}
    /// A step of a job, if its name is a literal in the job's body.
    fn step(&mut self, _job: &str, _name: &str) {}
    /// Such a step that is an atomic call, with the method of each part. `?` stands for parts that are built elsewhere.
    fn atomic_step(&mut self, _job: &str, _name: &str, _parts: &[&str]) {}
    /// A topic with the type of its messages.
    fn topic<M: Described>(&mut self, _name: &str, _is_durable: bool) {}
    /// A metadata key with the type of its value.
    fn metadata<T: Described>(&mut self, _name: &str) {}
    /// The type of the names of its queues of jobs.
    fn queue_name<T: Described>(&mut self) {}
    /// The Rust type of a topic, a metadata key or a queue's name that cannot be described.
    fn without_schema(&mut self, _type_name: &str) {}
}

/// A topic, a metadata key or [`QueueNames`], whose type need not implement `JsonSchema`. `__describe` resolves to an
/// inherent method if it does, and otherwise to [`WithoutSchema`].
#[derive(Debug)]
pub struct Declaration<T>(pub T);

impl<T: Described> Declaration<MetadataKey<T>> {
    /// Passes the key to `visitor`.
    pub fn __describe(&self, visitor: &mut impl Visitor) {
        visitor.metadata::<T>(self.0.name());
    }
}

/// Stands for the type of the names of a grain's queues.
#[derive(Debug)]
pub struct QueueNames<T>(pub PhantomData<T>);

impl<T: Described> Declaration<QueueNames<T>> {
    /// Passes the type to `visitor`.
    pub fn __describe(&self, visitor: &mut impl Visitor) {
        visitor.queue_name::<T>();
    }
}

/// See [`Declaration`].
pub trait WithoutSchema {
    /// Passes the name of the type to `visitor`.
    fn __describe(&self, visitor: &mut impl Visitor);
}

impl<T> WithoutSchema for Declaration<T> {
    fn __describe(&self, visitor: &mut impl Visitor) {
        visitor.without_schema(std::any::type_name::<T>());
    }
}

/// How a method runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It takes `&mut self`.
    Change,
    /// It takes `&self`.
    Read,
    /// It takes `&self` and returns a stream.
    Stream,
    /// It takes a job.
    Job,
}

/// A type that can be part of a contract.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be part of a grain's contract",
    label = "needs `#[derive(Serialize, Deserialize, schemars::JsonSchema)]`",
    note = "for a type of another crate, enable its feature of schemars, such as `uuid1` or `chrono04`"
)]
pub trait Described: JsonSchema + Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema + Serialize + DeserializeOwned> Described for T {}

/// Passes a collection to `visitor`.
pub fn collection<K: JsonSchema, V: Described>(visitor: &mut impl Visitor, collection: Collection<K, V>) {
    visitor.collection::<K, V>(collection.name);
}

/// Passes an index of the grain `G` to `visitor`.
pub fn index<C, G: Contract, K: JsonSchema>(visitor: &mut impl Visitor, index: Index<C, G, K>) {
    visitor.index::<K>(&index.id(G::KIND).name);
}

/// Returns the JSON of the refusal, if the error is one.
#[must_use]
pub fn refusal(error: &GrainError) -> Option<&str> {
    error.details.get(REFUSAL).map(String::as_str)
}
