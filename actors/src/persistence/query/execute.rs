//! Executes a query on the storage backend. A node without a backend forwards it to a grain on a member that has one.

use bytes::Bytes;
use gristmill_core::transaction::keys;
use gristmill_storage::{Order, StorageError};
use prost::Message;

use super::MAX_PAGE_SIZE;
use crate::call::ErrorCode;
use crate::call::request_error::RequestError;
use crate::call::reserved::SWEEPER_KIND;
use crate::node::context::ClusterContext;
use crate::node::index::{IndexId, grain_of};
use crate::node::store::Store;
use crate::persistence::index_status::IndexRecord;
use crate::request::GrainRef;
use crate::request::Typed;
use crate::runtime::environment::random_range;

pub(crate) const METHOD: &str = "find";

/// The number of finder grains that share the queries of clients. Each runs one query at a time.
const FINDERS: u8 = 64;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueryRequest {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    /// `None` selects all grains of the kind.
    #[prost(string, optional, tag = "2")]
    pub(super) index: Option<String>,
    /// The start of the range of entry keys, which extends up to `end`.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) start: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) end: Bytes,
    #[prost(bool, tag = "5")]
    pub(super) descending: bool,
    /// [`QueryResponse::next`] of the previous page, or empty.
    #[prost(bytes = "vec", tag = "6")]
    pub(super) after: Vec<u8>,
    /// `None` requests a count.
    #[prost(uint64, optional, tag = "7")]
    pub(super) limit: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueryResponse {
    #[prost(string, repeated, tag = "1")]
    pub(super) names: Vec<String>,
    /// The cursor, if more results follow: the last name, preceded by its value in an index query.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(super) next: Option<Vec<u8>>,
    #[prost(uint64, tag = "3")]
    pub(super) count: u64,
    /// The reason why the index cannot be queried yet.
    #[prost(string, optional, tag = "4")]
    pub(super) incomplete: Option<String>,
}

impl QueryRequest {
    pub(super) fn index_id(&self) -> Option<IndexId> {
        self.index.clone().map(|name| IndexId { kind: self.kind.clone(), name })
    }

    pub(super) async fn execute(&self, cluster: &ClusterContext) -> Result<QueryResponse, RequestError> {
        if cluster.reads_storage() {
            return self.answer(cluster).await.map_err(|error| RequestError::Rejected(error.into()));
        }
        let first = random_range(0..FINDERS);
        let mut finder = first;
        loop {
            let grain = GrainRef::for_one_call(cluster.clone(), (SWEEPER_KIND, finder.to_string()).into());
            finder = (finder + 1) % FINDERS;
            match grain.call_idempotent(&Typed(METHOD, self)).await {
                // The finder's member runs an older version.
                Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented && finder != first => {}
                reply => {
                    let unexpected = |error: prost::DecodeError| RequestError::UnexpectedReply {
                        expected: format!("the result of {METHOD}"),
                        problem: error.to_string(),
                    };
                    return reply?.data.decode().map_err(unexpected);
                }
            }
        }
    }

    pub(crate) async fn answer(&self, cluster: &ClusterContext) -> Result<QueryResponse, StorageError> {
        let storage = cluster.storage().ok_or(StorageError::NoStorage)?;
        let Some(index) = self.index_id() else { return self.query_kind(&storage).await };
        let incomplete = if let Some(member) = index.missing_on(&cluster.topology()) {
            format!("{} hosts the kind without the index {index}: upgrade this member", member.address)
        } else if IndexRecord::load(&storage, &index).await?.is_complete() {
            return self.query_index(&storage, &index.keys().start).await;
        } else {
            // Fails if the backend cannot build an index.
            storage.names(&self.kind, None, Order::Ascending, 1).await?;
            format!("{index} is being built")
        };
        Ok(QueryResponse { incomplete: Some(incomplete), ..QueryResponse::default() })
    }

    async fn query_kind(&self, storage: &Store) -> Result<QueryResponse, StorageError> {
        let Some(limit) = self.page() else { return storage.count_names(&self.kind).await.map(QueryResponse::counted) };
        let after = str::from_utf8(&self.after).ok().filter(|after| !after.is_empty());
        let mut names = storage.names(&self.kind, after, self.order(), limit + 1).await?;
        let next = truncate_page(&mut names, limit).map(|last| last.clone().into());
        Ok(QueryResponse { names, next, ..QueryResponse::default() })
    }

    async fn query_index(&self, storage: &Store, prefix: &[u8]) -> Result<QueryResponse, StorageError> {
        let mut start = self.start.clone();
        let mut end = self.end.clone();
        let Some(limit) = self.page() else {
            return storage.count_rows(&start..&end).await.map(QueryResponse::counted);
        };
        // A cursor is untrusted input, so it may only narrow the range.
        let last = [prefix, &self.after].concat();
        match self.order() {
            _ if self.after.is_empty() => {}
            Order::Ascending => start = start.max(keys::after(&last)),
            Order::Descending => end = end.min(last.into()),
        }
        let mut entries = storage.scan(&start..&end, self.order(), limit + 1).await?;
        let next = truncate_page(&mut entries, limit).and_then(|(key, _)| key.strip_prefix(prefix)).map(Vec::from);
        let names = entries.iter().filter_map(|(key, value)| grain_of(key, value)).collect();
        Ok(QueryResponse { names, next, ..QueryResponse::default() })
    }

    fn page(&self) -> Option<usize> {
        self.limit.map(|limit| usize::try_from(limit).unwrap_or(MAX_PAGE_SIZE).min(MAX_PAGE_SIZE))
    }

    const fn order(&self) -> Order {
        if self.descending { Order::Descending } else { Order::Ascending }
    }
}

impl QueryResponse {
    fn counted(count: u64) -> Self {
        Self { count, ..Self::default() }
    }
}

/// Truncates to `limit` items. Returns the last remaining item if any were removed.
fn truncate_page<T>(found: &mut Vec<T>, limit: usize) -> Option<&T> {
    let has_more = found.len() > limit;
    found.truncate(limit);
    found.last().filter(|_| has_more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_encoding_never_changes() {
        let request = QueryRequest {
            kind: "lot".into(),
            index: Some("ends".into()),
            start: "from".into(),
            end: "to".into(),
            descending: true,
            after: "vase".into(),
            limit: Some(300),
        };
        let golden = b"\x0a\x03lot\x12\x04ends\x1a\x04from\x22\x02to\x28\x01\x32\x04vase\x38\xac\x02";
        assert_eq!(request.encode_to_vec(), golden);
        assert_eq!(QueryRequest::decode(&golden[..]), Ok(request));
        // A limit of zero is sent, because no limit asks for a count.
        assert_eq!(QueryRequest { limit: Some(0), ..QueryRequest::default() }.encode_to_vec(), b"\x38\0");
        assert_eq!(METHOD, "find");
    }

    #[test]
    fn response_encoding_never_changes() {
        let names = vec!["lamp".into(), "vase".into()];
        let found = QueryResponse { names, next: Some("next".into()), count: 300, incomplete: Some("why".into()) };
        let golden = b"\x0a\x04lamp\x0a\x04vase\x12\x04next\x18\xac\x02\x22\x03why";
        assert_eq!(found.encode_to_vec(), golden);
        assert_eq!(QueryResponse::decode(&golden[..]), Ok(found));
    }
}
