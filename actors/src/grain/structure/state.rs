//! Loads the state of a struct grain, and decides what a change has to store.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::transaction::job::Jobs;
use gristmill_core::transaction::{NewData, Snapshot};
use gristmill_storage::internal::{has_state, state_too_large};
use gristmill_storage::{RowChange, StorageError};

use super::codec::Codec;
use super::definition::{Format, GrainState, Method};
use crate::call::GrainError;
use crate::call::json::Members;
use crate::call::storage_error::changed_nothing;
use crate::grain::durable::turn::Scope;
use crate::node::index::{self, AnyIndex};
use crate::persistence::index_status::outdate_unknown;

/// The contents of a [`Snapshot`]. The machine drops snapshots while it handles an input, which a panic in the user's
/// destructor must not interrupt.
struct Contained<G>(Option<Current<G>>);

impl<G> Drop for Contained<G> {
    fn drop(&mut self) {
        drop(catch_unwind(AssertUnwindSafe(|| self.0 = None)));
    }
}

/// A state, and what is known about its record.
pub(super) struct Current<G> {
    pub(super) state: Arc<G>,
    /// The number of changes in this activation.
    pub(super) revision: u64,
    /// `None` if the kind has no jobs.
    pub(super) jobs: Option<Arc<Jobs>>,
    /// `None` for a memory grain.
    stored: Option<Arc<Stored>>,
}

struct Stored {
    /// The JSON of the state, without unknown fields. Empty if the record is missing or differs from what this
    /// program would write, including its schema, so that the next change stores the state in any case.
    json: Bytes,
    /// The top-level fields that a newer version has written, by key and with their JSON.
    unknown: Arc<[(String, String)]>,
    /// The record is not JSON yet. Once it is, it may have fields that the prost message lacks.
    may_be_prost: bool,
    entries: BTreeSet<Bytes>,
    schema: u32,
    /// The maximum size to save. If the loaded state is larger than the configured limit, its size is the limit.
    limit: usize,
}

/// A new record, and the changes of its index entries.
pub(super) type Save = (NewData, Vec<(Bytes, RowChange)>);

impl<G: GrainState> Current<G> {
    /// Returns the state of a snapshot that the machine has provided.
    pub(super) fn of(snapshot: Option<&Snapshot>) -> Result<&Self, GrainError> {
        let current = snapshot.and_then(Snapshot::get).and_then(|contained: &Contained<G>| contained.0.as_ref());
        current.ok_or_else(|| StorageError::StaleWriter.into())
    }

    pub(super) fn into_snapshot(self) -> Snapshot {
        Snapshot::new(Contained(Some(self)))
    }

    /// The successor after a turn that does not touch the state.
    pub(super) fn unchanged(&self) -> Self {
        Self { state: Arc::clone(&self.state), jobs: self.jobs.clone(), stored: self.stored.clone(), ..*self }
    }

    pub(super) async fn load(scope: &Scope) -> Result<Self, GrainError> {
        let (state, stored) = Self::load_state(scope).await?;
        let mut jobs = None;
        if const { Method::has_jobs::<G>() } {
            let (grain, (range, limit)) = (scope.driver.grain(), Jobs::rows(scope.driver.grain()));
            let rows = scope.driver.storage().first_rows(range, limit).await.map_err(changed_nothing)?;
            jobs = Some(Arc::new(Jobs::load(grain, rows).map_err(GrainError::internal)?));
        }
        Ok(Self { state: Arc::new(state), revision: 0, jobs, stored })
    }

    async fn load_state(scope: &Scope) -> Result<(G, Option<Arc<Stored>>), GrainError> {
        let Some(Format { codec, schema, reads_schema }) = G::__FORMAT else {
            return Ok((G::default(), None));
        };
        let (node, driver) = (scope.context.cluster.instance(), &scope.driver);
        outdate_unknown(node, driver.storage()).await.map_err(changed_nothing)?;
        let record = driver.load().await.map_err(changed_nothing)?.filter(has_state);
        let (limit, entries) = (node.config.max_state_size, BTreeSet::new());
        let mut stored = Stored { json: Bytes::new(), unknown: [].into(), may_be_prost: true, entries, schema, limit };
        let Some(record) = record else {
            let state = G::default();
            // A unit struct has nothing to store, and a later version with fields could not load `null`. A raised
            // schema has to be stored all the same, because it protects the rows.
            stored.json = codec.json(&state).ok().filter(|json| json == "null" && schema == 1).unwrap_or_default();
            return Ok((state, Some(Arc::new(stored))));
        };
        if record.schema > reads_schema {
            let (stored, kind) = (record.schema, &driver.grain().kind);
            return Err(GrainError::internal(format_args!(
                "the state has schema {stored}, but this program reads `{kind}` only up to {reads_schema}: \
                 deploy a version with `#[grain(reads_schema = {stored})]`"
            )));
        }
        let state =
            codec.decode(&record.data).map_err(|error| GrainError::internal(format!("stored state: {error}")))?;
        stored.may_be_prost = codec.is_prost(&record.data);
        let json = codec.json(&state).unwrap_or_default();
        if !stored.may_be_prost && json != record.data {
            stored.unknown = unknown_fields(codec, &record.data).into();
        }
        let complete = with_unknown_fields(&json, &stored.unknown);
        if complete == record.data && record.schema >= schema {
            stored.json = json;
        }
        stored.entries = index::entries_of_state(indexes(scope), &driver.grain().identity, &state);
        (stored.schema, stored.limit) = (schema.max(record.schema), limit.max(record.data.len()).max(complete.len()));
        Ok((state, Some(Arc::new(stored))))
    }

    /// Returns the successor with a changed state, and what to save for it, if anything.
    pub(super) fn change_to(&self, state: G, scope: &Scope) -> Result<(Self, Option<Save>), GrainError> {
        let next = |state, stored| Self {
            state: Arc::new(state),
            revision: self.revision + 1,
            jobs: self.jobs.clone(),
            stored,
        };
        let (Some(Format { codec, .. }), Some(old)) = (G::__FORMAT, &self.stored) else {
            return Ok((next(state, None), None));
        };
        let not_saved = |error| GrainError::internal(format!("the state was not saved: {error}"));
        let json = codec.json(&state).map_err(not_saved)?;
        if json == old.json {
            return Ok((next(state, Some(Arc::clone(old))), None));
        }
        let complete = with_unknown_fields(&json, &old.unknown);
        let (data, decoded) = codec.encode(&state, complete, old.may_be_prost).map_err(not_saved)?;
        if data.len() > old.limit {
            return Err(state_too_large(data.len(), old.limit).into());
        }
        // The index builder sees only what is stored, so skipped fields must not count here either.
        let grain = &scope.driver.grain().identity;
        let entries = index::entries_of_state(indexes(scope), grain, &decoded);
        let rows = index::changes(grain, &old.entries, &entries);
        let (unknown, may_be_prost) = (Arc::clone(&old.unknown), codec.is_prost(&data));
        let stored = Some(Arc::new(Stored { json, unknown, may_be_prost, entries, ..**old }));
        Ok((next(state, stored), Some((NewData::Saved { schema: old.schema, data }, rows))))
    }
}

fn indexes(scope: &Scope) -> impl Iterator<Item = &AnyIndex> {
    let all = &scope.context.cluster.instance().config.indexes;
    all.iter().filter(|index| index.id.kind == scope.driver.grain().kind)
}

/// Returns the members of a stored object that the struct does not declare.
fn unknown_fields<G>(codec: Codec<G>, stored: &[u8]) -> Vec<(String, String)> {
    let (Some(known), Ok(members)) = ((codec.fields)(), serde_json::from_slice::<Members<'_>>(stored)) else {
        return Vec::new();
    };
    members
        .into_iter()
        .filter(|(key, _)| !known.contains(&&**key))
        .map(|(key, json)| (key, json.get().into()))
        .collect()
}

/// Adds unknown fields to the JSON of a state. A struct can write a key that it does not read, which then wins.
fn with_unknown_fields(json: &Bytes, unknown: &[(String, String)]) -> Bytes {
    let members = (!unknown.is_empty()).then(|| serde_json::from_slice::<Members<'_>>(json).ok()).flatten();
    let (Some(members), Some(open)) = (members, json.strip_suffix(b"}")) else { return json.clone() };
    let mut complete = open.to_vec();
    for (key, value) in unknown.iter().filter(|(key, _)| !members.contains_key(key)) {
        let separator = if complete.len() > 1 { "," } else { "" };
        complete.extend(format!("{separator}{}:{value}", serde_json::Value::from(&**key)).as_bytes());
    }
    complete.push(b'}');
    complete.into()
}
