//! Sends one batch at a time to a live topic, and retries it without duplicates.

use std::time::Duration;

use gristmill_core::topic::live::{Publication, Publisher, TICK};
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::compat;
use super::protocol::{self, PUBLISH};
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::runtime::environment::random;
use crate::runtime::timer::deadline_in;

pub(super) const BACKOFF: Duration = Duration::from_millis(50);

/// Less than the time for which a topic remembers a silent publisher.
const REGISTRATION_LIFETIME: Duration = TICK.saturating_mul(4);

pub(crate) struct Sender {
    grain: GrainRef,
    pub(crate) publisher: Publisher,
    registered_until: Option<Instant>,
}

impl Sender {
    pub(crate) fn new(cluster: &ClusterContext, topic: &str) -> Self {
        Self { grain: protocol::reference(cluster, topic), publisher: Publisher::new(random()), registered_until: None }
    }

    /// Sends the messages that follow those that the publisher has [passed](Publisher::advance). Returns the number of
    /// leading ones whose outcome is unknown for good, because the topic's member has failed.
    pub(crate) async fn send(&mut self, messages: Vec<Publication>, deadline: Instant) -> Result<usize, RequestError> {
        // A topic drops the retry of a publisher that it does not know, because an earlier epoch may have delivered it.
        let is_registered = self.registered_until.is_some_and(|end| end > Instant::now());
        if !is_registered && !messages.is_empty() && !self.publisher.is_in_doubt() {
            self.send_batch(Vec::new(), deadline).await?;
        }
        let dropped = self.send_batch(messages, deadline).await?;
        self.registered_until = Some(deadline_in(REGISTRATION_LIFETIME));
        Ok(dropped)
    }

    async fn send_batch(&mut self, messages: Vec<Publication>, deadline: Instant) -> Result<usize, RequestError> {
        let mut batch = self.publisher.batch(messages);
        loop {
            // Not idempotent, because the topic must learn which attempts are retries.
            let grain = self.grain.clone().deadline(deadline.saturating_duration_since(Instant::now()));
            let error = match grain.request_encoded(PUBLISH, batch.encode_to_vec().into()).await {
                Ok(reply) => return Ok(reply.data.decode::<u32>().unwrap_or_default() as usize),
                Err(error) => error,
            };
            if compat::is_from_older_member(&error) {
                return compat::publish(&self.grain, &mut self.publisher, &batch.messages).await;
            }
            if !error.may_have_run() {
                let is_unknown = self.publisher.is_in_doubt() && error != RequestError::NotRunning;
                return Err(if is_unknown {
                    RequestError::UnknownOutcome { detail: error.to_string() }
                } else {
                    error
                });
            }

            self.publisher.unanswered(batch.messages.len());
            if Instant::now() + BACKOFF >= deadline {
                return Err(error);
            }
            sleep(BACKOFF).await;
            batch = self.publisher.batch(batch.messages);
        }
    }
}

/// The error of a message that [`Sender::send`] has given up.
pub(crate) fn lost_with_member() -> RequestError {
    RequestError::UnknownOutcome { detail: "the topic has failed before it answered".into() }
}
