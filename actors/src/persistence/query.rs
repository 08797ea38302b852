//! Queries for grains: by the values of an [`Index`], or all grains of a kind.

mod execute;

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use gristmill_storage::internal::{from_hex, hex};
use tokio::time::{Instant, sleep, timeout_at};

use self::execute::QueryResponse;
pub(crate) use self::execute::{METHOD, QueryRequest};
use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError, Running};
use crate::node::context::ClusterContext;
use crate::node::index::key::{Key, TupleKey, span};
use crate::node::index::{Index, first_bytes, value_bytes};
use crate::request::{GrainClient, stored};
use crate::runtime::boxed::BoxFuture;
use crate::runtime::timer::deadline_in;

/// The maximum number of grains on a page.
pub(crate) const MAX_PAGE_SIZE: usize = 10_000;

/// The interval at which a query polls an incomplete index.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ClusterContext {
    /// Queries an index. Grains are ordered by their indexed value, and then by name. It works on members and clients,
    /// and does not activate the grains.
    ///
    /// ```
    /// # use gristmill::ClusterContext;
    /// # use gristmill::query::{FindError, Index};
    /// # #[gristmill::grain]
    /// # trait Auction {}
    /// # const RUNNING: Index<AuctionClient, u64, u64> = Index::new("running", |ends| Some(*ends));
    /// # async fn ending(context: ClusterContext, tomorrow: u64) -> Result<(), FindError> {
    /// let soon = context.find(RUNNING).range(..tomorrow);
    /// let first = soon.page(20).await?;
    /// if let Some(next) = first.next {
    ///     let second = soon.after(next).page(20).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "query")]
    pub fn find<C: GrainClient, S, K: Key>(&self, index: Index<C, S, K>) -> Find<C, K> {
        let index = index.id(C::KIND);
        let Range { start, end } = index.keys();
        Find::new(
            self,
            QueryRequest { kind: index.kind, index: Some(index.name), start, end, ..QueryRequest::default() },
        )
    }

    /// Queries all grains of a kind that have stored data, ordered by name in the storage backend's collation:
    /// `context.find_all::<AccountClient>().count()`.
    pub fn find_all<C: GrainClient>(&self) -> Find<C, ()> {
        Find::new(self, QueryRequest { kind: C::KIND.into(), ..QueryRequest::default() })
    }
}

/// A query for grains: see [`ClusterContext::find`].
#[doc(alias = "Query")]
#[must_use = "a query does nothing until `page` or `count` is awaited"]
pub struct Find<C, K> {
    cluster: ClusterContext,
    request: QueryRequest,
    /// The key prefix of all entries of the index.
    prefix: Bytes,
    cursor: String,
    types: PhantomData<fn(K) -> C>,
}

/// One page of the results of a query.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Page<C> {
    /// A client for each grain on the page.
    pub grains: Vec<C>,
    /// The pagination cursor for [`Find::after`]; `None` on the last page. It is URL-safe and valid on any node. It is
    /// not encrypted, and reveals the last value and name.
    pub next: Option<String>,
}

/// The error of a failed query. A query never modifies data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// No member declares the index, which is given as `kind/name`.
    #[error("no member has the index {0}: add it with Kind::index")]
    UnknownIndex(String),
    /// The index is being built, or is waiting for a member that does not declare it. Retry later.
    #[error("the index is not complete yet: {0}")]
    Incomplete(String),
    /// The cursor is not the [`next`](Page::next) of a page. This is the caller's error.
    #[error("the cursor is not the `next` of a page")]
    InvalidCursor,
    /// No member has a storage backend that supports queries. Retrying does not help.
    #[error("queries are not supported: {0}")]
    Unsupported(String),
    /// No member with a storage backend was reachable, or the backend failed. Retrying may help.
    #[error("the query failed: {0}")]
    Failed(String),
}

impl<C: GrainClient, K: Key> Find<C, K> {
    /// Restricts the query to grains with this value.
    pub fn equal(self, value: K) -> Self {
        self.range(&value..=&value)
    }

    /// Restricts the query to grains with a value in this range.
    pub fn range(self, values: impl RangeBounds<K>) -> Self {
        let keys = span(&self.prefix, &values, value_bytes);
        self.within(keys)
    }

    /// Restricts the query to grains whose value is a tuple with this first element.
    pub fn first_part(self, first: K::First) -> Self
    where
        K: TupleKey,
    {
        let keys = span::<K::First>(&self.prefix, &(&first..=&first), first_bytes);
        self.within(keys)
    }

    fn within(mut self, Range { start, end }: Range<Bytes>) -> Self {
        self.request.start = start.max(self.request.start);
        self.request.end = end.min(self.request.end);
        self
    }
}

impl<C: GrainClient, K> Find<C, K> {
    fn new(cluster: &ClusterContext, request: QueryRequest) -> Self {
        let prefix = request.start.clone();
        Self { cluster: cluster.clone(), request, prefix, cursor: String::new(), types: PhantomData }
    }

    /// Returns the grains in descending order.
    pub const fn descending(mut self) -> Self {
        self.request.descending = true;
        self
    }

    /// Continues from a page's [`next`](Page::next) cursor. An empty string selects the first page.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = cursor.into();
        self
    }

    /// Returns up to `limit` grains. The limit is clamped to between 1 and 10,000. The result reflects every change
    /// that was acknowledged before the query. A write-behind change counts only once it is stored.
    ///
    /// # Errors
    /// See [`FindError`]. If the index is incomplete, the query waits for it for as long as a call would.
    pub async fn page(&self, limit: usize) -> Result<Page<C>, FindError> {
        let request = self.request.for_page(&self.cursor, limit)?;
        let QueryResponse { names, next, .. } = request.run(&self.cluster).await?;
        let grains = names.into_iter().map(|name| C::from_grain(self.cluster.grain((C::KIND, name)))).collect();
        Ok(Page { grains, next: next.as_deref().map(hex) })
    }

    /// Counts the matching grains on all pages. The database reads one entry per grain.
    ///
    /// # Errors
    /// As for [`page`](Self::page).
    pub async fn count(&self) -> Result<u64, FindError> {
        Ok(self.request.run(&self.cluster).await?.count)
    }
}

impl QueryRequest {
    fn for_page(&self, cursor: &str, limit: usize) -> Result<Self, FindError> {
        let after = from_hex(cursor).ok_or(FindError::InvalidCursor)?;
        if self.index.is_none() && (after.contains(&0) || str::from_utf8(&after).is_err()) {
            return Err(FindError::InvalidCursor);
        }
        let limit = Some(limit.clamp(1, MAX_PAGE_SIZE) as u64);
        Ok(Self { limit, after, ..self.clone() })
    }

    #[inline(never)]
    fn run<'a>(&'a self, cluster: &'a ClusterContext) -> BoxFuture<'a, Result<QueryResponse, FindError>> {
        Box::pin(async move {
            let deadline =
                Running::deadline().unwrap_or_else(|| deadline_in(cluster.current_node().config.request_timeout));
            let asked = async {
                // A grain's query sees the changes of its own earlier turns.
                if let Some(earlier) = Running::earlier() {
                    stored(earlier).await?;
                }
                loop {
                    if let Some(index) = self.index_id().filter(|index| !index.is_known(&cluster.topology())) {
                        return Err(FindError::UnknownIndex(index.to_string()));
                    }
                    let found = self.execute(cluster).await?;
                    match found.incomplete {
                        None => return Ok(found),
                        Some(why) if Instant::now() + 3 * POLL_INTERVAL >= deadline => {
                            return Err(FindError::Incomplete(why));
                        }
                        Some(_) => sleep(POLL_INTERVAL).await,
                    }
                }
            };
            timeout_at(deadline, asked).await.unwrap_or_else(|_| Err(FindError::Failed("timed out".into())))
        })
    }
}

impl<C, K> Clone for Find<C, K> {
    fn clone(&self) -> Self {
        let Self { cluster, request, prefix, cursor, .. } = self;
        Self {
            cluster: cluster.clone(),
            request: request.clone(),
            prefix: prefix.clone(),
            cursor: cursor.clone(),
            ..*self
        }
    }
}

impl<C, K> fmt::Debug for Find<C, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Find").field(&self.request).finish()
    }
}

impl From<RequestError> for FindError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::UnknownKind { .. } => Self::Unsupported("no member has a storage backend".into()),
            RequestError::Rejected(error) if error.code == ErrorCode::Internal => Self::Unsupported(error.message),
            other => Self::Failed(other.to_string()),
        }
    }
}

#[cfg(feature = "serde")]
impl<E> From<FindError> for crate::call::call_error::CallError<E> {
    fn from(error: FindError) -> Self {
        GrainError::from(error).into()
    }
}

impl From<FindError> for GrainError {
    fn from(error: FindError) -> Self {
        let code = match error {
            FindError::UnknownIndex(_) | FindError::Unsupported(_) => ErrorCode::Internal,
            FindError::InvalidCursor => ErrorCode::InvalidArgument,
            FindError::Incomplete(_) | FindError::Failed(_) => ErrorCode::Aborted,
        };
        Self::new(code, error.to_string())
    }
}
