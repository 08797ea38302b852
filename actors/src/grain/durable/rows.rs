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

/// Bytes of a key. With the names of the grain and the collection it has to fit into an index of PostgreSQL.
pub(crate) const KEY: usize = 1_000;

/// A sorted collection of a grain, beside its [`State`](crate::State). A change writes one row, however many there
/// are, and rows are loaded only when they are asked for.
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
/// Changes are part of the commit of their [`Turn`]. Reading shows them at once, and waits for no commit.
pub struct Rows<K, M> {
    /// With the beginning of all its keys. None before it is opened.
    place: Option<(Arc<Driver>, Bytes)>,
    types: PhantomData<fn(K, M)>,
}

impl<K: Key, M: Message + Default> Rows<K, M> {
    /// The collection of this grain that has this name. To be called in `on_activate`; it loads no row. The name and
    /// the type of the key are part of what is stored, so keep both.
    ///
    /// # Errors
    /// As [`State::load`](crate::State::load), or the name is empty or has more than 100 bytes.
    pub async fn open(context: &GrainContext, name: &str) -> Result<Self, StorageError> {
        if !(1..=100).contains(&name.len()) || name.contains('\0') {
            return Err(StorageError::Invalid(format!("the name of rows has 1 to 100 bytes and no NUL: {name:?}")));
        }
        let driver = context.driver().ok_or(StorageError::NoStorage)?;
        let prefix = driver.open_collection(name).await.map_err(read_error)?;
        Ok(Self { place: Some((Arc::clone(driver), prefix)), types: PhantomData })
    }

    /// Adds a row, or replaces the one with this key. The turn fails if the key has more than about 1,000 bytes.
    pub fn insert(&self, turn: &Turn, key: &K, message: &M) {
        self.change(turn, key, RowChange::Set(message.encode_to_vec().into()));
    }

    /// Removes the row with this key, if there is one.
    pub fn remove(&self, turn: &Turn, key: &K) {
        self.change(turn, key, RowChange::Clear);
    }

    /// The row with this key.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn get(&self, key: &K) -> Result<Option<M>, StorageError> {
        Ok(self.ascending(key..=key, 1).await?.pop().map(|(_, message)| message))
    }

    /// The rows with the lowest keys of a range, at most `limit`, the lowest first.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn ascending(&self, keys: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        self.read(self.span(&keys)?, Order::Ascending, limit).await
    }

    /// The rows with the highest keys of a range, at most `limit`, the highest first.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn descending(&self, keys: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        self.read(self.span(&keys)?, Order::Descending, limit).await
    }

    fn place(&self) -> Result<&(Arc<Driver>, Bytes), StorageError> {
        let problem = "the rows were not opened: call Rows::open in on_activate";
        self.place.as_ref().ok_or_else(|| StorageError::Invalid(problem.into()))
    }

    fn span(&self, keys: &impl RangeBounds<K>) -> Result<Range<Bytes>, StorageError> {
        Ok(span(&self.place()?.1, keys, bytes_of))
    }

    fn change(&self, turn: &Turn, key: &K, change: RowChange) {
        let key = bytes_of(key);
        turn.change(|transaction| {
            if key.len() > KEY {
                let problem = format!("the key of a row has {} bytes, {KEY} at most", key.len());
                return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
            }
            transaction.change_row([&*self.place()?.1, &key].concat().into(), change).map_err(GrainError::internal)
        });
    }

    async fn read(&self, keys: Range<Bytes>, order: Order, limit: usize) -> Result<Vec<(K, M)>, StorageError> {
        let (driver, prefix) = self.place()?;
        let decode = |(key, message): (Bytes, Bytes)| {
            let mut rest = key.get(prefix.len()..).unwrap_or_default();
            let Some(key) = K::read_key(&mut rest).filter(|_| rest.is_empty()) else {
                let problem = format!("a stored key is no {}: other keys need another name", type_name::<K>());
                return Err(StorageError::Invalid(problem));
            };
            Ok((key, M::decode(message).map_err(StorageError::Malformed)?))
        };
        driver.read_rows(keys, order, limit).await.map_err(read_error)?.into_iter().map(decode).collect()
    }
}

/// A collection that cannot be used: see [`open`](Self::open).
impl<K, M> Default for Rows<K, M> {
    fn default() -> Self {
        Self { place: None, types: PhantomData }
    }
}

impl<K, M> fmt::Debug for Rows<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("is_open", &self.place.is_some()).finish()
    }
}
