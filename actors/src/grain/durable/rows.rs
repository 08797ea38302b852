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
use crate::grain::durable::turn::Turn;
use crate::node::index::key::{Key, bytes_of, span};
use crate::persistence::Driver;

/// The maximum size of a row key. Together with the names of the grain and the collection, it must fit in a PostgreSQL
/// index entry.
pub(crate) const MAX_ROW_KEY_BYTES: usize = 1_000;

/// A persistent, ordered collection of a grain, stored alongside its [`State`](crate::State). A change writes one row
/// regardless of the collection's size, and rows are loaded on demand.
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
    /// The driver and the prefix of all keys. `None` until the collection is opened.
    binding: Option<(Arc<Driver>, Bytes)>,
    types: PhantomData<fn(K, M)>,
}

impl<K: Key, M: Message + Default> Rows<K, M> {
    /// Opens this grain's collection with the given name, without loading any rows. Call it in `on_activate`. The name
    /// and the key type are part of the stored format, so do not change them.
    ///
    /// # Errors
    /// As for [`State::load`](crate::State::load), or if the name is empty, contains NUL or is longer than 100 bytes.
    pub async fn open(context: &GrainContext, name: &str) -> Result<Self, StorageError> {
        if !(1..=100).contains(&name.len()) || name.contains('\0') {
            let problem = format!("a collection name must have 1 to 100 bytes and no NUL: {name:?}");
            return Err(StorageError::Invalid(problem));
        }
        let driver = context.driver().ok_or(StorageError::NoStorage)?;
        let prefix = driver.open_collection(name).await.map_err(read_error)?;
        Ok(Self { binding: Some((Arc::clone(driver), prefix)), types: PhantomData })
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

    fn binding(&self) -> Result<&(Arc<Driver>, Bytes), StorageError> {
        let problem = "the collection is not open: call Rows::open in on_activate";
        self.binding.as_ref().ok_or_else(|| StorageError::Invalid(problem.into()))
    }

    fn span(&self, keys: &impl RangeBounds<K>) -> Result<Range<Bytes>, StorageError> {
        Ok(span(&self.binding()?.1, keys, bytes_of))
    }

    fn change(&self, turn: &Turn, key: &K, change: RowChange) {
        let key = bytes_of(key);
        turn.change(|transaction| {
            if key.len() > MAX_ROW_KEY_BYTES {
                let problem = format!("the key of a row has {} bytes; the limit is {MAX_ROW_KEY_BYTES}", key.len());
                return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
            }
            transaction.change_row([&*self.binding()?.1, &key].concat().into(), change).map_err(GrainError::internal)
        });
    }

    async fn read(&self, keys: Range<Bytes>, order: Order, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        let (driver, prefix) = self.binding()?;
        let decode = |(key, message): (Bytes, Bytes)| {
            let mut rest = key.get(prefix.len()..).unwrap_or_default();
            let Some(key) = K::read_key(&mut rest).filter(|_| rest.is_empty()) else {
                let key_type = type_name::<K>();
                let problem = format!("a stored key is not a {key_type}: use a new collection name for a new key type");
                return Err(StorageError::Invalid(problem));
            };
            Ok((key, M::decode(message).map_err(StorageError::Malformed)?))
        };
        driver.read_rows(keys, order, limit).await.map_err(read_error)?.into_iter().map(decode).collect()
    }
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
