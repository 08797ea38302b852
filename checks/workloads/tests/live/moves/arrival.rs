//! The `on_activate` of a moved grain fails for a while.

use std::time::Duration;

use gristmill::storage::StorageError;
use gristmill::{
    Call, DeactivationReason, ErrorCode, Grain, GrainContext, GrainError, GrainRef, Kind, Reply, State, Timing,
};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use tokio::time::sleep;

use super::lobby::{Hooks, Script};
use crate::harness::{MINUTE, SECOND};

/// Stores how often it has started, and hands over the count of its calls.
struct Session(u64);

impl Grain for Session {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = context.handed_over().unwrap_or_default();
        Ok(State::<u64>::load(context).await?.save(|starts| *starts += 1).await?)
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0 += 1;
        Reply::message(&self.0)
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        context.hand_over(&self.0);
    }
}

/// A grain with the count 1 on member 0, as member 1 calls it.
async fn start(kind: Kind) -> (TestCluster, GrainRef) {
    let name = kind.name().clone();
    let kind = kind.activation_timeout(SECOND);
    let cluster = TestCluster::builder().members(2).timing(Timing::lan()).kind(kind).start().await;
    let session = cluster.member(1).context().grain(cluster.owned_by(0, name.as_str()).next().unwrap());
    assert_eq!(add(&session).await, 1);
    (cluster, session)
}

async fn add(session: &GrainRef) -> u64 {
    session.request(String::new()).await.unwrap()
}

/// Without an error, the save hangs.
async fn survives_failed_save(error: Option<StorageError>) {
    let (mut cluster, session) = start(Kind::new("session", || Session(0))).await;
    cluster.storage().before(move |operation| {
        let is_save = match operation {
            StorageOperation::Commit(commit) => commit.state.is_some_and(|state| state.grain.kind == "session"),
            _ => false,
        };
        let error = error.clone();
        async move {
            if !is_save {
                return Ok(());
            }
            if error.is_none() {
                sleep(MINUTE).await;
            }
            error.map_or(Ok(()), Err)
        }
    });
    cluster.shutdown(0).await.unwrap();
    sleep(10 * SECOND).await;
    cluster.storage().heal();
    sleep(10 * SECOND).await;
    let lost = cluster.member(1).context().metrics().unwrap().lost_moved_states;
    assert_eq!((add(&session).await, lost), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn memory_survives_a_refused_save() {
    survives_failed_save(Some(StorageError::Unavailable("refused".into()))).await;
}

#[tokio::test(start_paused = true)]
async fn memory_survives_a_save_in_doubt() {
    survives_failed_save(Some(StorageError::Failed("no response".into()))).await;
}

#[tokio::test(start_paused = true)]
async fn memory_survives_a_hung_save() {
    survives_failed_save(None).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_resets_a_grain_that_cannot_start() {
    for hooks in
        [Hooks::FailToStart(ErrorCode::Unavailable), Hooks::StartSlowly, Hooks::FailToStart(ErrorCode::Unknown)]
    {
        let script = Script::default();
        let (mut cluster, lobby) = start(script.kind()).await;
        script.set(hooks.clone());
        cluster.shutdown(0).await.unwrap();
        lobby.delete().await.unwrap();
        script.set(Hooks::Work);
        sleep(10 * SECOND).await;
        assert_eq!(add(&lobby).await, 1, "{hooks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_does_not_depend_on_the_last_backoff() {
    let script = Script::default();
    script.set(Hooks::FailToStart(ErrorCode::Unavailable));
    let cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(script.kind()).start().await;
    // The timer of a backoff would fire at the deadline.
    let deadline = Timing::lan().retry.min + Duration::from_millis(1);
    let lobby = cluster.member(0).context().grain(("lobby", "main")).deadline(deadline);
    lobby.delete().await.unwrap();
}
