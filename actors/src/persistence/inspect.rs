//! Shows stored data to operators, and carries out their commands on it.
//!
//! A node with a storage backend answers these requests itself. Any other sends them to a member that has one. Each
//! request does a bounded amount of work, and returns a cursor if more remains.

mod commands;
mod erase;
mod error;
mod grain;
mod jobs;
mod list;
mod queues;
mod remarks;
mod search;
#[cfg(test)]
mod tests;

use std::time::Duration;

use gristmill_core::transaction::inspection::{
    DiscardQueueCommand, EndWaitCommand, ListedStep, PauseCommand, QueuePage, QueueQuery, StepQuery,
};
use gristmill_core::transaction::job::Request as JobRequest;
use gristmill_core::transaction::recovery::RECEIPT;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Order, StorageError};
use prost::{Message, Oneof};
use tokio::time::timeout;

pub use self::commands::{CallCommand, Changed};
pub use self::error::InspectError;
pub use self::grain::{CollectionData, GrainData, GrainQuery, RowData};
pub use self::list::{CallPage, CallQuery};
use crate::call::ErrorCode;
use crate::call::request_error::RequestError;
use crate::call::reserved::{SWEEPER_KIND, is_reserved_kind};
use crate::call::schema::inspection::{BatchResult, ErasureBatch, StoragePage, StorageSearch};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::boxed::BoxFuture;
use crate::runtime::environment::random;

/// The method by which a request is sent to a grain of [`SWEEPER_KIND`].
pub(crate) const METHOD: &str = "inspect";

const READ_TIMEOUT: Duration = Duration::from_secs(6);

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of grains that a request tries, because during a rolling upgrade some are on members that lack the
/// method.
const ATTEMPTS: usize = 32;

/// The kind of the library's own records.
const LIBRARY_KIND: &str = "gristmill";

/// A page of the names of a kind's stored grains.
#[derive(Clone, PartialEq, Message)]
#[allow(missing_docs)]
pub struct NameQuery {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, optional, tag = "2")]
    pub after: Option<String>,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct InspectRequest {
    #[prost(oneof = "Body", tags = "1, 2, 3, 4, 5, 10, 11, 20, 21, 30, 31, 32")]
    body: Option<Body>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Body {
    #[prost(message, tag = "1")]
    Calls(CallQuery),
    #[prost(message, tag = "2")]
    Command(CallCommand),
    #[prost(message, tag = "3")]
    Grain(GrainQuery),
    #[prost(message, tag = "10")]
    Steps(StepQuery),
    #[prost(message, tag = "11")]
    Wake(EndWaitCommand),
    #[prost(message, tag = "4")]
    Names(NameQuery),
    #[prost(message, tag = "5")]
    Erase(ClusterIdentity),
    #[prost(message, tag = "20")]
    Search(StorageSearch),
    #[prost(message, tag = "21")]
    EraseBatch(ErasureBatch),
    #[prost(message, tag = "30")]
    Queues(QueueQuery),
    #[prost(message, tag = "31")]
    Pause(PauseCommand),
    #[prost(message, tag = "32")]
    DiscardQueue(DiscardQueueCommand),
}

/// Only the error, or the field that corresponds to the request, is set.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct InspectResponse {
    #[prost(oneof = "InspectError", tags = "1, 2, 3")]
    error: Option<InspectError>,
    #[prost(message, optional, tag = "4")]
    calls: Option<CallPage>,
    #[prost(message, optional, tag = "5")]
    changed: Option<Changed>,
    #[prost(message, repeated, tag = "14")]
    steps: Vec<ListedStep>,
    #[prost(bool, tag = "15")]
    is_woken: bool,
    #[prost(message, optional, tag = "6")]
    grain: Option<GrainData>,
    #[prost(string, repeated, tag = "7")]
    names: Vec<String>,
    #[prost(message, optional, tag = "10")]
    page: Option<StoragePage>,
    #[prost(message, optional, tag = "11")]
    batch: Option<BatchResult>,
    #[prost(message, optional, tag = "30")]
    queues: Option<QueuePage>,
}

/// Reads and changes the stored data of a cluster, from any node. Authorization is the caller's responsibility.
#[derive(Debug, Clone)]
pub struct Inspector(pub ClusterContext);

#[allow(clippy::missing_errors_doc)] // see `InspectError`
impl Inspector {
    /// Returns a page of durable calls and jobs.
    pub async fn calls(&self, query: CallQuery) -> Result<CallPage, InspectError> {
        Ok(self.ask(Body::Calls(query)).await?.calls.unwrap_or_default())
    }

    /// Retries or discards the next calls and jobs that match.
    pub async fn change_calls(&self, command: CallCommand) -> Result<Changed, InspectError> {
        Ok(self.ask(Body::Command(command)).await?.changed.unwrap_or_default())
    }

    /// Returns some records of a job, in order.
    pub async fn steps(&self, query: StepQuery) -> Result<Vec<ListedStep>, InspectError> {
        Ok(self.ask(Body::Steps(query)).await?.steps)
    }

    /// Ends a wait of a job. Returns `false` if the job has changed since it was listed.
    pub async fn wake(&self, command: EndWaitCommand) -> Result<bool, InspectError> {
        Ok(self.ask(Body::Wake(command)).await?.is_woken)
    }

    /// Returns a page of the queues of one grain, or of the grains that have a backlog.
    pub async fn queues(&self, query: QueueQuery) -> Result<QueuePage, InspectError> {
        Ok(self.ask(Body::Queues(query)).await?.queues.unwrap_or_default())
    }

    /// Pauses or resumes jobs.
    pub async fn pause(&self, command: PauseCommand) -> Result<(), InspectError> {
        self.ask(Body::Pause(command)).await.map(drop)
    }

    /// Discards the queued and the open jobs of a queue, or of a grain.
    pub async fn discard_queue(&self, command: DiscardQueueCommand) -> Result<(), InspectError> {
        self.ask(Body::DiscardQueue(command)).await.map(drop)
    }

    /// Returns what a grain has stored, without activating it.
    pub async fn grain(&self, query: GrainQuery) -> Result<GrainData, InspectError> {
        Ok(self.ask(Body::Grain(query)).await?.grain.unwrap_or_default())
    }

    /// Returns a page of names.
    pub async fn names(&self, query: NameQuery) -> Result<Vec<String>, InspectError> {
        Ok(self.ask(Body::Names(query)).await?.names)
    }

    /// Deletes a grain, without consulting its interceptors.
    pub async fn erase(&self, grain: ClusterIdentity) -> Result<(), InspectError> {
        self.ask(Body::Erase(grain)).await.map(drop)
    }

    pub(crate) async fn search(&self, search: StorageSearch) -> Result<StoragePage, InspectError> {
        Ok(self.ask(Body::Search(search)).await?.page.unwrap_or_default())
    }

    pub(crate) async fn erase_batch(&self, batch: ErasureBatch) -> Result<BatchResult, InspectError> {
        Ok(self.ask(Body::EraseBatch(batch)).await?.batch.unwrap_or_default())
    }

    #[inline(never)]
    fn ask(&self, body: Body) -> BoxFuture<'_, Result<InspectResponse, InspectError>> {
        Box::pin(async move {
            let limit = body.timeout();
            let request = InspectRequest { body: Some(body) };
            let mut response = if self.0.reads_storage() {
                request.answer(&self.0).await
            } else {
                self.forward(&request, limit + Duration::from_secs(1)).await?
            };
            response.error.take().map_or(Ok(response), Err)
        })
    }

    async fn forward(&self, request: &InspectRequest, limit: Duration) -> Result<InspectResponse, InspectError> {
        for _ in 0..ATTEMPTS {
            // A grain handles one request at a time, and a command may take long.
            let grain = self.0.grain((SWEEPER_KIND, format!("inspect/{}", random::<u8>()))).own();
            return match grain.deadline(limit).request_encoded(METHOD, request.encode_to_vec().into()).await {
                Ok(reply) => reply.data.decode().map_err(|error| InspectError::Failed(error.to_string())),
                Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => continue,
                Err(RequestError::UnknownKind { .. }) => Err(StorageError::NoStorage.into()),
                Err(error) => Err(InspectError::Failed(error.to_string())),
            };
        }
        Err(InspectError::older_version())
    }
}

impl InspectRequest {
    pub(crate) async fn answer(self, cluster: &ClusterContext) -> InspectResponse {
        let answer = async {
            let body = self.body.ok_or_else(InspectError::older_version)?;
            let storage = cluster.storage().ok_or(StorageError::NoStorage)?;
            let limit = body.timeout();
            let late =
                |_| InspectError::Failed(format!("the storage backend did not respond in {} s", limit.as_secs()));
            timeout(limit, Box::pin(body.answer(cluster, &storage))).await.map_err(late)?
        };
        answer.await.unwrap_or_else(|error| InspectResponse { error: Some(error), ..InspectResponse::default() })
    }
}

impl Body {
    const fn timeout(&self) -> Duration {
        if matches!(self, Self::Command(_) | Self::Wake(_) | Self::Pause(_) | Self::Erase(_) | Self::EraseBatch(_)) {
            COMMAND_TIMEOUT
        } else {
            READ_TIMEOUT
        }
    }

    async fn answer(self, cluster: &ClusterContext, storage: &Store) -> Result<InspectResponse, InspectError> {
        let mut response = InspectResponse::default();
        match self {
            Self::Calls(query) => response.calls = Some(query.answer(storage).await?),
            Self::Command(command) => response.changed = Some(command.execute(cluster, storage).await?),
            Self::Steps(query) => response.steps = jobs::steps(storage, query).await?,
            Self::Wake(command) => response.is_woken = jobs::wake(cluster, storage, command).await?,
            Self::Queues(query) => {
                if let Some(kind) = &query.kind {
                    check_grain(&ClusterIdentity::new(kind, query.name.as_deref().unwrap_or("-")))?;
                }
                response.queues = Some(queues::list(storage, query).await?);
            }
            Self::Pause(PauseCommand { grain, pause }) => {
                check_grain(&grain)?;
                queues::check_name(pause.queue.as_deref())?;
                queues::command(cluster, &grain, JobRequest::Pause(pause)).await?;
            }
            Self::DiscardQueue(DiscardQueueCommand { grain, jobs }) => {
                check_grain(&grain)?;
                queues::check_name(jobs.queue.as_deref())?;
                queues::command(cluster, &grain, JobRequest::DiscardQueue(jobs)).await?;
            }
            Self::Grain(query) => {
                check_grain(&query.grain)?;
                response.grain = Some(query.answer(storage).await?);
            }
            Self::Names(NameQuery { kind, after, limit }) => {
                check_grain(&ClusterIdentity::new(&kind, after.as_deref().unwrap_or("-")))?;
                response.names = storage.names(&kind, after.as_deref(), Order::Ascending, limit as usize).await?;
            }
            Self::Erase(grain) => {
                check_grain(&grain)?;
                cluster.grain(grain).own().deadline(COMMAND_TIMEOUT / 2).delete().await?;
            }
            Self::Search(search) => response.page = Some(search.answer(cluster, storage).await?),
            Self::EraseBatch(batch) => {
                batch.grains.iter().try_for_each(check_grain)?;
                response.batch = Some(batch.execute(cluster, storage, COMMAND_TIMEOUT / 2).await?);
            }
        }
        Ok(response)
    }
}

/// The library's own records must not be erased, and mean nothing to an operator.
pub(crate) fn check_grain(grain: &ClusterIdentity) -> Result<(), InspectError> {
    grain.validate().map_err(|error| InspectError::Invalid(format!("invalid identity: {error}")))?;
    if [LIBRARY_KIND, RECEIPT].contains(&&*grain.kind) || is_reserved_kind(&grain.kind) {
        return Err(InspectError::Invalid(format!("the kind \"{}\" is internal to Gristmill", grain.kind)));
    }
    Ok(())
}
