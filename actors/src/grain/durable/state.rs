use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::transaction::NewData;
use gristmill_storage::internal::has_state;
use gristmill_storage::internal::state_too_large;
use gristmill_storage::{GrainStorage, Record, StorageError};
use prost::Message;

use crate::call::storage_error::read_error;
use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::node::index;
use crate::node::index::AnyIndex;
use crate::persistence::Driver;
use crate::persistence::index_status::outdate_unknown;

/// The state of a grain: a prost message that is saved with each change, and found by the next activation, wherever
/// that is.
///
/// ```
/// use gristmill::{ClusterActor, ClusterConfig, GrainContext, GrainError, MemoryStorage, State};
///
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct Balance {
///     #[prost(int64, tag = "1")]
///     cents: i64,
/// }
///
/// #[gristmill::grain]
/// trait Account {
///     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
/// }
///
/// #[derive(Default)]
/// struct Ledger {
///     balance: State<Balance>,
/// }
///
/// impl Account for Ledger {
///     async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
///         self.balance = State::load(context).await?;
///         Ok(())
///     }
///
///     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
///         self.balance.save(|balance| balance.cents += cents).await?;
///         Ok(self.balance.cents)
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config = ClusterConfig::builder("shop").storage(MemoryStorage::new()).kind(Ledger::kind(Ledger::default));
/// let (_cluster, context) = ClusterActor::start_member(config.build()?).await?;
/// let alice = AccountClient::new(&context, "alice");
/// alice.deposit(100).await?;
/// alice.grain().deactivate().await?;
/// assert_eq!(alice.deposit(50).await?, 150);
/// # Ok(())
/// # }
/// ```
///
/// A grain has one state: several values go into its message. Two activations of a grain may overlap after a partition.
/// Then neither overwrites what the other has saved: see [`StorageError::StaleWriter`].
///
/// `SCHEMA` is the version of the message, from 1, the default. Make it greater when the message gets a field that must
/// not be lost, as in `State<Balance, 2>`. A member that still runs the old program then refuses to activate the grain,
/// instead of saving it without that field.
///
/// `READS` is the greatest schema that it loads. So that no call fails during an update, first deploy the new field as
/// `State<Balance, 1, 2>` without using it, and then `State<Balance, 2>`. A stored schema never goes down.
pub struct State<T, const SCHEMA: u32 = 1, const READS: u32 = SCHEMA> {
    value: T,
    /// None before it is loaded.
    place: Option<Place>,
}

/// Where a state is stored.
struct Place {
    driver: Arc<Driver>,
    cluster: ClusterContext,
    is_saved: bool,
    /// With which it is saved.
    schema: u32,
    /// The largest size that may be saved. A state that was stored with more keeps that size.
    limit: usize,
    /// Of the state in memory, in the indexes of its kind.
    entries: BTreeSet<Bytes>,
}

impl<T: Message + Default + Clone, const SCHEMA: u32, const READS: u32> State<T, SCHEMA, READS> {
    /// Loads the state of a grain; the default value if none was saved. To be called in `on_activate`.
    ///
    /// # Errors
    /// With `?` the grain does not activate. If the storage has failed, its callers try again, as after an
    /// overload.
    pub async fn load(context: &GrainContext) -> Result<Self, StorageError> {
        const { assert!(READS >= SCHEMA, "a state reads the schema that it writes: `State<T, 1, 2>`") }
        let driver = Arc::clone(context.driver().ok_or(StorageError::NoStorage)?);
        if driver.has_state() {
            return Err(StorageError::LoadedTwice);
        }
        let (cluster, limit) = (context.cluster.clone(), context.cluster.instance().config.max_state_size);
        let mut place = Place { driver, cluster, is_saved: false, schema: SCHEMA, limit, entries: BTreeSet::new() };
        let value = place.load(READS).await.map_err(|error| match error {
            StorageError::Failed(failure) => StorageError::Unavailable(failure),
            other => other,
        })?;
        Ok(Self { value, place: Some(place) })
    }

    /// Whether it was ever saved, and not cleared since. It is called as `State::is_saved(&self.balance)`, so that it
    /// hides no method of the message.
    #[must_use]
    pub fn is_saved(this: &Self) -> bool {
        this.place.as_ref().is_some_and(|place| place.is_saved)
    }

    /// Changes the state and saves it. When this returns, a crash does not undo the change. After an error the state is
    /// what the storage has, or the activation ends.
    ///
    /// In a [`Turn`](crate::Turn) this only changes the state: it is saved at the end of the turn, with all that the
    /// turn does. It fails there only with [`StateTooLarge`](StorageError::StateTooLarge), and then the turn fails too.
    ///
    /// If the future is dropped before that, the activation ends, since it is not known what was saved.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn save(&mut self, change: impl FnOnce(&mut T)) -> Result<(), StorageError> {
        let place = self.place.as_mut().ok_or(StorageError::NotLoaded)?;
        if place.driver.turn(|turn| turn.transaction.touch()).is_some() {
            change(&mut self.value);
            let record = place.encode(&self.value);
            let record = record.inspect_err(|error| _ = place.driver.turn(|turn| turn.fail(error.clone().into())))?;
            place.save_with_turn(Some(record));
            return Ok(());
        }
        let mut value = self.value.clone();
        change(&mut value);
        place.save(Some(place.encode(&value)?)).await?;
        self.value = value;
        Ok(())
    }

    /// Removes the stored state. The state is the default value then. Otherwise as [`save`](Self::save).
    /// The grain stays among those that are [found](crate::ClusterContext::find_all) only if it has rows. To remove all
    /// that a grain has, use [`Turn::delete_grain`](crate::Turn::delete_grain).
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn clear(&mut self) -> Result<(), StorageError> {
        let place = self.place.as_mut().ok_or(StorageError::NotLoaded)?;
        let has_rows = place.driver.has_rows().await.map_err(read_error)?;
        // Rows need a record, whose version fences stale activations.
        let record = has_rows.then(|| Record { version: 0, schema: 0, data: Bytes::new() });
        if place.driver.turn(|_| ()).is_some() {
            place.save_with_turn(record);
        } else {
            place.save(record).await?;
        }
        self.value = T::default();
        Ok(())
    }
}

impl Place {
    fn indexes(&self) -> impl Iterator<Item = &AnyIndex> {
        self.cluster.instance().config.indexes.iter().filter(|index| index.id.kind == self.driver.grain().kind)
    }

    fn entries_of(&self, record: Option<&Record>) -> BTreeSet<Bytes> {
        index::entries(self.indexes(), &self.driver.grain().identity, record)
    }

    async fn load<T: Message + Default>(&mut self, known: u32) -> Result<T, StorageError> {
        let own = type_name::<T>();
        if let Some(AnyIndex { id, state, .. }) = self.indexes().find(|index| index.state != own) {
            return Err(StorageError::Invalid(format!("the index {id} reads a {state}, but the state is a {own}")));
        }
        outdate_unknown(self.cluster.instance(), self.driver.storage()).await?;
        let record = self.driver.load().await?;
        let value = match &record {
            None => T::default(),
            &Some(Record { schema: stored, .. }) if stored > known => {
                return Err(StorageError::NewerSchema { stored, known });
            }
            Some(Record { data, .. }) => T::decode(data.clone()).map_err(StorageError::Malformed)?,
        };
        (self.entries, self.is_saved) = (self.entries_of(record.as_ref()), record.iter().any(has_state));
        if let Some(Record { schema, data, .. }) = record {
            (self.schema, self.limit) = (self.schema.max(schema), self.limit.max(data.len()));
        }
        self.driver.set_has_state();
        Ok(value)
    }

    /// The commit gives the record its version.
    fn encode(&self, value: &impl Message) -> Result<Record, StorageError> {
        let bytes = value.encoded_len();
        if bytes > self.limit {
            return Err(state_too_large(bytes, self.limit));
        }
        Ok(Record { version: 0, schema: self.schema, data: value.encode_to_vec().into() })
    }

    fn save_with_turn(&mut self, record: Option<Record>) {
        let entries = self.entries_of(record.as_ref());
        let rows = index::changes(&self.driver.grain().identity, &self.entries, &entries);
        (self.entries, self.is_saved) = (entries, record.iter().any(has_state));
        self.driver.turn(|turn| turn.transaction.save(new_data(record), rows));
    }

    async fn save(&mut self, record: Option<Record>) -> Result<(), StorageError> {
        let (entries, is_saved) = (self.entries_of(record.as_ref()), record.iter().any(has_state));
        let rows = index::changes(&self.driver.grain().identity, &self.entries, &entries);
        self.driver.save(new_data(record), rows).await?;
        (self.entries, self.is_saved) = (entries, is_saved);
        Ok(())
    }
}

fn new_data(record: Option<Record>) -> NewData {
    record.map_or(NewData::Cleared, |Record { schema, data, .. }| NewData::Saved { schema, data })
}

impl<T, const SCHEMA: u32, const READS: u32> Deref for State<T, SCHEMA, READS> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The default value, which cannot be saved: see [`load`](Self::load).
impl<T: Default, const SCHEMA: u32, const READS: u32> Default for State<T, SCHEMA, READS> {
    fn default() -> Self {
        Self { value: T::default(), place: None }
    }
}

impl<T: fmt::Debug, const SCHEMA: u32, const READS: u32> fmt::Debug for State<T, SCHEMA, READS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}
