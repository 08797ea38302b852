//! Support for `#[grain(contract)]`, by which a grain lists its types for `gristmill_testkit::assert_contract`.

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::collection::Collection;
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
    /// A collection with its key and row types.
    fn collection<K: JsonSchema, V: Described>(&mut self, name: &str);
    /// An index with its key type.
    fn index<K: JsonSchema>(&mut self, name: &str);
    /// A method with its result type. It precedes its arguments and its refusal.
    fn method<T: Described>(&mut self, name: &str, is_read: bool);
    /// An argument, under the name with which it is sent.
    fn argument<T: Described>(&mut self, method: &str, name: &str);
    /// The refusal of a method that has one.
    fn refusal<E: Described>(&mut self, method: &str);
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
