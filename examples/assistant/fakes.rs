//! Replaces `services.rs` in the simulation, which has no sockets.

use std::collections::BTreeMap;
use std::io;
use std::str::SplitInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use crate::grains::{Message, Payment, Reply};

/// The model's answer to every question. A word counts as a token.
pub(crate) const ANSWER: &str = "I am sorry.";
/// The cents that the model offers if it is asked for a refund.
pub(crate) const REFUND: u64 = 1_250;

const LATENCY: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Services {
    /// The cents that were paid, by idempotency key.
    ledger: Arc<Mutex<BTreeMap<String, u64>>>,
    pub(crate) approval_timeout: Duration,
}

impl Services {
    pub(crate) fn new(approval_timeout: Duration) -> Self {
        Self { ledger: Arc::default(), approval_timeout }
    }

    pub(crate) async fn complete(
        &self,
        _key: &str,
        messages: Vec<(u64, Message)>,
        _max_tokens: u64,
    ) -> io::Result<Completion> {
        sleep(LATENCY).await;
        let wants_refund = matches!(messages.first(), Some((_, Message::Question { text })) if text.contains("refund"));
        Ok(Completion { words: ANSWER.split_inclusive(' '), refund: wants_refund.then_some(REFUND) })
    }

    /// Pays before it responds, so that a crash can lose the response.
    pub(crate) async fn refund(&self, key: &str, cents: u64) -> io::Result<Payment> {
        self.ledger.lock().unwrap().entry(key.into()).or_insert(cents);
        sleep(LATENCY).await;
        Ok(Payment::Paid)
    }

    pub(crate) fn paid(&self) -> u64 {
        self.ledger.lock().unwrap().values().sum()
    }
}

pub(crate) struct Completion {
    words: SplitInclusive<'static, char>,
    refund: Option<u64>,
}

impl Completion {
    pub(crate) async fn read_into(&mut self, reply: &mut Reply) -> io::Result<bool> {
        sleep(LATENCY).await;
        let Some(word) = self.words.next() else {
            reply.refund = self.refund;
            return Ok(false);
        };
        reply.text += word;
        reply.tokens += 1;
        Ok(true)
    }
}
