//! A user approves a refund or stops an answer, while the simulation crashes the cluster at every commit and step.
//!
//! Like the page, the tests read the grains' replies as JSON. `crate::services` is `fakes.rs` here.

use std::time::Duration;

use gristmill::{ClusterContext, Kind};
use gristmill_testkit::World;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use crate::grains::{Chat, ChatClient, Tenant, TenantClient};
use crate::services::{ANSWER, REFUND, Services};

const TENANT: &str = "acme";

/// Less than a day, because such a jump would expire the idempotency key of a call that is still being retried.
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[test]
fn a_refund_is_paid_once_and_only_if_approved() {
    World::builder().seeds(5).simulate(async |world| {
        let services = Services::new(APPROVAL_TIMEOUT);
        let context = world.start(2, [Kind::with::<Chat>(services.clone()), Kind::of::<Tenant>()]).await;
        let chat = ChatClient::new(&context, (TENANT.into(), Uuid::nil()));
        let question = world.retry(|| chat.ask("I want a refund".into()).once("ask")).await.unwrap();
        watch_answer(world, &chat).await;
        world.settle().await;
        assert_eq!(services.paid(), 0);

        // If a fault delays the approval, it races with its timeout.
        let expire = async {
            sleep(Duration::from_millis(100)).await;
            world.jump(APPROVAL_TIMEOUT);
        };
        let (decided, ()) = tokio::join!(world.retry(|| chat.decide(question, true).once("decide")), expire);
        world.settle().await;

        let is_approved = decided.is_ok();
        assert_eq!(services.paid(), if is_approved { REFUND } else { 0 });
        let payment = if is_approved { "Paid" } else { "NotApproved" };
        let expected = [
            json!({ "type": "question", "text": "I want a refund" }),
            json!({ "type": "answer", "text": ANSWER, "end": "Complete" }),
            json!({ "type": "refund", "cents": REFUND, "payment": payment }),
        ];
        assert_eq!(messages(&chat).await, expected);
        assert_charged_for(&context, ANSWER).await;
    });
}

#[test]
fn a_stopped_answer_costs_only_the_tokens_it_keeps() {
    World::builder().seeds(5).simulate(async |world| {
        let services = Services::new(APPROVAL_TIMEOUT);
        let context = world.start(2, [Kind::with::<Chat>(services), Kind::of::<Tenant>()]).await;
        let chat = ChatClient::new(&context, (TENANT.into(), Uuid::nil()));
        let question = world.retry(|| chat.ask("Where is my order?".into()).once("ask")).await.unwrap();
        // The stop arrives before, during or after the answer.
        sleep(Duration::from_millis(world.random(0..400))).await;
        world.retry(|| chat.stop(question).once("stop")).await;
        world.settle().await;

        let messages = messages(&chat).await;
        assert_eq!(messages.len(), 2, "{messages:?}");
        let text = messages[1]["text"].as_str().unwrap();
        assert!(ANSWER.starts_with(text), "{text}");
        assert_charged_for(&context, text).await;
    });
}

/// Follows the answer to its end, and reconnects whenever the stream breaks. No word may be missing or repeated.
async fn watch_answer(world: &World, chat: &ChatClient) {
    loop {
        let mut changes = world.retry(|| chat.watch()).await;
        while let Some(Ok(live)) = changes.next().await {
            let live = json!(live);
            assert!(ANSWER.starts_with(live["partial"].as_str().unwrap()), "{live}");
            if live["length"] == 2 {
                return;
            }
        }
    }
}

/// The conversation, oldest message first.
async fn messages(chat: &ChatClient) -> Vec<Value> {
    let history = chat.history(u64::MAX).await.unwrap();
    history.iter().rev().map(|(_, message)| json!(message)).collect()
}

async fn assert_charged_for(context: &ClusterContext, text: &str) {
    let mut budgets = TenantClient::new(context, TENANT).watch().await.unwrap();
    let budget = json!(budgets.next().await.unwrap().unwrap());
    assert_eq!(budget["used"], text.split_whitespace().count());
    assert_eq!(budget["reserved"], 0);
}
