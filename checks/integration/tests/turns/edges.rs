//! Edge cases and limits of transactional turns.

use std::time::Duration;

use gristmill::{
    ClusterConfigBuilder, ErrorCode, GrainError, GrainStorage as _, MemoryStorage, Order, RedbStorage, RequestError,
    Turn,
};
use gristmill_support::folder::Folder;
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::bank::{AccountClient, Payment};
use crate::{accounts, has, start, start_on};

#[tokio::test(start_paused = true)]
async fn empty_idempotency_key_is_valid() {
    let cluster = start(1).await;
    let [alice] = accounts(&cluster, ["alice"]);
    assert_eq!(alice.once("").deposit(1).await, Ok(1));
    assert_eq!(alice.once("").deposit(1).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn keys_may_have_any_characters_and_a_thousand_bytes() {
    let cluster = start(1).await;
    let [alice] = accounts(&cluster, ["alice"]);
    let keys = ["a", "a\0", "a\0b", "\0", "ä", "x".repeat(990).as_str(), "x".repeat(991).as_str()].map(String::from);
    for (sum, key) in (1..).zip(&keys) {
        assert_eq!(alice.once(key).deposit(1).await, Ok(sum));
    }
    for (sum, key) in (1..).zip(&keys) {
        assert_eq!(alice.once(key).deposit(1).await, Ok(sum));
    }
    let refused = alice.once("x".repeat(1_001)).deposit(1).await;
    assert!(matches!(&refused, Err(RequestError::Rejected(error)) if error.code == ErrorCode::InvalidArgument));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_crashes_loses_no_call() {
    let mut cluster = start(3).await;
    let names: Vec<_> = cluster.owned_by(1, "account").take(20).map(|grain| grain.identity).collect();
    let bob = AccountClient::new(cluster.member(0).context(), "bob");
    for name in &names {
        let account = AccountClient::new(cluster.member(0).context(), name);
        account.deposit(100).await.unwrap();
        account.pay_later(Payment::new("bob", 1)).await.unwrap();
        account.give(Payment::new("bob", 1)).await.unwrap();
    }
    cluster.crash(1).await;
    has(&bob, 40).await;
}

#[tokio::test]
async fn backend_without_transactions_fails_fast() {
    // The limit is a second per round, but on average, so that one stall of a busy machine does not exceed it.
    const TIMEOUT: Duration = Duration::from_secs(30);
    let folder = Folder::new("no-transactions");
    let cluster = start_on(1, RedbStorage::open(folder.0.join("state")).unwrap()).await;
    let [alice] = accounts(&cluster, ["alice"]).map(|account| account.deadline(2 * TIMEOUT));
    assert_eq!(alice.deposit(100).await, Ok(100));
    let began = Instant::now();
    for _ in 0..30 {
        for refused in [alice.pay(Payment::new("bob", 1)).await, alice.once("key").deposit(1).await] {
            let Err(RequestError::Rejected(error)) = refused else { panic!("{refused:?}") };
            assert!(error.message.contains("does not support transactions"), "{error}");
        }
        assert!(began.elapsed() < TIMEOUT, "{:?}", began.elapsed());
    }
    assert_eq!(alice.deposit(100).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn a_client_calls_once_while_members_crash() {
    let mut cluster = start(3).await;
    let client = cluster.add_client().await;
    let names: Vec<_> = (0..30).map(|number| number.to_string()).collect();
    for round in 0..4 {
        let calls = names.iter().map(|name| {
            let account = AccountClient::new(cluster.member(client).context(), name);
            let account = account.once(round.to_string()).deadline(Duration::from_secs(60));
            tokio::spawn(async move { account.deposit(1).await })
        });
        let calls: Vec<_> = calls.collect();
        if round > 0 {
            sleep(Duration::from_millis(round)).await;
            cluster.crash(2).await;
        }
        for call in calls {
            assert_eq!(call.await.unwrap(), Ok(i64::try_from(round).unwrap() + 1));
        }
        cluster.restart(2).await;
    }
}

#[gristmill::grain]
trait Mail {
    async fn take(&mut self, text: Vec<u8>) -> Result<(), GrainError>;
    async fn post(&mut self, size: u32, turn: &Turn) -> Result<(), GrainError>;
    async fn flood(&mut self, to: String, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Letters;

impl Mail for Letters {
    async fn take(&mut self, _: Vec<u8>) -> Result<(), GrainError> {
        Ok(())
    }

    async fn post(&mut self, size: u32, turn: &Turn) -> Result<(), GrainError> {
        turn.send(MailClient::new(turn.cluster(), "bob").take(vec![0; size as usize]));
        Ok(())
    }

    async fn flood(&mut self, to: String, turn: &Turn) -> Result<(), GrainError> {
        for _ in 0..1_000 {
            turn.send(MailClient::new(turn.cluster(), &to).take(Vec::new()));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn durable_call_has_a_size_limit() {
    let cluster = TestCluster::builder().members(2).kind(Letters::kind(Letters::default)).start().await;
    let mail = MailClient::new(cluster.member(0).context(), "alice");
    // The field tag and the length take four bytes.
    assert_eq!(mail.post(64 * 1024 - 4).await, Ok(()));
    let refused = mail.post(64 * 1024 - 3).await;
    let Err(RequestError::Rejected(error)) = refused else { panic!("{refused:?}") };
    assert_eq!(error.code, ErrorCode::InvalidArgument, "{error}");
}

#[tokio::test(start_paused = true)]
async fn large_inbox_is_drained_after_a_crash() {
    let storage = MemoryStorage::new();
    let used = storage.clone();
    let configure = move |builder: ClusterConfigBuilder| builder.storage(used.clone());
    let kind = Letters::kind(Letters::default);
    let mut cluster = TestCluster::builder().members(2).kind(kind).configure(configure).start().await;
    let bob = cluster.owned_by(1, "mail").next().unwrap().identity;
    let alice = cluster.owned_by(0, "mail").next().unwrap().identity;
    for _ in 0..20 {
        MailClient::new(cluster.member(0).context(), &alice).flood(bob.clone()).await.unwrap();
    }
    cluster.crash(1).await;
    let begin = Instant::now();
    while !storage.scan(b"Q"..b"R", Order::Ascending, 1).await.unwrap().is_empty() {
        assert!(begin.elapsed() < Duration::from_secs(60));
        sleep(Duration::from_millis(100)).await;
    }
}
