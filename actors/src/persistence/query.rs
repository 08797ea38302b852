//! Finding grains: by the values of an [`Index`], or all of a kind.

mod execute;

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use gristmill_storage::internal::{from_hex, hex};
use tokio::time::{Instant, sleep, timeout_at};

use self::execute::Found;
pub(crate) use self::execute::{METHOD, Question};
use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError, Running};
use crate::node::context::ClusterContext;
use crate::node::index::key::{Key, TupleKey, span};
use crate::node::index::{Index, first_bytes, value_bytes};
use crate::request::{GrainClient, stored};
use crate::runtime::timer::deadline_in;

/// Grains on a page, at most.
pub(crate) const PAGE: usize = 10_000;

/// The pause before an index is looked at again that is not complete.
const AGAIN: Duration = Duration::from_millis(100);

impl ClusterContext {
    /// The grains in an index, in the order of their values, and with equal values in that of their names. It works on
    /// members and on clients, and activates none of these grains.
    ///
    /// ```
    /// # use gristmill::{ClusterContext, FindError, Index};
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
    pub fn find<C: GrainClient, S, K: Key>(&self, index: Index<C, S, K>) -> Find<C, K> {
        let index = index.id(C::KIND);
        let Range { start, end } = index.keys();
        Find::new(self, Question { kind: index.kind, index: Some(index.name), start, end, ..Question::default() })
    }

    /// All grains of a kind that have stored something, in the order in which the storage sorts their names:
    /// `context.find_all::<AccountClient>().count()`.
    pub fn find_all<C: GrainClient>(&self) -> Find<C, ()> {
        Find::new(self, Question { kind: C::KIND.into(), ..Question::default() })
    }
}

/// A query for grains: see [`ClusterContext::find`].
#[must_use = "a query does nothing until its `page` or its `count` is awaited"]
pub struct Find<C, K> {
    cluster: ClusterContext,
    question: Question,
    /// Of all entries of the index.
    prefix: Bytes,
    cursor: String,
    types: PhantomData<fn(K) -> C>,
}

/// Some of the grains that a query has found.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Page<C> {
    /// Their clients.
    pub grains: Vec<C>,
    /// Where the next page begins, for [`Find::after`]; `None` on the last one. It fits into a URL, holds on any node,
    /// and is no secret: it tells the last value and name.
    pub next: Option<String>,
}

/// Why a query has no answer. A query changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// No member has the index, which is named as `kind/name`.
    #[error("no member has the index {0}: add it with Kind::index")]
    UnknownIndex(String),
    /// The index is being built, or waits for a member that lacks it. Asking again later helps.
    #[error("the index is not complete yet: {0}")]
    Incomplete(String),
    /// The caller's fault: this is not the [`next`](Page::next) of a page.
    #[error("the cursor is not the `next` of a page")]
    InvalidCursor,
    /// No member has a storage that can find grains. Asking again does not help.
    #[error("grains cannot be found: {0}")]
    Unsupported(String),
    /// No member with a storage was reached, or the storage has failed. Asking again may help.
    #[error("the query has failed: {0}")]
    Failed(String),
}

impl<C: GrainClient, K: Key> Find<C, K> {
    /// Only grains with this value.
    pub fn equal(self, value: K) -> Self {
        self.range(&value..=&value)
    }

    /// Only grains with a value in this range.
    pub fn range(self, values: impl RangeBounds<K>) -> Self {
        let keys = span(&self.prefix, &values, value_bytes);
        self.within(keys)
    }

    /// Only grains whose value, a tuple, has this first part.
    pub fn first_part(self, first: K::First) -> Self
    where
        K: TupleKey,
    {
        let keys = span::<K::First>(&self.prefix, &(&first..=&first), first_bytes);
        self.within(keys)
    }

    fn within(mut self, Range { start, end }: Range<Bytes>) -> Self {
        (self.question.start, self.question.end) = (start.max(self.question.start), end.min(self.question.end));
        self
    }
}

impl<C: GrainClient, K> Find<C, K> {
    fn new(cluster: &ClusterContext, question: Question) -> Self {
        let prefix = question.start.clone();
        Self { cluster: cluster.clone(), question, prefix, cursor: String::new(), types: PhantomData }
    }

    /// The last grain first.
    pub const fn descending(mut self) -> Self {
        self.question.descending = true;
        self
    }

    /// Goes on behind the page that had this [`next`](Page::next). An empty text stands for the first page.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = cursor.into();
        self
    }

    /// The first grains, up to `limit`, which is taken as at least 1 and at most 10,000. Each change that was answered
    /// before is seen.
    ///
    /// # Errors
    /// See [`FindError`]. For an index that is not complete it waits as long as a call would.
    pub async fn page(&self, limit: usize) -> Result<Page<C>, FindError> {
        let after = from_hex(&self.cursor).ok_or(FindError::InvalidCursor)?;
        if self.question.index.is_none() && (after.contains(&0) || str::from_utf8(&after).is_err()) {
            return Err(FindError::InvalidCursor);
        }
        let limit = Some(limit.clamp(1, PAGE) as u64);
        let Found { names, next, .. } = self.ask(&Question { limit, after, ..self.question.clone() }).await?;
        let grains = names.into_iter().map(|name| C::from_grain(self.cluster.grain((C::KIND, name)))).collect();
        Ok(Page { grains, next: next.as_deref().map(hex) })
    }

    /// How many grains there are on all pages. The database reads an entry for each.
    ///
    /// # Errors
    /// As [`page`](Self::page).
    pub async fn count(&self) -> Result<u64, FindError> {
        Ok(self.ask(&self.question).await?.count)
    }

    async fn ask(&self, question: &Question) -> Result<Found, FindError> {
        let deadline = Running::deadline().unwrap_or_else(|| deadline_in(self.cluster.node().config.request_timeout));
        let asked = async {
            // A grain finds what its own earlier turns have changed.
            if let Some(earlier) = Running::earlier() {
                stored(earlier).await?;
            }
            loop {
                if let Some(index) = question.index_id().filter(|index| !index.is_known(&self.cluster.topology())) {
                    return Err(FindError::UnknownIndex(index.to_string()));
                }
                let found = question.ask(&self.cluster).await?;
                match found.incomplete {
                    None => return Ok(found),
                    Some(why) if Instant::now() + 3 * AGAIN >= deadline => return Err(FindError::Incomplete(why)),
                    Some(_) => sleep(AGAIN).await,
                }
            }
        };
        timeout_at(deadline, asked).await.unwrap_or_else(|_| Err(FindError::Failed("no answer in time".into())))
    }
}

impl<C, K> Clone for Find<C, K> {
    fn clone(&self) -> Self {
        let Self { cluster, question, prefix, cursor, .. } = self;
        Self {
            cluster: cluster.clone(),
            question: question.clone(),
            prefix: prefix.clone(),
            cursor: cursor.clone(),
            ..*self
        }
    }
}

impl<C, K> fmt::Debug for Find<C, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Find").field(&self.question).finish()
    }
}

impl From<RequestError> for FindError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::UnknownKind { .. } => Self::Unsupported("no member has a storage".into()),
            RequestError::Rejected(error) if error.code == ErrorCode::Internal => Self::Unsupported(error.message),
            other => Self::Failed(other.to_string()),
        }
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
