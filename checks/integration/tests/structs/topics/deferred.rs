//! Messages that their subscriber retries as durable calls, their ids, and the end of subscriptions.

use gristmill::storage::{Commit, RowChange};
use gristmill::{Call, ClusterIdentity, GrainContext, Reply};
use gristmill_core::topic::log::Subscription;
use gristmill_core::topology::Topology;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::subscription::deferred_key;
use prost::Message as _;

use super::*;

/// Returns a subscriber that has failed at the second of the messages 0 to 3, and waits at least 8 s for its retry.
async fn stuck_reader(cluster: &TestCluster, script: &Script) -> ReaderClient {
    let context = cluster.member(0).context();
    let reader = follower(context, "stuck", true).await;
    script.fail(Some(("stuck", 1)));
    AuthorClient::new(context, "author").write(true, (0..4).collect()).await.unwrap();
    let attempts = async || calls(context, DurableCallStatus::Failing).await.first().map(DurableCall::attempts);
    becomes(attempts, Some(5)).await;
    reader
}

async fn failing_call(cluster: &TestCluster) -> DurableCall {
    calls(cluster.member(0).context(), DurableCallStatus::Failing).await.remove(0)
}

/// The keys of the rows that have this text in their key or value.
async fn rows_with(cluster: &TestCluster, text: &str) -> Vec<String> {
    let rows = cluster.storage().scan(&b"A"[..]..&b"Z"[..], Order::Ascending, 100_000).await.unwrap();
    let has_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
    let found = rows.iter().filter(|(key, value)| has_text(key) || has_text(value));
    found.map(|(key, _)| key.escape_ascii().to_string()).collect()
}

fn news() -> ClusterIdentity {
    ClusterIdentity::new(KIND, "typed/news")
}

#[tokio::test(start_paused = true)]
async fn retry_and_discard_let_the_subscription_continue() {
    for expected in [vec![0, 1, 2, 3], vec![0, 2, 3]] {
        let (cluster, script) = start(1).await;
        let reader = stuck_reader(&cluster, &script).await;
        let call = failing_call(&cluster).await;
        assert_eq!(script.runs("stuck", 1), vec![call.id(); 5]);
        assert!(call.last_error().unwrap().contains("broken"));

        script.fail(None);
        let began = Instant::now();
        if expected.contains(&1) {
            call.run_now().await.unwrap();
        } else {
            call.remove().await.unwrap();
        }
        has(&reader, expected).await;
        assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
        becomes(|| rows(&cluster, "log"), 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn discard_by_an_older_member_strands_nothing() {
    let (cluster, script) = start(1).await;
    let reader = stuck_reader(&cluster, &script).await;
    let key = deferred_key(reader.as_ref().identity(), &news());
    cluster.storage().commit(&Commit::new(None, vec![(key, RowChange::Remove)])).await.unwrap();
    script.fail(None);
    cluster.jump(60 * SECOND);
    has(&reader, 0..4).await;
}

#[tokio::test(start_paused = true)]
async fn ended_subscription_leaves_no_failing_call() {
    for end in ["leaves", "is removed", "is deleted"] {
        let (cluster, script) = start(1).await;
        let context = cluster.member(0).context();
        let reader = stuck_reader(&cluster, &script).await;
        match end {
            "leaves" => reader.leave().await.unwrap(),
            "is deleted" => reader.as_ref().delete().await.unwrap(),
            _ => NEWS.remove_subscriber(context, reader.as_ref().identity()).await.unwrap(),
        }
        assert_eq!(calls(context, DurableCallStatus::Failing).await.len(), 0, "{end}");
        becomes(|| rows(&cluster, "log"), 0).await;
        if end == "is deleted" {
            becomes(|| rows_with(&cluster, "stuck"), Vec::new()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn subscriber_without_a_host_is_listed_until_removed() {
    let (cluster, _) = start(1).await;
    let context = cluster.member(0).context();
    let grain = ClusterIdentity::new("retired", "a");
    let subscription = Subscription { grain: grain.clone(), method: "read".into(), ..Subscription::default() };
    let call = StoredCall::new(&news(), "subscribe", subscription.encode_to_vec().into(), 1);
    let row = (Table::Inbox.key(&news(), &[]), RowChange::Append(call.encode_to_vec().into()));
    cluster.storage().commit(&Commit::new(None, vec![row])).await.unwrap();

    NEWS.publish(context, &1).await.unwrap();
    let is_listed = async || calls(context, DurableCallStatus::Waiting).await.iter().any(|call| call.target() == grain);
    becomes(is_listed, true).await;
    NEWS.remove_subscriber(context, &grain).await.unwrap();
    becomes(|| rows_with(&cluster, "retired"), Vec::new()).await;
    becomes(|| rows(&cluster, "log"), 0).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_ends_each_subscription_without_a_message() {
    let (cluster, _) = start(2).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "erased", true).await;
    reader.follow(false).await.unwrap();
    becomes(|| rows(&cluster, "subscribers"), 1).await;
    reader.follow_texts_and_vanish().await.unwrap();
    becomes(|| rows_with(&cluster, "erased"), Vec::new()).await;
    assert_eq!(crate::stored(&cluster, "reader", "erased").await, None);
}

#[tokio::test(start_paused = true)]
async fn deletion_does_not_end_a_later_subscription() {
    let (cluster, _) = start(1).await;
    let context = cluster.member(0).context();
    // The topic learns of the deletion only after the grain has subscribed again.
    cluster.storage().before(async |operation| {
        if matches!(operation, StorageOperation::Load(grain) if grain == news()) {
            sleep(SECOND).await;
        }
        Ok(())
    });
    let reader = follower(context, "reader", true).await;
    reader.as_ref().delete().await.unwrap();
    reader.follow(true).await.unwrap();
    assert_eq!(rows(&cluster, "subscribers").await, 0);
    NEWS.publish(context, &1).await.unwrap();
    has(&reader, [1]).await;
}

/// A grain of a kind that only takes up room.
struct Filler;

impl gristmill::Grain for Filler {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

#[tokio::test(start_paused = true)]
async fn turn_id_follows_the_number_beside_an_older_member() {
    let first_id = async |cluster: &TestCluster, script: &Script| {
        let context = cluster.member(0).context();
        let reader = follower(context, "reader", true).await;
        NEWS.publish(context, &1).await.unwrap();
        has(&reader, [1]).await;
        script.runs("reader", 1).pop().unwrap()
    };
    let number = 1_u64.to_be_bytes().to_vec();
    let by_number = StoredCall::new(&("reader", "reader").into(), "typed/news", number.into(), 0).hash();
    let by_number = format!("{:032x}", u128::from_be_bytes(by_number));
    let (cluster, script) = start(1).await;
    assert_ne!(first_id(&cluster, &script).await, by_number);

    // A member without room for the four marker kinds looks like one of version 0.1.2.
    let hosted = cluster.member(0).context().topology().members()[0].kinds.len();
    let mut full = builder().members(1).kind(Kind::of::<Author>()).kind(Kind::with::<Reader>(Arc::clone(&script)));
    for index in hosted - 4..Topology::MAX_KINDS {
        full = full.kind(Kind::new(format!("filler-{index}"), || Filler));
    }
    assert_eq!(first_id(&full.start().await, &script).await, by_number);
}
