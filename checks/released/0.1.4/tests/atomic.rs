//! The results, refusals and limits of atomic calls.

use std::sync::Arc;

use gristmill::calls::AtomicParts;
use gristmill::{CallError, ErrorCode, MemoryStorage, RequestError};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::check_commit_all;
use serde::{Deserialize, Serialize};

use super::grains::*;

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("not sold")]
pub struct NotSold(pub Missing);

async fn start() -> TestCluster {
    let [cards, kiosks] = kinds(Phase::Reading);
    TestCluster::builder().members(2).kind(cards).kind(kiosks).start().await
}

#[tokio::test(start_paused = true)]
async fn result_has_the_shape_of_the_parts() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let [a, b, c, d, e, f] = ["a", "b", "c", "d", "e", "f"].map(|name| CardClient::new(context, name));
    let parts =
        (f.add(1), vec![e.add(2), d.add(3)], [c.add(4)], Some(b.check(0)), false.then(|| a.add(5)), (a.points(),));
    assert_eq!(context.atomically(parts).await, Ok((1, vec![2, 3], [4], Some(()), None, (0,))));
}

#[tokio::test(start_paused = true)]
async fn first_refusal_by_name_undoes_all_parts() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let [one, nine, ten] = ["1", "9", "10"].map(|name| CardClient::new(context, name));
    let parts = (one.add(1), nine.spend(9).map_refusal(NotSold), ten.check(10).map_refusal(NotSold));
    assert_eq!(context.atomically(parts).await, Err(CallError::Refused(NotSold(Missing(10)))));
    let parts = (one.add(1), nine.spend(9)).map_refusal(NotSold);
    assert_eq!(context.atomically(parts).await, Err(CallError::Refused(NotSold(Missing(9)))));
    assert_eq!(one.spend(1).map_refusal(NotSold).await, Err(CallError::Refused(NotSold(Missing(1)))));
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_with_sixteen_parts_are_isolated() {
    let cluster = start().await;
    let add = |member| {
        let context = cluster.member(member).context();
        context.atomically((0..16).map(|name| CardClient::new(context, name.to_string()).add(1)).collect::<Vec<_>>())
    };
    let mut results = futures_util::future::try_join_all([0, 1, 0].map(add)).await.unwrap();
    results.sort();
    assert_eq!(results, [[1; 16], [2; 16], [3; 16]]);
}

#[tokio::test(start_paused = true)]
async fn invalid_parts_change_nothing() {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let [a, b] = ["a", "b"].map(|name| CardClient::new(context, name));
    for second in [a.add(1), b.add(1).once("key")] {
        let result = context.atomically([a.add(1), second]).await;
        assert!(matches!(result, Err(CallError::Failed(RequestError::InvalidArguments { .. }))), "{result:?}");
    }
    let result = context.atomically((a.add(1), KioskClient::new(context, "kiosk").greet())).await;
    let Err(CallError::Failed(RequestError::Rejected(error))) = result else { panic!("{result:?}") };
    assert_eq!(error.code, ErrorCode::FailedPrecondition);
    assert_eq!(context.atomically([a.points(), b.points()]).await, Ok([0, 0]));
}

#[tokio::test]
async fn memory_backend_commits_several_grains() {
    check_commit_all(Arc::new(MemoryStorage::new())).await;
}
