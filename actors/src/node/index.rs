//! Secondary indexes: values derived from a grain's state, by which queries find the grain.
//!
//! Each value of a grain is an *entry*, a row that the commit of its state adds or removes:
//!
//! | key | value |
//! | --- | --- |
//! | `I`, kind, 0, name of the index, 0, value, name of the grain | the length of the grain's name, in 2 bytes |
//!
//! `system/storage/indexer.rs` backfills the entries of existing states, and `persistence/query/` reads them.

pub(crate) mod key;

use std::any::{Any, type_name};
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::topology::Topology;
use gristmill_core::transaction::keys::behind;
use gristmill_core::{KindName, Member};
use gristmill_messages::{ClusterIdentity, StableHasher};
use gristmill_storage::internal::has_state;
use gristmill_storage::{Record, RowChange};
use prost::Message;

use crate::call::reserved::INDEXES;
use crate::node::index::key::{Key, bytes_of};
use crate::runtime::tasks::panic_message;
use crate::telemetry::Telemetry;
use crate::telemetry::unhandled::ErrorSource;

/// The number of leading bytes of a value that determine its order. A hash replaces the rest, so that an entry fits
/// into a PostgreSQL index.
const MAX_SORTED_BYTES: usize = 500;

/// A secondary index, by which [`find`](crate::ClusterContext::find) queries the grains of a kind.
///
/// `C` is the generated client of the kind, `S` is the type of its state, and `K` is the type of the [indexed
/// value](Key). A struct grain declares its indexes as constants in its `#[grain]` block, which registers them:
/// `pub const RUNNING: Index<AuctionClient, Self, u64> = Index::new("running", |auction| auction.ends);`. For a trait
/// grain, `S` is the message of its [`State`](crate::State):
///
/// ```
/// # #[gristmill::grain]
/// # trait Auction {}
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct Lot {
///     #[prost(bool, tag = "1")]
///     is_running: bool,
///     #[prost(uint64, tag = "2")]
///     ends: u64,
/// }
///
/// /// The running auctions, by end time.
/// const RUNNING: gristmill::query::Index<AuctionClient, Lot, u64> =
///     gristmill::query::Index::new("running", |lot| lot.is_running.then_some(lot.ends));
/// ```
///
/// Register such an index on each member with [`Kind::index`](crate::Kind::index). The function must depend only on the
/// stored state, and not on a clock. **When you change the function or `K`, also change the name.**
pub struct Index<C, S, K> {
    name: &'static str,
    values: IndexFunction<One<S, K>, Many<S, K>>,
    client: PhantomData<fn() -> C>,
}

type One<S, K> = fn(&S) -> Option<K>;
type Many<S, K> = fn(&S) -> Vec<K>;

#[derive(Clone, Copy)]
enum IndexFunction<O, M> {
    One(O),
    Many(M),
}

impl<C, S, K> Index<C, S, K> {
    /// Creates an index with at most one value per grain. A grain for which `value` returns `None` is not indexed.
    #[must_use]
    pub const fn new(name: &'static str, value: fn(&S) -> Option<K>) -> Self {
        Self { name, values: IndexFunction::One(value), client: PhantomData }
    }

    /// Creates an index with any number of values per grain, such as its tags. A grain is found once per value.
    #[must_use]
    pub const fn many(name: &'static str, values: fn(&S) -> Vec<K>) -> Self {
        Self { name, values: IndexFunction::Many(values), client: PhantomData }
    }

    pub(crate) fn id(&self, kind: &str) -> IndexId {
        IndexId { kind: kind.into(), name: self.name.into() }
    }
}

impl<C, S, K> Clone for Index<C, S, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C, S, K> Copy for Index<C, S, K> {}

impl<C, S, K> fmt::Debug for Index<C, S, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Index").field(&self.name).finish()
    }
}

/// Identifies an index in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IndexId {
    pub(crate) kind: String,
    /// Contains no slash.
    pub(crate) name: String,
}

impl IndexId {
    /// The reserved kind that a member hosts to advertise that it maintains this index.
    pub(crate) fn marker(&self) -> KindName {
        format!("{INDEXES}{self}").into()
    }

    pub(crate) fn parse(marker: &str) -> Option<Self> {
        let (kind, name) = marker.strip_prefix(INDEXES)?.rsplit_once('/')?;
        Some(Self { kind: kind.into(), name: name.into() })
    }

    /// The key range of the entries. Its start is their common prefix.
    pub(crate) fn keys(&self) -> Range<Bytes> {
        let prefix = Bytes::from(format!("I{}\0{}\0", self.kind, self.name));
        prefix.clone()..behind(&prefix)
    }

    /// Whether any member maintains this index.
    pub(crate) fn is_known(&self, topology: &Topology) -> bool {
        let marker = self.marker();
        writers(topology).any(|member| member.kinds.contains(&marker))
    }

    /// Returns a member that hosts the kind but does not maintain this index.
    pub(crate) fn missing_on<'a>(&self, topology: &'a Topology) -> Option<&'a Member> {
        let marker = self.marker();
        writers(topology).find(|member| member.kinds.contains(&*self.kind) && !member.kinds.contains(&marker))
    }
}

fn writers(topology: &Topology) -> impl Iterator<Item = &Member> {
    topology.members().iter().chain(topology.leaving())
}

impl fmt::Display for IndexId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

/// A type-erased [`Index`].
#[derive(Clone)]
pub(crate) struct AnyIndex {
    pub(crate) id: IndexId,
    /// The name of the state's type.
    pub(crate) state: &'static str,
    prefix: Bytes,
    decode: fn(Bytes) -> Option<Box<dyn Any>>,
    decode_versions: DecodeVersions,
    values: Arc<ValuesOfAny>,
}

/// Returns the states that different versions of the program see in one record, if they disagree.
type DecodeVersions = fn(Bytes) -> Vec<Box<dyn Any>>;

type ValuesOfAny = dyn Fn(&dyn Any) -> Vec<Vec<u8>> + Send + Sync;

impl AnyIndex {
    pub(crate) fn new<C, S: Message + Default + 'static, K: Key + 'static>(kind: &str, index: Index<C, S, K>) -> Self {
        Self::with_decoder(kind, index, |data| Some(Box::new(S::decode(data).ok()?)), |_| Vec::new())
    }

    /// `decode` returns the `S` of a stored state.
    pub(crate) fn with_decoder<C, S: 'static, K: Key + 'static>(
        kind: &str,
        index: Index<C, S, K>,
        decode: fn(Bytes) -> Option<Box<dyn Any>>,
        decode_versions: DecodeVersions,
    ) -> Self {
        let id = index.id(kind);
        let values = index.values;
        let values = move |state: &dyn Any| match (&values, state.downcast_ref()) {
            (IndexFunction::One(value), Some(state)) => value(state).iter().map(value_bytes).collect(),
            (IndexFunction::Many(values), Some(state)) => values(state).iter().map(value_bytes).collect(),
            (_, None) => Vec::new(),
        };
        Self { prefix: id.keys().start, id, state: type_name::<S>(), decode, decode_versions, values: Arc::new(values) }
    }

    pub(crate) fn can_read(&self, record: &Record) -> bool {
        (self.decode)(record.data.clone()).is_some()
    }

    fn report_omitted(&self, telemetry: &Telemetry, grain: &str, cause: &str) {
        let grain = ClusterIdentity::new(&*self.id.kind, grain);
        telemetry.unhandled(ErrorSource::Index, &grain, "", &format_args!("{cause} (index {})", self.id));
    }
}

impl fmt::Debug for AnyIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// Returns the keys of the entries that a grain with this record has in the given indexes of its kind.
pub(crate) fn entries<'a>(
    telemetry: &Telemetry,
    indexes: impl IntoIterator<Item = &'a AnyIndex>,
    grain: &str,
    record: Option<&Record>,
) -> BTreeSet<Bytes> {
    let mut indexes = indexes.into_iter().peekable();
    let Some(record) = record.filter(|record| has_state(record)) else { return BTreeSet::new() };
    let Some(first) = indexes.peek() else { return BTreeSet::new() };
    let Some(state) = (first.decode)(record.data.clone()) else {
        first.report_omitted(telemetry, grain, "its state cannot be decoded");
        return BTreeSet::new();
    };
    entries_of_state(telemetry, indexes, grain, &*state)
}

/// Returns the further entries that a grain may have because versions of the program disagree about its record.
pub(crate) fn entries_of_versions<'a>(
    telemetry: &Telemetry,
    indexes: impl IntoIterator<Item = &'a AnyIndex>,
    grain: &str,
    record: Option<&Record>,
) -> BTreeSet<Bytes> {
    let indexes = Vec::from_iter(indexes);
    let Some((record, first)) = record.zip(indexes.first()) else { return BTreeSet::new() };
    let states = (first.decode_versions)(record.data.clone());
    states.iter().flat_map(|state| entries_of_state(telemetry, indexes.iter().copied(), grain, &**state)).collect()
}

/// Like [`entries`], for a decoded state.
pub(crate) fn entries_of_state<'a>(
    telemetry: &Telemetry,
    indexes: impl IntoIterator<Item = &'a AnyIndex>,
    grain: &str,
    state: &dyn Any,
) -> BTreeSet<Bytes> {
    let mut entries = BTreeSet::new();
    for index in indexes {
        match catch_unwind(AssertUnwindSafe(|| (index.values)(state))) {
            Ok(values) => {
                entries.extend(values.iter().map(|value| [&*index.prefix, value, grain.as_bytes()].concat().into()));
            }
            // One bad state must not block its grain or the index build.
            Err(panic) => {
                let cause = format!("the index function panicked: {}", panic_message(&*panic));
                index.report_omitted(telemetry, grain, &cause);
            }
        }
    }
    entries
}

/// Returns the row changes that turn the `old` entries of a grain into the `new` ones.
pub(crate) fn changes(grain: &str, old: &BTreeSet<Bytes>, new: &BTreeSet<Bytes>) -> Vec<(Bytes, RowChange)> {
    old.symmetric_difference(new).map(|entry| (entry.clone(), change(grain, new.contains(entry)))).collect()
}

/// Returns the row change that adds or removes an entry of a grain.
pub(crate) fn change(grain: &str, exists: bool) -> RowChange {
    let length = u16::try_from(grain.len()).unwrap_or_default().to_be_bytes();
    if exists { RowChange::Set(Bytes::copy_from_slice(&length)) } else { RowChange::Clear }
}

/// The name of the grain in an entry.
pub(crate) fn grain_of(key: &[u8], value: &[u8]) -> Option<String> {
    let start = key.len().checked_sub(u16::from_be_bytes(value.try_into().ok()?).into())?;
    String::from_utf8(key.get(start..)?.into()).ok()
}

/// The bytes of a value in an entry.
pub(crate) fn value_bytes(value: &impl Key) -> Vec<u8> {
    let mut bytes = bytes_of(value);
    if bytes.len() > MAX_SORTED_BYTES {
        let hash = StableHasher::mix(StableHasher::new().field(&bytes).finish());
        bytes.truncate(MAX_SORTED_BYTES);
        bytes.extend(hash.to_be_bytes());
    }
    bytes
}

/// Returns the common prefix of the encoded tuples with this first element.
pub(crate) fn first_bytes(first: &impl Key) -> Vec<u8> {
    let mut bytes = bytes_of(first);
    bytes.truncate(MAX_SORTED_BYTES);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stored_entries_never_change() {
        let node = crate::test_node::alone();
        let index = AnyIndex::new("lot", Index::<(), u32, u32>::new("ends", |ends| Some(*ends)));
        let record = Record { version: 1, schema: 1, data: 258_u32.encode_to_vec().into() };
        let entry = (Bytes::from("Ilot\0ends\0\0\0\x01\x02vase"), RowChange::Set("\0\x04".into()));
        assert_eq!(
            changes("vase", &BTreeSet::new(), &entries(&node.telemetry, [&index], "vase", Some(&record))),
            [entry]
        );
        assert_eq!(index.id.marker().as_str(), "gristmill/index/lot/ends");
    }
}
