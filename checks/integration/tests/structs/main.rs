//! Struct grains: `#[grain]` on an `impl` block.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking

mod account;
mod aliases;
mod ambiguous_texts;
mod atomic;
mod attribute_macros;
mod calls;
mod changed_steps;
mod changes;
mod compiler;
mod conversions;
mod defaults;
mod departures;
mod drains;
mod encoded_calls;
mod jobs;
#[path = "../../../neighbours/src/json.rs"]
mod json_features;
mod lifecycle;
mod metadata;
mod migration;
mod operator_races;
mod operators;
mod plain_values;
mod races;
mod reads;
mod round_trips;
mod streams;
mod tables;
mod threads;
mod topics;
mod unknown_fields;
mod values;
mod versions;
mod write_behind;

use std::fmt::Debug;
use std::time::Duration;

use gristmill::storage::{GrainStorage as _, Order, Record};
use gristmill::{CallError, ErrorCode, GrainError, Kind, RequestError, Timing};
use gristmill_support::wait::Wait;
use gristmill_testkit::{TestCluster, TestClusterBuilder};

const SECOND: Duration = Duration::from_secs(1);

/// Its members have timers that tick rarely, so that paused time passes quickly.
fn builder() -> TestClusterBuilder {
    TestCluster::builder().timing(Timing::lan())
}

/// Replaces the member that hosts a kind. Member 0 only calls.
async fn deploy(cluster: &mut TestCluster, kind: Kind) {
    deploy_all(cluster, [kind]).await;
}

/// Like [`deploy`], for several kinds.
async fn deploy_all<const N: usize>(cluster: &mut TestCluster, kinds: [Kind; N]) {
    let added =
        cluster.add_member_with(|config| kinds.into_iter().fold(config, |config, kind| config.kind(kind))).await;
    if added > 1 {
        cluster.shutdown(added - 1).await.unwrap();
    }
    cluster.eventually("all agree", TestCluster::all_agree).await;
}

/// Waits until `read` returns this value.
async fn becomes<T: PartialEq + Debug, F: Future<Output = T>>(read: impl Fn() -> F, expected: T) {
    Wait::up_to(120 * SECOND).every(Duration::from_millis(20)).becomes(read, expected).await;
}

/// Returns the error with which the grain has answered.
#[track_caller]
fn failure<T: Debug, E: Debug>(result: Result<T, CallError<E>>, code: ErrorCode) -> GrainError {
    match result {
        Err(CallError::Failed(RequestError::Rejected(error))) if error.code == code => error,
        other => panic!("{other:?} instead of {code}"),
    }
}

/// Returns the stored bytes of a state, as text.
async fn stored(cluster: &TestCluster, kind: &str, name: &str) -> Option<String> {
    let record = cluster.storage().load(&(kind, name).into()).await.unwrap()?;
    Some(String::from_utf8_lossy(&record.data).into())
}

/// Stores a state as another program has written it.
async fn store(cluster: &TestCluster, kind: &str, name: &str, json: &'static str) {
    let record = Record { version: 1, schema: 1, data: json.into() };
    cluster.storage().replace(&(kind, name).into(), None, Some(record)).await.unwrap();
}

/// Returns the values of the rows whose keys begin with this letter.
async fn rows(cluster: &TestCluster, letter: u8) -> Vec<bytes::Bytes> {
    let rows = cluster.storage().scan(&[letter][..]..&[letter + 1][..], Order::Ascending, 100_000).await;
    rows.unwrap().into_iter().map(|(_, value)| value).collect()
}
