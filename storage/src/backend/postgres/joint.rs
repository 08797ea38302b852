//! Sends requests that wait for a connection as one statement. So the busier a database is, the less often it parses,
//! plans, and ends a transaction. If the connection breaks, the outcome of none of them is known.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use tokio_postgres::Row;

use super::connections::Lease;
use super::failure::Fault;
use super::statement::{Access, Database, Statement};
use crate::caller::budget::Budget;
use crate::error::StorageError;
use crate::sync::lock;

/// Requests in one statement, at most.
const TOGETHER: usize = 100;

/// Bytes of all but the first of them.
const BYTES: usize = 1 << 20;

/// What can be asked for together with others of its type.
pub(super) trait Request: Send + Sync + Sized + 'static {
    type Answer: Send + 'static;

    const ACCESS: Access;

    /// One statement for all of them: it does everything or nothing.
    fn statement(all: &[Arc<Self>]) -> Statement;

    /// How many bytes it has, roughly.
    fn size(&self) -> usize;

    /// The answer to each of so many requests.
    fn answers(count: usize, rows: &[Row]) -> Vec<Self::Answer>;
}

/// Requests that wait for a connection, in their order.
pub(super) struct Waiting<R: Request>(Mutex<Vec<Entry<R>>>);

type Entry<R> = (Arc<R>, Caller<R>);

/// Gets `None` if a statement for several requests has failed, and has done nothing.
type Caller<R> = oneshot::Sender<Result<Option<<R as Request>::Answer>, StorageError>>;

impl<R: Request> Default for Waiting<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R: Request> Waiting<R> {
    /// Takes a request, and with it others that one statement can have, too. None if it does not wait any more.
    fn take(&self, request: &Arc<R>) -> Option<Vec<Entry<R>>> {
        let mut all = lock(&self.0);
        all.retain(|(_, caller)| !caller.is_closed());
        let place = all.iter().position(|(other, _)| Arc::ptr_eq(other, request))?;
        let (first, mut size) = (all.remove(place), 0);
        let others = all.iter().take(TOGETHER - 1).take_while(|(other, _)| {
            size += other.size();
            size <= BYTES
        });
        let others = others.count();
        Some([first].into_iter().chain(all.drain(..others)).collect())
    }

    /// Takes only this request.
    fn remove(&self, request: &Arc<R>) -> Option<Caller<R>> {
        let mut all = lock(&self.0);
        let place = all.iter().position(|(other, _)| Arc::ptr_eq(other, request))?;
        Some(all.remove(place).1)
    }
}

impl Database {
    /// As [`run`](Self::run), together with others that wait for a connection.
    pub(super) async fn ask<R: Request>(
        self: &Arc<Self>,
        waiting: &Arc<Waiting<R>>,
        request: R,
    ) -> Result<R::Answer, StorageError> {
        let (request, (caller, answer)) = (Arc::new(request), oneshot::channel());
        lock(&waiting.0).push((Arc::clone(&request), caller));
        let (this, waiting, own) = (Arc::clone(self), Arc::clone(waiting), Arc::clone(&request));
        let (budget, background) = (Budget::of_caller(), crate::caller::Caller::current().background);
        // A task of its own: a caller that ends leaves no connection in the middle of a statement.
        tokio::spawn(async move {
            let lease = async {
                let permit = this.admit(background.as_deref(), budget.until).await?;
                Ok((this.connections.get(R::ACCESS, budget).await?, permit))
            };
            match lease.await {
                Ok((lease, _permit)) => match waiting.take(&own) {
                    Some(all) => this.answer_all(lease, all).await,
                    // Another task has sent it.
                    None => lease.keep(),
                },
                Err(error) => {
                    let caller = waiting.remove(&own);
                    caller.map(|caller| caller.send(Err(StorageError::Unavailable(error))));
                }
            }
        });
        if let Some(answer) = answer.await.map_err(|ended| StorageError::Failed(ended.to_string()))?? {
            return Ok(answer);
        }
        let (rows, _) = self.run(R::statement(&[request])).await?;
        R::answers(1, &rows).pop().ok_or_else(|| StorageError::Failed("the database gave no answer".into()))
    }

    async fn answer_all<R: Request>(self: &Arc<Self>, lease: Lease, all: Vec<Entry<R>>) {
        let (requests, callers): (Vec<_>, Vec<_>) = all.into_iter().unzip();
        let (statement, count) = (R::statement(&requests), callers.len());
        let answers: Vec<_> = match self.send(lease, &statement).await {
            Ok((rows, _)) => R::answers(count, &rows).into_iter().map(|answer| Ok(Some(answer))).collect(),
            Err(Fault::Lost(error)) if R::ACCESS == Access::Write => {
                (0..count).map(|_| Err(StorageError::Failed(error.clone()))).collect()
            }
            Err(Fault::Refused(error)) if count == 1 => vec![Err(error)],
            // Each is sent once more, alone.
            Err(_) => (0..count).map(|_| Ok(None)).collect(),
        };
        for (caller, answer) in callers.into_iter().zip(answers) {
            drop(caller.send(answer));
        }
    }
}
