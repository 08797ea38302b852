//! The collections of a struct grain.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};

use bytes::Bytes;
use gristmill_core::transaction::{Rows, keys};
use gristmill_storage::{Order, RowChange, StorageError};
use prost::Message;

use super::codec::{Codec, Encoding, UntypedCodec, json_of};
use super::definition::{GrainState, View};
use super::losses;
use crate::call::GrainError;
use crate::call::call_error::CallError;
use crate::call::json::aliases::Repaired;
use crate::call::json::{AnyValue, Value};
use crate::call::storage_error::{changed_nothing, read_error};
use crate::grain::durable::rows::{change_row, decode_key, is_collection_name};
use crate::grain::durable::turn::{Scope, Turn};
use crate::node::index::key::{Key, bytes_of, span};

/// A persistent, ordered map that each grain of a kind has in addition to its state. A change writes one row regardless
/// of the collection's size, and rows are loaded on demand. `V` is a serde type, and is stored as JSON.
///
/// ```
/// use gristmill::{CallError, Collection, Turn, View};
///
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// pub struct Chat {
///     length: u64,
/// }
///
/// #[gristmill::grain]
/// impl Chat {
///     const LINES: Collection<u64, String> = Collection::new("lines");
///
///     pub fn say(&mut self, turn: &Turn<Self>, line: String) {
///         Self::LINES.insert(turn, &self.length, &line);
///         self.length += 1;
///     }
///
///     pub async fn latest(&self, view: &View<Self>) -> Result<Vec<(u64, String)>, CallError> {
///         Self::LINES.descending(view, ..self.length, 20).await
///     }
/// }
/// ```
///
/// A collection is only a name and its types: its rows belong to the grain whose turn or view is passed.
///
/// Rows are committed with their [`Turn`], which sees them immediately. A [`View`] sees only committed rows, which may
/// be newer than its snapshot of the state.
pub struct Collection<K, V> {
    pub(crate) name: &'static str,
    codec: Codec<V>,
    key: PhantomData<fn(K) -> K>,
}

/// A context through which a method reads a [`Collection`]: a [`Turn`] or a [`View`]. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "a collection cannot be read through `{Self}`",
    label = "pass the method's `&Turn<Self>` or `&View<Self>`"
)]
pub trait CollectionReader: Sync {
    #[doc(hidden)]
    fn __source(&self) -> RowSource<'_>;
}

/// Where the rows of a grain are read.
#[derive(Debug)]
pub struct RowSource<'a> {
    scope: &'a Scope,
    is_turn: bool,
    is_persistent: bool,
}

impl<G: GrainState> CollectionReader for Turn<G> {
    fn __source(&self) -> RowSource<'_> {
        RowSource { scope: &self.scope, is_turn: true, is_persistent: G::__FORMAT.is_some() }
    }
}

impl<G: GrainState> CollectionReader for View<G> {
    fn __source(&self) -> RowSource<'_> {
        RowSource { is_turn: false, ..self.0.__source() }
    }
}

impl<K: Key, V> Collection<K, V> {
    /// Declares a collection. The name and the key type are part of the stored format, so do not change them.
    ///
    /// # Panics
    /// If the name is empty, contains NUL or is longer than 100 bytes. In a constant, that is a compiler error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self
    where
        V: Value,
    {
        assert!(is_collection_name(name), "a collection name must have 1 to 100 bytes and no NUL");
        Self { name, codec: Codec::JSON, key: PhantomData }
    }

    /// Keeps storing rows as the messages `M` of a trait grain's [`Rows`](crate::Rows), and reads both forms. This is
    /// the first of the two upgrades that migrate a trait grain.
    #[must_use]
    pub const fn writes_prost<M: Message + Default + Into<V>>(self) -> Self
    where
        V: Clone + Into<M>,
    {
        Self { codec: self.codec.writes_prost::<M>(), ..self }
    }

    /// Also reads the messages `M` of a trait grain's [`Rows`](crate::Rows). This is the second upgrade. A row is
    /// converted only when it is inserted again.
    ///
    /// Keep this option permanently unless the JSON of a row is always an object. Other JSON is ambiguous without it,
    /// so a member that still has the option would misread the rows of one that has not.
    #[must_use]
    pub const fn reads_prost<M: Message + Default + Into<V>>(self) -> Self {
        Self { codec: self.codec.reads_prost::<M>(), ..self }
    }

    /// Inserts a row, replacing any row with this key. The turn fails if the key is longer than about 1,000 bytes, or
    /// if the value would not load again.
    pub fn insert<G: GrainState>(&self, turn: &Turn<G>, key: &K, value: &V) {
        let encoded =
            json_of((self.codec.as_value)(value)).and_then(|json| self.codec.encode(value, json, Encoding::AsDeclared));
        let not_saved = |error| GrainError::internal(format!("a row of `{}` was not saved: {error}", self.name));
        self.change(turn, key, encoded.map(|(stored, _)| RowChange::Set(stored)).map_err(not_saved));
    }

    /// Removes the row with this key, if there is one.
    pub fn remove<G: GrainState>(&self, turn: &Turn<G>, key: &K) {
        self.change(turn, key, Ok(RowChange::Clear));
    }

    /// Returns the row with this key.
    ///
    /// # Errors
    /// The storage backend has failed, or the row cannot be decoded.
    pub async fn get(&self, context: &impl CollectionReader, key: &K) -> Result<Option<V>, CallError> {
        Ok(self.ascending(context, key..=key, 1).await?.pop().map(|(_, value)| value))
    }

    /// Returns the first `limit` rows of a key range, in ascending order.
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn ascending(
        &self,
        context: &impl CollectionReader,
        keys: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, CallError> {
        self.read(context.__source(), keys, Order::Ascending, limit).await
    }

    /// Returns the last `limit` rows of a key range, in descending order.
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn descending(
        &self,
        context: &impl CollectionReader,
        keys: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, CallError> {
        self.read(context.__source(), keys, Order::Descending, limit).await
    }

    fn change<G: GrainState>(&self, turn: &Turn<G>, key: &K, change: Result<RowChange, GrainError>) {
        let prefix = turn.__source().prefix(self.name);
        let change = prefix.as_ref().map_err(Clone::clone).and_then(|prefix| Ok((prefix, change?)));
        change_row(turn, change, key);
    }

    async fn read(
        &self,
        source: RowSource<'_>,
        keys: impl RangeBounds<K>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<(K, V)>, CallError> {
        let prefix = source.prefix(self.name)?;
        let keys = span(&prefix, &keys, bytes_of);
        let rows = source.scan(keys, order, limit).await?;
        let mut decoded = Vec::with_capacity(rows.len());
        for (key, stored) in rows {
            decoded.push((decode_key(&prefix, &key)?, self.decode(&source, &stored)?));
        }
        Ok(decoded)
    }

    fn decode(&self, source: &RowSource<'_>, stored: &[u8]) -> Result<V, CallError> {
        let malformed = |error| CallError::failed(format_args!("stored row of `{}`: {error}", self.name));
        let (value, repaired) = self.codec.decode(stored).map_err(malformed)?;
        source.report_losses(self.name, &self.codec.untyped, stored, (self.codec.as_value)(&value), repaired);
        Ok(value)
    }
}

impl RowSource<'_> {
    fn prefix(&self, collection: &str) -> Result<Bytes, GrainError> {
        // Rows need a record, whose version fences stale activations.
        if !self.is_persistent {
            let problem = format!("a grain with #[grain(memory)] cannot use the collection `{collection}`");
            return Err(GrainError::internal(problem));
        }
        Ok(keys::collection(self.scope.driver.grain(), collection))
    }

    async fn scan(&self, keys: Range<Bytes>, order: Order, limit: usize) -> Result<Rows, StorageError> {
        let driver = &self.scope.driver;
        if self.is_turn {
            driver.read_collection(keys, order, limit).await.map_err(read_error)
        } else {
            // A read can be repeated, so its caller retries.
            driver.storage().scan(&keys.start..&keys.end, order, limit).await.map_err(changed_nothing)
        }
    }

    fn report_losses(
        &self,
        collection: &str,
        codec: &UntypedCodec,
        stored: &[u8],
        value: &dyn AnyValue,
        repaired: Option<Repaired>,
    ) {
        let of = (codec.of.name)();
        // An insert does not read the row that it replaces, so only this can tell what a turn may write back.
        if self.is_turn
            && let Some(json) = codec.source(stored, repaired.as_ref())
        {
            let subject = format_args!("if it is inserted again, a row `{of}` of `{collection}`");
            losses::report_unknown(self.scope, subject, codec.unknown(json, value));
        }
        if let Some(repaired) = repaired {
            losses::report_conflicts(self.scope, format_args!("a row `{of}` of `{collection}`"), repaired.conflicts);
        }
    }
}

impl<K, V> Clone for Collection<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Collection<K, V> {}

impl<K, V> fmt::Debug for Collection<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Collection").field(&self.name).finish()
    }
}
