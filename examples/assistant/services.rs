//! HTTP clients of the model and the payment provider. Replace them with the SDKs of your providers.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use futures_util::TryStreamExt as _;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, Lines};
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use crate::Failure;
use crate::grains::{Message, Payment, Reply};

/// For each response and each chunk. By default, a step has no timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What the host provides to the jobs of a `Chat`.
pub(crate) struct Services {
    client: Client<HttpConnector, Body>,
    url: String,
    pub(crate) approval_timeout: Duration,
}

impl Services {
    pub(crate) fn new(url: String, approval_timeout: Duration) -> Self {
        Self { client: Client::builder(TokioExecutor::new()).build_http(), url, approval_timeout }
    }

    /// Starts an answer to these messages, of which the newest is first. Dropping the result closes the connection.
    pub(crate) async fn complete(
        &self,
        key: &str,
        messages: Vec<(u64, Message)>,
        max_tokens: u64,
    ) -> Result<Completion, Failure> {
        let messages: Vec<_> = messages.into_iter().rev().map(|(_, message)| message).collect();
        let response = self.post("completions", key, json!({ "messages": messages, "max_tokens": max_tokens })).await?;
        if !response.status().is_success() {
            return Err(format!("the model has answered {}", response.status()).into());
        }
        let bytes = response.into_body().into_data_stream().map_err(io::Error::other);
        let reader: Reader = Box::pin(StreamReader::new(bytes));
        Ok(Completion(reader.lines()))
    }

    /// Pays once for each key. A declined payment is a result; after an error, the outcome is unknown.
    pub(crate) async fn refund(&self, key: &str, cents: u64) -> Result<Payment, Failure> {
        match self.post("refunds", key, json!({ "cents": cents })).await?.status() {
            StatusCode::OK => Ok(Payment::Paid),
            StatusCode::PAYMENT_REQUIRED => Ok(Payment::Declined),
            status => Err(format!("the payment provider has answered {status}").into()),
        }
    }

    async fn post(&self, path: &str, key: &str, body: Value) -> Result<Response<Body>, Failure> {
        let request = Request::post(format!("{}/{path}", self.url))
            .header("content-type", "application/json")
            .header("idempotency-key", key)
            .body(body.to_string().into())?;
        Ok(timeout(TIMEOUT, self.client.request(request)).await??.map(Body::new))
    }
}

/// A line of the model's response.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Chunk {
    Text { text: String, tokens: u64 },
    Refund { cents: u64 },
    Done,
}

/// The model's response, as it arrives.
pub(crate) struct Completion(Lines<Reader>);

type Reader = Pin<Box<dyn AsyncBufRead + Send>>;

impl Completion {
    /// Adds the next chunk to the reply. Returns `false` once the reply is complete.
    pub(crate) async fn read_into(&mut self, reply: &mut Reply) -> Result<bool, Failure> {
        let line = timeout(TIMEOUT, self.0.next_line()).await??.ok_or("the model's response is truncated")?;
        match serde_json::from_str(&line)? {
            Chunk::Text { text, tokens } => {
                reply.text += &text;
                reply.tokens += tokens;
            }
            Chunk::Refund { cents } => reply.refund = Some(cents),
            Chunk::Done => return Ok(false),
        }
        Ok(true)
    }
}
