//! A subscriber's handler exits its process, which also hosts the topic.

use std::io::{Read as _, stdin};
use std::process::exit;
use std::time::SystemTime;

use gristmill::durable::{DurableCall, DurableCallStatus};
use gristmill::pubsub::Topic;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind, PostgresStorage, Timing, Turn};
use gristmill_core::work::poison::SUSPECT_AGE;
use gristmill_support::postgres::free_port;
use gristmill_support::process::{Node, test_named};
use gristmill_support::wait::{eventually, eventually_ok};
use serde::{Deserialize, Serialize};

use crate::Database;

const FILES: Topic<u32> = Topic::durable("files");
const MESSAGES: u32 = 20;
const POISON: u32 = 5;
const CRASHED: i32 = 42;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Importer {
    files: Vec<u32>,
}

#[gristmill::grain]
impl Importer {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&FILES);
        for file in 0..MESSAGES {
            turn.publish(&FILES, &file);
        }
    }

    #[call(subscriber)]
    fn import(&mut self, file: u32) {
        if file == POISON {
            exit(CRASHED);
        }
        self.files.push(file);
    }

    fn files(&self) -> Vec<u32> {
        self.files.clone()
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn message_that_exits_its_process_becomes_a_dead_letter() {
    let Some(database) = Database::postgres("poison_subscriber").await else { return };
    let listen = format!("127.0.0.1:{}", free_port());
    let mut crashes = 0;
    loop {
        let mut command = test_named("poison::member");
        command.env("IMPORTS", &database.address).env("LISTEN", &listen);
        let member = Node::launch(command, &["--nocapture"]);
        eventually("the member has exited", async || member.ended().is_some()).await;
        if member.ended() != Some(CRASHED) {
            assert_eq!(member.ended(), Some(0));
            break;
        }
        crashes += 1;
        // Up to two crashes precede the first attempt marker, because they also lose the turns of earlier messages.
        assert!(crashes <= 10, "the message is not rejected");
        if crashes == 1 {
            // As for a durable call, a crash within the first second of a message raises no suspicion.
            tokio::time::sleep(SUSPECT_AGE).await;
        }
    }
    assert!(crashes > 8, "{crashes}");
}

/// A member process. It checks the result once the last message is handled, and exits if its stdin closes.
#[tokio::test]
async fn member() {
    let [Ok(database), Ok(listen)] = ["IMPORTS", "LISTEN"].map(std::env::var) else { return };
    std::thread::spawn(|| exit(stdin().read(&mut [0]).map_or(2, |_| 1)));
    let config = ClusterConfig::builder("imports").timing(Timing::fast_lan()).listen(listen);
    let config = config.storage(PostgresStorage::connect(&database).await.unwrap()).kind(Kind::of::<Importer>());
    let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();

    let importer = ImporterClient::new(&context, "importer");
    eventually_ok("it has subscribed", async || importer.start().once("start").await).await;
    eventually("the last message is handled", async || {
        skip_backoffs(&context).await;
        importer.files().await.is_ok_and(|files| files.contains(&(MESSAGES - 1)))
    })
    .await;

    assert_eq!(importer.files().await.unwrap(), Vec::from_iter((0..MESSAGES).filter(|file| *file != POISON)));
    let [letter] = &calls(&context, DurableCallStatus::Refused).await[..] else { panic!("not one dead letter") };
    assert_eq!((letter.method(), &**letter.message(), letter.attempts()), ("import", &br#"{"file":5}"#[..], 8));
    assert!(letter.last_error().unwrap().starts_with("DEADLY"));
}

/// An operator's retry keeps the count of crashes.
async fn skip_backoffs(context: &ClusterContext) {
    for call in calls(context, DurableCallStatus::Failing).await {
        if call.next_attempt() > Some(SystemTime::now()) {
            // It fails if the backoff has just ended.
            drop(call.run_now().await);
        }
    }
}

async fn calls(context: &ClusterContext, status: DurableCallStatus) -> Vec<DurableCall> {
    context.durable_calls(status).page(10).await.unwrap().calls
}
