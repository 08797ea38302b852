//! A mock model and a mock payment provider, so that the example runs without any account.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Json, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::{Router, routing::post};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::Failure;
use crate::grains::Message;
use crate::services::Chunk;

const STORY: &str = "The miller opened the sluice at dawn, and the wheel began to turn. Each farmer brought one sack, \
    and each sack was ground exactly once, even on the day when the stream ran dry and the work moved to the mill \
    next door.\n\n";

/// The idempotency keys of the payments.
type Ledger = Arc<Mutex<HashSet<HeaderValue>>>;

#[derive(Deserialize)]
struct Prompt {
    messages: Vec<Message>,
    max_tokens: usize,
}

#[derive(Deserialize)]
struct Refund {
    cents: u64,
}

/// Serves both on a free port, and returns their URL.
pub(crate) async fn start() -> Result<String, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let routes = Router::new().route("/completions", post(complete)).route("/refunds", post(refund));
    tokio::spawn(axum::serve(listener, routes.with_state(Ledger::default())).into_future());
    Ok(url)
}

/// Streams one word at a time. A word counts as a token.
async fn complete(Json(prompt): Json<Prompt>) -> Body {
    let question = match prompt.messages.last() {
        Some(Message::Question { text }) => text.to_lowercase(),
        _ => String::new(),
    };
    let (answer, tool_call) = if question.contains("refund") {
        ("I am sorry about that. I can refund your order, if you approve.".into(), Some(Chunk::Refund { cents: 1250 }))
    } else if question.contains("story") {
        (STORY.repeat(10), None)
    } else {
        ("I am only a mock. Ask me for a story, which is long enough to stop, or for a refund.".into(), None)
    };
    let words = answer.split_inclusive(' ').take(prompt.max_tokens);
    let text = words.map(|word| Chunk::Text { text: word.into(), tokens: 1 });
    let chunks: Vec<_> = text.chain(tool_call).chain([Chunk::Done]).collect();
    Body::from_stream(stream::iter(chunks).then(|chunk| async move {
        sleep(Duration::from_millis(40)).await;
        serde_json::to_string(&chunk).map(|line| line + "\n")
    }))
}

async fn refund(State(ledger): State<Ledger>, headers: HeaderMap, Json(refund): Json<Refund>) -> StatusCode {
    let Some(key) = headers.get("idempotency-key") else { return StatusCode::BAD_REQUEST };
    if ledger.lock().await.insert(key.clone()) {
        println!("the mock provider has paid {} cents", refund.cents);
    }
    StatusCode::OK
}
