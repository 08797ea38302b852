//! Loads the state of a struct grain, and decides what a change has to store.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use gristmill_core::transaction::job::Jobs;
use gristmill_core::transaction::{NewData, RowScan, Snapshot};
use gristmill_storage::internal::{has_state, state_too_large};
use gristmill_storage::{Record, RowChange, StorageError};

use super::codec::{AnyCodec, AnyState, Encoding, Inspect};
use super::erased::{AnyFormat, Definition};
use super::losses;
use super::scheduler::LimitSource;
use crate::call::GrainError;
use crate::call::json::aliases::Repaired;
use crate::call::json::is_same_unordered;
use crate::call::json::retained::Retained;
use crate::call::request_error::BLOB_ADVICE;
use crate::call::storage_error::changed_nothing;
use crate::grain::durable::turn::Scope;
use crate::node::index::{self, AnyIndex};
use crate::persistence::{Driver, Watched};
use crate::runtime::sync::lock;
use crate::telemetry::unhandled::ErrorSource;

/// The contents of a [`Snapshot`]. The machine drops snapshots while it handles an input, which a panic in the user's
/// destructor must not interrupt.
struct Contained(Option<Current>);

impl Drop for Contained {
    fn drop(&mut self) {
        let Some(Current { state, driver, .. }) = self.0.take() else { return };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(state)))
            && let Some(driver) = driver.upgrade()
        {
            driver.telemetry().unhandled_panic(ErrorSource::Destructor, driver.grain(), &*panic);
        }
    }
}

/// A state, and what is known about its record.
pub(crate) struct Current {
    definition: &'static Definition,
    /// Reports a panic of the state's destructor.
    driver: Weak<Driver>,
    pub(crate) state: Arc<AnyState>,
    /// The number of changes in this activation.
    pub(crate) revision: u64,
    /// `None` if the kind has no jobs.
    pub(crate) jobs: Option<Arc<Jobs>>,
    /// `None` for a memory grain.
    stored: Option<Arc<Stored>>,
}

struct Stored {
    /// The JSON of the state, without unknown fields. Empty if the record is missing or differs from what this
    /// program would write, including its schema, so that the next change stores the state in any case.
    json: Bytes,
    /// What another version has written, and this one does not know.
    retained: Option<Box<Retained>>,
    /// A record that is JSON stays JSON, because it may have fields that the prost message lacks.
    encoding: Encoding,
    entries: BTreeSet<Bytes>,
    /// If two versions have indexed different values, the entries that may or may not exist.
    uncertain_entries: Box<[Bytes]>,
    schema: u32,
    /// The maximum size to save. If the loaded state is larger than the configured limit, its size is the limit.
    limit: usize,
    /// What the last flush has stored instead. All states that were written behind since this one share it.
    flushed: Mutex<Option<Arc<Self>>>,
}

/// A new record, and the changes of its index entries.
pub(crate) type Save = (NewData, Vec<(Bytes, RowChange)>);

impl Current {
    /// Returns the state of a snapshot that the machine has provided.
    pub(crate) fn of(snapshot: Option<&Snapshot>) -> Result<&Self, GrainError> {
        let current = snapshot.and_then(Snapshot::get).and_then(|contained: &Contained| contained.0.as_ref());
        current.ok_or_else(|| StorageError::StaleWriter.into())
    }

    /// Waits for a readable snapshot whose state is later than this revision. `None` if the activation is ending.
    pub(crate) fn after(driver: &Arc<Driver>, revision: u64) -> impl Future<Output = Option<Snapshot>> {
        let is_known = move |snapshot: &Snapshot| Self::of(Some(snapshot)).is_ok_and(|it| it.revision == revision);
        driver.next_snapshot(Watched::State, is_known)
    }

    /// `None` if the kind has no jobs.
    pub(crate) fn limit_source(&self) -> Option<LimitSource<'_>> {
        Some(LimitSource { state: &*self.state, jobs: self.jobs.as_deref()?, revision: self.revision })
    }

    pub(crate) fn into_snapshot(self) -> Snapshot {
        Snapshot::new(Contained(Some(self)))
    }

    /// The successor after a turn that does not touch the state.
    pub(crate) fn unchanged(&self) -> Self {
        let driver = Weak::clone(&self.driver);
        Self { driver, state: Arc::clone(&self.state), jobs: self.jobs.clone(), stored: self.stored.clone(), ..*self }
    }

    pub(crate) async fn load(definition: &'static Definition, scope: &Scope) -> Result<Self, GrainError> {
        let driver = &scope.driver;
        let job_scan = definition.has_jobs().then(|| {
            let (keys, limit) = Jobs::rows(driver.grain());
            RowScan { keys, limit }
        });
        let (record, job_rows) = if definition.format.is_some() {
            driver.backend.check_indexes().await.map_err(changed_nothing)?;
            driver.first_load(job_scan.clone()).await.map_err(changed_nothing)?
        } else {
            (None, None)
        };
        let (state, stored) = Self::decode_state(definition, record.filter(has_state), scope)?;

        let mut jobs = None;
        if let Some(RowScan { keys, limit }) = job_scan {
            let rows = match job_rows {
                Some(rows) => rows,
                None => driver.storage().first_rows(keys, limit).await.map_err(changed_nothing)?,
            };
            let loaded = Jobs::load(driver.grain(), rows).map_err(GrainError::internal)?;
            jobs = Some(Arc::new(loaded.with_limits(definition.job_limit.is_some())));
        }
        Ok(Self { definition, driver: Arc::downgrade(driver), state, revision: 0, jobs, stored })
    }

    fn decode_state(
        definition: &Definition,
        record: Option<Record>,
        scope: &Scope,
    ) -> Result<(Arc<AnyState>, Option<Arc<Stored>>), GrainError> {
        let Some(AnyFormat { codec, schema, reads_schema }) = definition.format else {
            return Ok(((definition.default_state)(), None));
        };
        let node = scope.context.cluster.original_node();
        let driver = &scope.driver;
        let mut stored = Stored::empty(schema, node.config.max_state_size);
        let Some(record) = record else {
            let state = (definition.default_state)();
            // A unit struct has nothing to store, and a later version with fields could not load `null`. A raised
            // schema has to be stored all the same, because it protects the rows.
            stored.json = codec.json(&*state).ok().filter(|json| json == "null" && schema == 1).unwrap_or_default();
            return Ok((state, Some(Arc::new(stored))));
        };

        check_schema(record.schema, reads_schema, &driver.grain().kind)?;
        let (state, repaired) =
            codec.decode(&record.data).map_err(|error| GrainError::internal(format!("stored state: {error}")))?;
        stored.compare_with(&record, codec, &*state, repaired.as_ref());
        stored.entries =
            index::entries_of_state(scope.driver.telemetry(), indexes(scope), &driver.grain().identity, &*state);
        if let Some(repaired) = repaired {
            stored.mark_entries_uncertain(&record, scope);
            losses::report_conflicts(scope, format_args!("a state `{}`", codec.type_name()), repaired.conflicts);
        }
        Ok((state.into(), Some(Arc::new(stored))))
    }

    /// Whether the grain is stored, and `state` differs from this one only in fields that are not.
    pub(crate) fn has_same_stored_fields(&self, state: &AnyState) -> bool {
        let Some(AnyFormat { codec, .. }) = self.definition.format else { return false };
        codec.json(state).is_ok_and(|json| codec.json(&*self.state) == Ok(json))
            && codec.may_stand_for(&*self.state, state)
    }

    /// Whether neither this state nor `state` has JSON, which only a write-behind change can bring about.
    pub(crate) fn stays_invalid(&self, state: &AnyState) -> bool {
        self.definition
            .format
            .is_some_and(|AnyFormat { codec, .. }| codec.json(&*self.state).is_err() && codec.json(state).is_err())
    }

    /// Whether `state` can be encoded within the size limit.
    pub(crate) fn can_store(&self, state: &AnyState) -> bool {
        let (Some(AnyFormat { codec, .. }), Some(stored)) = (self.definition.format, &self.stored) else {
            return false;
        };
        let stored = stored.latest();
        let Ok(json) = codec.json(state) else { return false };
        let encoded = match stored.retained.clone() {
            Some(mut retained) => encode_with(&mut retained, codec, state, &json, stored.limit, &mut |_, _| {}),
            None => codec.encode_own(state, json, stored.encoding, &mut |_, _| {}),
        };
        encoded.is_ok_and(|data| data.len() <= stored.limit)
    }

    /// The successor after a change that is written behind, or has nothing to store.
    pub(crate) fn unsaved(&self, state: Arc<AnyState>) -> Self {
        self.successor(state, self.stored.clone())
    }

    /// Returns the successor with a changed state, and what to save for it, if anything.
    #[inline(always)]
    pub(crate) fn change_to(&self, state: Arc<AnyState>, scope: &Scope) -> Result<(Self, Option<Save>), GrainError> {
        let (Some(AnyFormat { codec, .. }), Some(mut old)) = (self.definition.format, self.stored.as_ref()) else {
            return Ok((self.successor(state, None), None));
        };
        let flushed;
        let mut is_stored = true;
        let flusher = scope.driver.flusher();
        if let Some(flusher) = flusher {
            if scope.driver.pipeline.turn_commits() {
                scope.driver.recovery().check_backend()?;
            }
            flusher.enqueue()?;
            // The reply promises that the state is stored, even if an earlier change has set it.
            is_stored = !flusher.has_unsaved_state();
            flushed = old.latest();
            old = &flushed;
        }

        let json = codec.json(&*state).map_err(not_saved)?;
        if is_stored && json == old.json && codec.may_stand_for(&*self.state, &*state) {
            return Ok((self.successor(state, Some(Arc::clone(old))), None));
        }
        if flusher.is_some() {
            scope.driver.recovery().check_backend()?;
        }
        let (stored, save) = old.replace_by(codec, &*state, json, scope)?;
        Ok((self.successor(state, Some(stored)), Some(save)))
    }

    /// Returns what a flush has to save, if anything. Later saves are relative to it.
    pub(crate) fn take_unsaved(&self, scope: &Scope) -> Result<Option<Save>, GrainError> {
        let (Some(AnyFormat { codec, .. }), Some(committed)) = (self.definition.format, &self.stored) else {
            return Ok(None);
        };
        let old = committed.latest();
        let json = codec.json(&*self.state).map_err(not_saved)?;
        if json == old.json {
            // Two variants of an untagged enum may have the same JSON.
            codec.encode_own(&*self.state, json, old.encoding, &mut |_, _| {}).map_err(not_saved)?;
            return Ok(None);
        }
        let (stored, save) = old.replace_by(codec, &*self.state, json, scope)?;
        *lock(&committed.flushed) = Some(stored);
        Ok(Some(save))
    }

    #[inline]
    fn successor(&self, state: Arc<AnyState>, stored: Option<Arc<Stored>>) -> Self {
        let driver = Weak::clone(&self.driver);
        Self {
            definition: self.definition,
            driver,
            state,
            revision: self.revision + 1,
            jobs: self.jobs.clone(),
            stored,
        }
    }
}

impl Stored {
    fn latest(self: &Arc<Self>) -> Arc<Self> {
        Arc::clone(lock(&self.flushed).as_ref().unwrap_or(self))
    }

    /// Encodes the record that replaces this one. `json` is that of `state`.
    #[inline]
    fn replace_by(
        &self,
        codec: &dyn AnyCodec,
        state: &AnyState,
        json: Bytes,
        scope: &Scope,
    ) -> Result<(Arc<Self>, Save), GrainError> {
        let mut retained = self.retained.clone();
        let grain = &scope.driver.grain().identity;
        let mut entries = BTreeSet::new();
        // The index builder sees only what is stored, so skipped fields must not count here either.
        let mut index = |data: &[u8], decoded: &AnyState| {
            if data.len() <= self.limit {
                entries = index::entries_of_state(scope.driver.telemetry(), indexes(scope), grain, decoded);
            }
        };
        let encoded = match &mut retained {
            Some(retained) => encode_with(retained, codec, state, &json, self.limit, &mut index),
            None => codec.encode_own(state, json.clone(), self.encoding, &mut index),
        };
        let data = encoded.map_err(not_saved)?;
        check_size(data.len(), self.limit)?;
        let rows = self.index_changes(grain, &entries);

        if let Some(retained) = &mut retained {
            losses::report_unknown(scope, format_args!("a state `{}`", codec.type_name()), retained.take_lost());
        }
        let stored = Arc::new(Self {
            json,
            retained: retained.filter(|retained| !retained.is_empty()),
            encoding: encoding_after(codec, &data),
            entries,
            uncertain_entries: Box::default(),
            flushed: Mutex::default(),
            ..*self
        });
        Ok((stored, (NewData::Saved { schema: self.schema, data }, rows)))
    }

    fn empty(schema: u32, limit: usize) -> Self {
        Self {
            json: Bytes::new(),
            retained: None,
            encoding: Encoding::AsDeclared,
            entries: BTreeSet::new(),
            uncertain_entries: Box::default(),
            schema,
            limit,
            flushed: Mutex::default(),
        }
    }

    /// Notes how `record` differs from what this program would write for `state`, which was decoded from it.
    fn compare_with(&mut self, record: &Record, codec: &dyn AnyCodec, state: &AnyState, repaired: Option<&Repaired>) {
        let json = codec.json(state).unwrap_or_default();
        let reencode = |json: &[u8]| codec.untyped().of.reencode(json);
        if let Some(source) = codec.untyped().source(&record.data, repaired).filter(|source| json != source) {
            self.retained = Retained::find(source, &json, codec.untyped().of.fields(), &reencode).map(Box::new);
        }
        let complete = match &mut self.retained {
            Some(retained) => retained.add_to(&json, &reencode),
            None => json.clone(),
        };
        if complete == record.data && record.schema >= self.schema {
            self.json = json;
        }
        self.encoding = encoding_after(codec, &record.data);
        self.schema = self.schema.max(record.schema);
        self.limit = self.limit.max(record.data.len()).max(complete.len());
    }

    /// The changes after which the index has exactly these entries for the grain.
    #[inline]
    fn index_changes(&self, grain: &str, entries: &BTreeSet<Bytes>) -> Vec<(Bytes, RowChange)> {
        let mut rows = index::changes(grain, &self.entries, entries);
        let outdated = self.uncertain_entries.iter().filter(|entry| !entries.contains(*entry));
        rows.extend(outdated.map(|entry| (entry.clone(), RowChange::Clear)));
        rows
    }

    /// Two versions have written `record`, and the index may have the entries of either.
    fn mark_entries_uncertain(&mut self, record: &Record, scope: &Scope) {
        let mut entries = std::mem::take(&mut self.entries);
        entries.extend(index::entries_of_versions(
            scope.driver.telemetry(),
            indexes(scope),
            &scope.driver.grain().identity,
            Some(record),
        ));
        self.uncertain_entries = entries.into_iter().collect();
    }
}

fn not_saved(error: impl Display) -> GrainError {
    GrainError::internal(format!("the state was not saved: {error}"))
}

/// The encoding of the record that replaces `stored`.
fn encoding_after(codec: &dyn AnyCodec, stored: &[u8]) -> Encoding {
    if codec.untyped().is_prost(stored) { Encoding::AsDeclared } else { Encoding::Json }
}

#[inline]
fn check_size(bytes: usize, limit: usize) -> Result<(), GrainError> {
    if bytes <= limit {
        return Ok(());
    }
    let mut error = GrainError::from(state_too_large(bytes, limit));
    error.message.push_str(BLOB_ADVICE);
    Err(error)
}

fn check_schema(stored: u32, reads_schema: u32, kind: &str) -> Result<(), GrainError> {
    if stored <= reads_schema {
        return Ok(());
    }
    Err(GrainError::internal(format_args!(
        "the state has schema {stored}, but this program reads `{kind}` only up to {reads_schema}: \
         deploy a version with `#[grain(reads_schema = {stored})]`"
    )))
}

fn indexes(scope: &Scope) -> impl Iterator<Item = &AnyIndex> {
    let all = &scope.context.cluster.original_node().config.indexes;
    all.iter().filter(|index| index.id.kind == scope.driver.grain().kind)
}

/// Encodes a state with its unknown data. Discardable data must neither change the state nor make its change fail.
#[cold]
fn encode_with(
    retained: &mut Retained,
    codec: &dyn AnyCodec,
    state: &AnyState,
    json: &Bytes,
    limit: usize,
    inspect: Inspect<'_>,
) -> Result<Bytes, String> {
    let complete = |retained: &mut Retained| retained.add_to(json, &|json| codec.untyped().of.reencode(json));
    let with_all = complete(retained);
    if !retained.has_discardable() {
        return codec.encode(state, with_all, Encoding::Json, inspect);
    }

    let mut is_intact = false;
    let encoded = codec.encode(state, with_all, Encoding::Json, &mut |data, decoded| {
        is_intact = data.len() <= limit && codec.json(decoded).is_ok_and(|again| is_same_unordered(&again, json));
        if is_intact {
            inspect(data, decoded);
        }
    });
    if is_intact {
        return encoded;
    }
    retained.discard();
    codec.encode(state, complete(retained), Encoding::Json, inspect)
}
