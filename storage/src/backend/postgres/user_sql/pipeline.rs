//! Sends the statements of a transaction together with its `COMMIT`, so that no lock is held across a round trip.

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _};
use tokio::time::Instant;
use tokio_postgres::Error;

use crate::backend::postgres::failure::{Failure, Fault, ends_session, with_timeout};
use crate::backend::postgres::statement::Session;

/// How a transaction has ended.
pub(super) enum Ended {
    Committed,
    /// The step with this index has failed, and the server has rolled back all steps.
    StepFailed(usize, Error),
    CommitFailed(Error),
}

/// Runs the steps, the `COMMIT` and `reset`. `timeout` limits the time between two responses, which `times` receives
/// for each step.
pub(super) async fn commit_all(
    Session { client, comment, .. }: Session<'_>,
    mut steps: Vec<BoxFuture<'_, Result<(), Error>>>,
    reset: &str,
    timeout: Duration,
    times: &mut Vec<Duration>,
) -> Result<Ended, Failure> {
    if client.is_closed() {
        let fault = Fault::Retryable("the connection closed after the start of a transaction".into());
        return Err(Failure { fault, closes_connection: true });
    }

    let mut end = "COMMIT";
    for step in &mut steps {
        // The first poll sends the step. If it fails before that, the server does not know and must be told to roll
        // back.
        if let Some(outcome) = step.now_or_never() {
            if outcome.is_err() {
                end = "ROLLBACK";
            }
            *step = ready(outcome).boxed();
        }
    }
    let responses = client.simple_query_raw(&format!("{comment}{end}; {reset}")).await;

    let mut ended = Ended::Committed;
    for (index, step) in steps.into_iter().enumerate() {
        let began = Instant::now();
        let result = with_timeout(timeout, step).await?;
        times.push(began.elapsed());
        let Err(error) = result else { continue };
        if error.as_db_error().is_some_and(ends_session) {
            return Ok(Ended::StepFailed(index, error));
        }
        ended = Ended::StepFailed(index, error);
        break;
    }

    let confirmed = async {
        let mut responses = pin!(responses?);
        responses.try_next().await?;
        // The first response decides. An error in the reset must not cause a committed transaction to be retried.
        while let Ok(Some(_)) = responses.try_next().await {}
        Ok(ended)
    };
    Ok(with_timeout(timeout, confirmed).await?.unwrap_or_else(Ended::CommitFailed))
}
