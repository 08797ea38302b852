use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use gristmill_core::transaction::NewData;
use gristmill_messages::logging;
use gristmill_storage::internal::has_state;
use gristmill_storage::internal::state_too_large;
use gristmill_storage::{Record, StorageError};
use prost::Message;

use crate::call::storage_error::{changed_nothing, read_error};
use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::node::index;
use crate::node::index::AnyIndex;
use crate::persistence::Driver;
use crate::runtime::boxed::BoxFuture;

/// The persistent state of a trait grain: a prost message that is saved on each change, and loaded by the next
/// activation on any member.
///
/// ```
/// use gristmill::storage::MemoryStorage;
/// use gristmill::{ClusterActor, ClusterConfig, GrainContext, GrainError, State};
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
/// A grain has one state, so put all its values in one message. If two activations of a grain overlap after a
/// partition, optimistic concurrency keeps them from overwriting each other: see [`StorageError::StaleWriter`].
///
/// `SCHEMA` is the version of the message type, starting at the default of 1. Increase it when you add a field that
/// must not be lost, as in `State<Balance, 2>`. A member that still runs the old program then refuses to activate the
/// grain, instead of saving it without that field.
///
/// `READS` is the highest schema that can be loaded. To avoid failed calls during a rolling upgrade, first deploy the
/// new field as `State<Balance, 1, 2>` without using it, and then deploy `State<Balance, 2>`. A stored schema version
/// never decreases.
pub struct State<T, const SCHEMA: u32 = 1, const READS: u32 = SCHEMA> {
    value: T,
    /// `None` until the state is loaded.
    binding: Option<StateBinding>,
}

/// Connects a loaded state to its stored record.
struct StateBinding {
    driver: Arc<Driver>,
    cluster: ClusterContext,
    is_saved: bool,
    /// The schema version to save with.
    schema: u32,
    /// The maximum size to save. If the stored state is larger than the configured limit, its size is the limit.
    limit: usize,
    /// The index entries of the state in memory.
    entries: BTreeSet<Bytes>,
}

impl<T: Message + Default + Clone, const SCHEMA: u32, const READS: u32> State<T, SCHEMA, READS> {
    /// Loads the state of a grain, or the default value if none was saved. Call it in `on_activate`.
    ///
    /// # Errors
    /// Propagating the error with `?` fails the activation. If the storage backend has failed, the callers retry, as
    /// they do after an overload.
    pub async fn load(context: &GrainContext) -> Result<Self, StorageError> {
        const { assert!(READS >= SCHEMA, "`READS` must be at least `SCHEMA`, as in `State<T, 1, 2>`") }
        let mut binding = StateBinding::new(context, SCHEMA)?;
        let record = binding.load(type_name::<T>(), READS).await.map_err(changed_nothing)?;
        let value = match &record {
            None => T::default(),
            Some(Record { data, .. }) => T::decode(data.clone()).map_err(StorageError::Malformed)?,
        };
        binding.adopt(record);
        Ok(Self { value, binding: Some(binding) })
    }

    /// Returns `true` if the state has been saved and not cleared since. Call it as `State::is_saved(&self.balance)`;
    /// it is an associated function so that it does not shadow a method of the message.
    #[must_use]
    pub fn is_saved(this: &Self) -> bool {
        this.binding.as_ref().is_some_and(|binding| binding.is_saved)
    }

    /// Changes the state and saves it. When this returns, the change is durable. After an error, either the state
    /// matches what is stored or the activation ends.
    ///
    /// In a [`Turn`](crate::Turn), this only changes the state in memory, and the turn's commit saves it. The only
    /// error there is [`StateTooLarge`](StorageError::StateTooLarge), which also fails the turn.
    ///
    /// If the future is dropped before it completes, the activation ends, because the outcome is unknown.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn save(&mut self, change: impl FnOnce(&mut T)) -> Result<(), StorageError> {
        let binding = self.binding.as_mut().ok_or(StorageError::NotLoaded)?;
        if binding.touch_turn() {
            change(&mut self.value);
            return binding.save_or_fail_turn(binding.encode(&self.value));
        }
        let mut value = self.value.clone();
        change(&mut value);
        binding.save(Some(binding.encode(&value)?)).await?;
        self.value = value;
        Ok(())
    }

    /// Removes the stored state and resets it to the default value. Otherwise it behaves like [`save`](Self::save).
    /// [`find_all`](crate::ClusterContext::find_all) then returns the grain only if it has rows. To remove all of a
    /// grain's data, use [`Turn::delete_grain`](crate::Turn::delete_grain).
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn clear(&mut self) -> Result<(), StorageError> {
        let binding = self.binding.as_mut().ok_or(StorageError::NotLoaded)?;
        binding.clear().await?;
        self.value = T::default();
        Ok(())
    }
}

impl StateBinding {
    fn new(context: &GrainContext, schema: u32) -> Result<Self, StorageError> {
        context.check_may_load()?;
        let driver = Arc::clone(context.driver().ok_or(StorageError::NoStorage)?);
        if driver.has_state() {
            return Err(StorageError::LoadedTwice);
        }
        Ok(Self {
            driver,
            cluster: context.cluster.clone(),
            is_saved: false,
            schema,
            limit: context.cluster.original_node().config.max_state_size,
            entries: BTreeSet::new(),
        })
    }

    fn indexes(&self) -> impl Iterator<Item = &AnyIndex> {
        self.cluster.original_node().config.indexes.iter().filter(|index| index.id.kind == self.driver.grain().kind)
    }

    fn entries_of(&self, record: Option<&Record>) -> BTreeSet<Bytes> {
        index::entries(self.driver.telemetry(), self.indexes(), &self.driver.grain().identity, record)
    }

    /// Reads the record of a state whose type has the name `own`.
    #[inline(never)]
    fn load(&self, own: &'static str, known: u32) -> BoxFuture<'_, Result<Option<Record>, StorageError>> {
        Box::pin(async move {
            if let Some(AnyIndex { id, state, .. }) = self.indexes().find(|index| index.state != own) {
                return Err(StorageError::Invalid(format!("the index {id} reads a {state}, but the state is a {own}")));
            }

            self.driver.backend.check_indexes().await?;
            match self.driver.load().await? {
                Some(Record { schema: stored, .. }) if stored > known => {
                    Err(StorageError::NewerSchema { stored, known })
                }
                record => Ok(record),
            }
        })
    }

    /// Completes a load whose record has been decoded.
    fn adopt(&mut self, record: Option<Record>) {
        self.entries = self.entries_of(record.as_ref());
        self.is_saved = record.as_ref().is_some_and(has_state);
        if let Some(Record { schema, data, .. }) = record {
            self.schema = self.schema.max(schema);
            self.limit = self.limit.max(data.len());
        }
        self.driver.set_has_state();
    }

    /// Encodes a record. The commit assigns its version.
    fn encode(&self, value: &impl Message) -> Result<Record, StorageError> {
        let bytes = value.encoded_len();
        if bytes > self.limit {
            return Err(state_too_large(bytes, self.limit));
        }
        Ok(Record { version: 0, schema: self.schema, data: value.encode_to_vec().into() })
    }

    /// Marks the running turn as one that changes the state. Returns `false` outside a turn.
    fn touch_turn(&self) -> bool {
        self.driver.pipeline.turn(|turn| turn.transaction.touch()).is_some()
    }

    fn save_or_fail_turn(&mut self, record: Result<Record, StorageError>) -> Result<(), StorageError> {
        if let Err(error) = &record {
            self.driver.pipeline.turn(|turn| turn.fail(error.clone().into()));
        }
        self.save_with_turn(Some(record?));
        Ok(())
    }

    fn save_with_turn(&mut self, record: Option<Record>) {
        let entries = self.entries_of(record.as_ref());
        let rows = index::changes(&self.driver.grain().identity, &self.entries, &entries);
        self.entries = entries;
        self.is_saved = record.as_ref().is_some_and(has_state);
        self.driver.pipeline.turn(|turn| turn.transaction.save(new_data(record), rows));
    }

    async fn save(&mut self, record: Option<Record>) -> Result<(), StorageError> {
        let entries = self.entries_of(record.as_ref());
        let is_saved = record.as_ref().is_some_and(has_state);
        let rows = index::changes(&self.driver.grain().identity, &self.entries, &entries);
        self.driver.save(new_data(record), rows).await?;
        self.entries = entries;
        self.is_saved = is_saved;
        Ok(())
    }

    async fn clear(&mut self) -> Result<(), StorageError> {
        let has_rows = self.driver.has_rows().await.map_err(read_error)?;
        // Rows need a record, whose version fences stale activations.
        let record = has_rows.then(|| Record { version: 0, schema: 0, data: Bytes::new() });
        if self.driver.pipeline.turn(|_| ()).is_some() {
            self.save_with_turn(record);
            return Ok(());
        }
        self.save(record).await
    }
}

fn new_data(record: Option<Record>) -> NewData {
    record.map_or(NewData::Cleared, |Record { schema, data, .. }| NewData::Saved { schema, data })
}

impl<T, const SCHEMA: u32, const READS: u32> Deref for State<T, SCHEMA, READS> {
    type Target = T;

    fn deref(&self) -> &T {
        if self.binding.is_none() {
            report_unloaded(type_name::<T>());
        }
        &self.value
    }
}

/// Logs that a state is read without having been loaded, once per type. It does not panic, because released programs
/// may read the default on purpose.
#[cold]
fn report_unloaded(state: &'static str) {
    static REPORTED: RwLock<BTreeSet<&str>> = RwLock::new(BTreeSet::new());
    let is_known = REPORTED.read().is_ok_and(|reported| reported.contains(state));
    if !is_known && REPORTED.write().is_ok_and(|mut reported| reported.insert(state)) {
        logging::error!(
            state,
            "a State was read before it was loaded, so it has the default value instead of the stored one: \
             assign `State::load(context).await?` to it in on_activate"
        );
    }
}

/// A placeholder until [`load`](Self::load). Saving it fails, and reading it logs an error.
impl<T: Default, const SCHEMA: u32, const READS: u32> Default for State<T, SCHEMA, READS> {
    fn default() -> Self {
        Self { value: T::default(), binding: None }
    }
}

impl<T: fmt::Debug, const SCHEMA: u32, const READS: u32> fmt::Debug for State<T, SCHEMA, READS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}
