//! The grains: a `Chat` for each conversation, and a `Tenant` that keeps the budget of all its conversations.

use std::collections::BTreeSet;
use std::time::SystemTime;

use futures_util::{Stream, StreamExt as _, future::try_join_all};
use gristmill::durable::{Job, StepContext};
use gristmill::query::{FindError, Index};
use gristmill::{CallError, Collection, Turn, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::services::Services;

/// The tokens of a tenant.
const BUDGET: u64 = 20_000;
/// The limit of one answer. This many tokens are reserved while it runs, so that parallel answers cannot overdraw.
const MAX_TOKENS: u64 = 1_000;
const MODEL_ATTEMPTS: u32 = 3;
const PAGE: usize = 20;

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Chat {
    /// Also a part of the name, which an index does not see.
    tenant: String,
    title: String,
    last_active: Option<SystemTime>,
    length: u64,
    /// The number of the question that is being answered. Whatever arrives for another one is late, and is ignored.
    answering: Option<u64>,
    approval: Option<Approval>,
    /// The answer so far. It is not stored, so a token costs no commit.
    #[serde(skip)]
    partial: Reply,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Message {
    Question { text: String },
    Answer { text: String, end: End },
    Refund { cents: u64, payment: Payment },
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub(crate) enum End {
    Complete,
    Stopped,
    OverBudget,
    ModelFailed,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) enum Payment {
    Paid,
    Declined,
    NotApproved,
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Reply {
    pub(crate) text: String,
    pub(crate) tokens: u64,
    /// The model's tool call: the cents to refund.
    pub(crate) refund: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Approval {
    question: u64,
    cents: u64,
    approved: Option<bool>,
}

/// What changes while a user watches. The messages are read in pages, whenever `length` has grown.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Live {
    length: u64,
    answering: Option<u64>,
    partial: String,
    approval: Option<Approval>,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Refused {
    #[error("the question is empty")]
    Empty,
    #[error("an answer or a refund is still open")]
    Busy,
    #[error("this refund no longer waits for a decision")]
    NotPending,
    #[error("the token budget is used up")]
    OverBudget,
    #[error("the cursor is not the `next` of a page")]
    InvalidCursor,
}

#[gristmill::grain(contract, name_type = (String, Uuid))]
impl Chat {
    const MESSAGES: Collection<u64, Message> = Collection::new("messages");
    const BY_ACTIVITY: Index<ChatClient, Self, (String, SystemTime)> =
        Index::new("activity", |chat| Some((chat.tenant.clone(), chat.last_active?)));

    /// Starts an answer, and returns the number of the question.
    pub(crate) fn ask(&mut self, turn: &Turn<Self>, text: String) -> Result<u64, Refused> {
        if text.trim().is_empty() {
            return Err(Refused::Empty);
        }
        if self.answering.is_some() || self.approval.is_some() {
            return Err(Refused::Busy);
        }
        let question = self.length;
        if question == 0 {
            self.tenant = turn.name().0.clone();
            self.title = text.chars().take(60).collect();
        }
        self.append(turn, &Message::Question { text });
        self.answering = Some(question);
        turn.send(turn.me().admit(question));
        Ok(question)
    }

    /// Stops the answer to this question, and keeps what has arrived of it.
    pub(crate) fn stop(&mut self, turn: &Turn<Self>, question: u64) {
        if self.answering == Some(question) {
            turn.cancel(turn.me().answer(question));
            self.finish(turn, question, self.partial.clone(), End::Stopped);
        }
    }

    /// Approves or rejects the refund that the answer to this question has proposed.
    pub(crate) fn decide(&mut self, question: u64, approved: bool) -> Result<(), Refused> {
        let pending = self.approval.as_mut().filter(|it| it.question == question && it.approved.is_none());
        pending.ok_or(Refused::NotPending)?.approved = Some(approved);
        Ok(())
    }

    /// The current state, and then its changes. Each item is complete, so a reader can reconnect at any time.
    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = Live> {
        view.changes().map(|chat| Live {
            length: chat.length,
            answering: chat.answering,
            partial: chat.partial.text.clone(),
            approval: chat.approval.clone(),
        })
    }

    /// A page of the messages below a number, newest first.
    pub(crate) async fn history(&self, view: &View<Self>, before: u64) -> Result<Vec<(u64, Message)>, CallError> {
        Self::MESSAGES.descending(view, ..before.min(self.length), PAGE).await
    }

    fn summary(&self, view: &View<Self>) -> (Uuid, String) {
        (view.name().1, self.title.clone())
    }

    #[call(self_only)]
    fn progress(&mut self, question: u64, partial: Reply) {
        if self.answering == Some(question) {
            self.partial = partial;
        }
    }

    /// Reserves tokens. `stop` does not cancel this job, so each reservation is followed by its settlement.
    async fn admit(job: &Job<Self>, question: u64) {
        let (tenant, id) = job.name().clone();
        let reserved = job.call("reserve", TenantClient::new(job, tenant).reserve(id, question)).await;
        let begin = move |chat: &mut Self, turn: &Turn<Self>| match reserved {
            _ if chat.answering != Some(question) => Self::settle(turn, question, 0),
            Ok(()) => drop(turn.send(turn.me().answer(question))),
            Err(_) => chat.finish(turn, question, Reply::default(), End::OverBudget),
        };
        job.update("begin", begin).await;
    }

    /// Asks the model. In a rolling restart, the step finishes where it runs; after a crash it is repeated.
    async fn answer(job: &Job<Self>, services: &Services, question: u64) {
        let ask_model = |step: StepContext| async move {
            if step.failures >= MODEL_ATTEMPTS {
                return Ok(None);
            }
            let messages = job.me().history(question + 1).await?;
            let mut completion = services.complete(&step.key, messages, MAX_TOKENS).await?;
            let mut reply = Reply::default();
            while completion.read_into(&mut reply).await? {
                // A lost update is replaced by the next one, and is no reason to ask the model again.
                let _ = job.me().progress(question, reply.clone()).one_way().await;
            }
            Ok(Some(reply))
        };
        let reply = job.step("model", ask_model).await;
        let finish = move |chat: &mut Self, turn: &Turn<Self>| match reply {
            Some(reply) => chat.finish(turn, question, reply, End::Complete),
            None => chat.finish(turn, question, chat.partial.clone(), End::ModelFailed),
        };
        job.update("finish", finish).await;
    }

    /// Waits for approval, and pays. It is a job of its own, so that `stop` cannot abort a payment.
    async fn refund(job: &Job<Self>, services: &Services, cents: u64) {
        job.until("approval", services.approval_timeout, |chat| chat.approval.as_ref()?.approved).await;
        // `decide` can succeed just after the timeout, so the result is settled in a turn.
        let close = |approval: &mut Approval| *approval.approved.get_or_insert(false);
        let payment = if job.update("close", move |chat, _| chat.approval.as_mut().is_some_and(close)).await {
            // Every attempt has the same key. It never gives up: only the provider knows whether it has paid.
            job.step("pay", |step| async move { Ok(services.refund(&step.key, cents).await?) }).await
        } else {
            Payment::NotApproved
        };
        let record = move |chat: &mut Self, turn: &Turn<Self>| {
            chat.approval = None;
            chat.append(turn, &Message::Refund { cents, payment });
        };
        job.update("record", record).await;
    }
}

impl Chat {
    fn append(&mut self, turn: &Turn<Self>, message: &Message) {
        Self::MESSAGES.insert(turn, &self.length, message);
        self.length += 1;
        self.last_active = Some(turn.now());
    }

    fn finish(&mut self, turn: &Turn<Self>, question: u64, reply: Reply, end: End) {
        self.answering = None;
        self.partial = Reply::default();
        self.append(turn, &Message::Answer { text: reply.text, end });
        Self::settle(turn, question, reply.tokens);
        if let (End::Complete, Some(cents)) = (end, reply.refund) {
            self.approval = Some(Approval { question, cents, approved: None });
            turn.send(turn.me().refund(cents));
        }
    }

    fn settle(turn: &Turn<Self>, question: u64, tokens: u64) {
        let (tenant, id) = turn.name().clone();
        turn.send(TenantClient::new(turn, tenant).settle(id, question, tokens));
    }
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Tenant {
    used: u64,
    /// The conversation and the question of each answer that runs.
    reservations: BTreeSet<(Uuid, u64)>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Budget {
    limit: u64,
    used: u64,
    reserved: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Chats {
    titles: Vec<(Uuid, String)>,
    next: Option<String>,
}

#[gristmill::grain(contract)]
impl Tenant {
    /// A page of the conversations, by last activity. `after` is the `next` of the previous page.
    pub(crate) async fn chats(&self, view: &View<Self>, after: Option<String>) -> Result<Chats, CallError<Refused>> {
        let query = view.cluster().find(Chat::BY_ACTIVITY).first_part(view.name().to_owned()).descending();
        let page = match query.after(after.unwrap_or_default()).page(PAGE).await {
            Err(FindError::InvalidCursor) => return Err(Refused::InvalidCursor.into()),
            page => page?,
        };
        let titles = try_join_all(page.grains.iter().map(|chat| chat.summary().into_future())).await?;
        Ok(Chats { titles, next: page.next })
    }

    /// The current budget, and then its changes.
    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = Budget> {
        view.changes().map(|tenant| Budget { limit: BUDGET, used: tenant.used, reserved: tenant.reserved() })
    }

    fn reserve(&mut self, chat: Uuid, question: u64) -> Result<(), Refused> {
        self.reservations.insert((chat, question));
        if self.used + self.reserved() > BUDGET { Err(Refused::OverBudget) } else { Ok(()) } // an error undoes it
    }

    fn settle(&mut self, chat: Uuid, question: u64, tokens: u64) {
        self.reservations.remove(&(chat, question));
        self.used += tokens;
    }
}

impl Tenant {
    fn reserved(&self) -> u64 {
        self.reservations.len() as u64 * MAX_TOKENS
    }
}
