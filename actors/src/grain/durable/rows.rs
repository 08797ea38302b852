//! Collections of a grain that are stored row by row: [`Rows`].

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use gristmill_storage::{Order, RowChange, StorageError};
use prost::Message;

use crate::call::storage_error::read_error;
use crate::call::{ErrorCode, GrainError};
use crate::grain::GrainContext;
use crate::grain::durable::turn::{Scope, Turn};
use crate::node::index::key::{Key, bytes_of, span};
use crate::persistence::Driver;
use crate::runtime::boxed::BoxFuture;

/// The maximum size of a row key. Together with the names of the grain and the collection, it must fit in a PostgreSQL
/// index entry.
pub(crate) const MAX_ROW_KEY_BYTES: usize = 1_000;

/// A persistent, ordered collection of a trait grain, stored alongside its [`State`](crate::State). A change writes one
/// row regardless of the collection's size, and rows are loaded on demand.
///
/// ```
/// use gristmill::{GrainContext, GrainError, Rows, Turn};
///
/// #[gristmill::grain]
/// trait Chat {
///     async fn say(&mut self, line: String, turn: &Turn) -> Result<(), GrainError>;
/// }
///
/// #[derive(Default)]
/// struct Room {
///     lines: Rows<u64, String>,
/// }
///
/// impl Chat for Room {
///     async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
///         self.lines = Rows::open(context, "lines").await?;
///         Ok(())
///     }
///
///     async fn say(&mut self, line: String, turn: &Turn) -> Result<(), GrainError> {
///         let last = self.lines.descending(.., 1).await?.pop();
///         self.lines.insert(turn, &last.map_or(0, |(number, _)| number + 1), &line);
///         Ok(())
///     }
/// }
/// ```
///
/// Changes commit with their [`Turn`]. Reads see them immediately, without waiting for the commit.
#[doc(alias = "collection")]
pub struct Rows<K, M> {
    /// `None` until the collection is opened.
    binding: Option<RowsBinding>,
    types: PhantomData<fn(K, M)>,
}

/// Connects an open collection to its stored rows.
struct RowsBinding {
    driver: Arc<Driver>,
    /// The prefix of all keys.
    prefix: Bytes,
}

impl<K: Key, M: Message + Default> Rows<K, M> {
    /// Opens this grain's collection with the given name, without loading any rows. Call it in `on_activate`. The name
    /// and the key type are part of the stored format, so do not change them.
    ///
    /// # Errors
    /// As for [`State::load`](crate::State::load), or if the name is empty, contains NUL or is longer than 100 bytes.
    pub async fn open(context: &GrainContext, name: &str) -> Result<Self, StorageError> {
        Ok(Self { binding: Some(RowsBinding::open(context, name).await?), types: PhantomData })
    }

    /// Inserts a row, replacing any row with this key. The turn fails if the key is longer than about 1,000 bytes.
    pub fn insert(&self, turn: &Turn, key: &K, message: &M) {
        self.change(turn, key, RowChange::Set(message.encode_to_vec().into()));
    }

    /// Removes the row with this key, if there is one.
    pub fn remove(&self, turn: &Turn, key: &K) {
        self.change(turn, key, RowChange::Clear);
    }

    /// Returns the row with this key.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn get(&self, key: &K) -> Result<Option<M>, StorageError> {
        Ok(self.ascending(key..=key, 1).await?.pop().map(|(_, message)| message))
    }

    /// Returns the first `limit` rows of a key range, in ascending order.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn ascending(&self, keys: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        self.read(self.span(&keys)?, Order::Ascending, limit).await
    }

    /// Returns the last `limit` rows of a key range, in descending order.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn descending(&self, keys: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        self.read(self.span(&keys)?, Order::Descending, limit).await
    }

    fn binding(&self) -> Result<&RowsBinding, StorageError> {
        let problem = "the collection is not open: call Rows::open in on_activate";
        self.binding.as_ref().ok_or_else(|| StorageError::Invalid(problem.into()))
    }

    fn span(&self, keys: &impl RangeBounds<K>) -> Result<Range<Bytes>, StorageError> {
        Ok(span(&self.binding()?.prefix, keys, bytes_of))
    }

    fn change(&self, turn: &Turn, key: &K, change: RowChange) {
        let change = self.binding().map(|binding| (&binding.prefix, change));
        change_row(turn, change.map_err(GrainError::from), key);
    }

    async fn read(&self, keys: Range<Bytes>, order: Order, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        let RowsBinding { driver, prefix } = self.binding()?;
        let decode = |(key, message): (Bytes, Bytes)| {
            Ok((decode_key(prefix, &key)?, M::decode(message).map_err(StorageError::Malformed)?))
        };
        let rows = driver.read_collection(keys, order, limit).await.map_err(read_error)?;
        rows.into_iter().map(decode).collect()
    }
}

impl RowsBinding {
    #[inline(never)]
    fn open<'a>(context: &'a GrainContext, name: &'a str) -> BoxFuture<'a, Result<Self, StorageError>> {
        Box::pin(async move {
            if !is_collection_name(name) {
                let problem = format!("a collection name must have 1 to 100 bytes and no NUL: {name:?}");
                return Err(StorageError::Invalid(problem));
            }
            context.check_may_load()?;
            let driver = context.driver().ok_or(StorageError::NoStorage)?;
            let prefix = driver.open_collection(name).await.map_err(read_error)?;
            Ok(Self { driver: Arc::clone(driver), prefix })
        })
    }
}

/// Returns `true` for a valid name of a collection: 1 to 100 bytes, and no NUL.
pub(crate) const fn is_collection_name(name: &str) -> bool {
    let mut rest = name.as_bytes();
    while let [1..=u8::MAX, others @ ..] = rest {
        rest = others;
    }
    rest.is_empty() && matches!(name.len(), 1..=100)
}

/// Adds the change of a row in the collection with a key prefix to the turn, or fails the turn.
pub(crate) fn change_row<G, K: Key>(turn: &Turn<G>, change: Result<(&Bytes, RowChange), GrainError>, key: &K) {
    let key = bytes_of(key);
    // Such a row would fail every read of a range that contains it.
    let is_unreadable = matches!(change, Ok((_, RowChange::Set(_)))) && decode_key::<K>(&[], &key).is_err();
    change_encoded_row(&turn.scope, change, &key, is_unreadable.then_some(type_name::<K>()));
}

/// `unreadable_type` is the name of the key's type, if that cannot decode the key.
fn change_encoded_row(
    turn: &Scope,
    change: Result<(&Bytes, RowChange), GrainError>,
    key: &[u8],
    unreadable_type: Option<&str>,
) {
    turn.change(|transaction| {
        if key.len() > MAX_ROW_KEY_BYTES {
            let problem = format!("the key of a row has {} bytes; the limit is {MAX_ROW_KEY_BYTES}", key.len());
            return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
        }
        if let Some(name) = unreadable_type {
            return Err(GrainError::internal(format_args!(
                "the key of a row would not load again: `read_key` of `{name}` must read all that `write_key` writes"
            )));
        }
        let (prefix, change) = change?;
        transaction.change_row([&**prefix, key].concat().into(), change).map_err(GrainError::internal)
    });
}

/// Decodes the key of a stored row.
pub(crate) fn decode_key<K: Key>(prefix: &[u8], row: &[u8]) -> Result<K, StorageError> {
    let mut rest = row.get(prefix.len()..).unwrap_or_default();
    K::read_key(&mut rest).filter(|_| rest.is_empty()).ok_or_else(|| {
        let key_type = type_name::<K>();
        StorageError::Invalid(format!("a stored key is not a {key_type}: use a new collection name for a new key type"))
    })
}

/// A placeholder that cannot be used: see [`open`](Self::open).
impl<K, M> Default for Rows<K, M> {
    fn default() -> Self {
        Self { binding: None, types: PhantomData }
    }
}

impl<K, M> fmt::Debug for Rows<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("is_open", &self.binding.is_some()).finish()
    }
}
