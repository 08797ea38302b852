//! Commands for a scheduled call whose name and time are used again.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use gristmill::storage::{GrainStorage as _, NewState, StateChange};

use super::*;

/// Delays the next commit that leaves the version of a record as it is, as an operator's does.
fn delay_command(cluster: &TestCluster, delay: Duration) {
    let is_delayed = AtomicBool::new(false);
    let is_kept = |state: &StateChange| state.old.map_or(NewState::Nothing, NewState::Version) == state.new;
    cluster.storage().before(move |operation| {
        let is_command =
            matches!(operation, StorageOperation::Commit(commit) if commit.state.as_ref().is_none_or(is_kept));
        let is_first = is_command && !is_delayed.swap(true, SeqCst);
        sleep(if is_first { delay } else { Duration::ZERO }).map(Ok::<_, StorageError>)
    });
}

#[tokio::test(start_paused = true)]
async fn racing_retries_run_a_scheduled_call_once() {
    let (cluster, _) = start(1, Mode::Accept).await;
    desk(&cluster, "a").close_at(now(&cluster).await + DAY, 1).await.unwrap();
    let (_, filter) = preview(&cluster, status(Status::Scheduled)).await;
    delay_command(&cluster, 3 * SECOND);
    tokio::join!(command(&cluster, filter.clone(), false), command(&cluster, filter, false));
    sleep(10 * SECOND).await;
    assert_eq!(desk(&cluster, "a").received().await.unwrap(), [1]);
}

#[tokio::test(start_paused = true)]
async fn retry_does_not_undo_the_replacement_of_a_call() {
    let (cluster, _) = start(1, Mode::Accept).await;
    let time = now(&cluster).await + DAY;
    desk(&cluster, "a").close_at(time, 1).await.unwrap();
    delay_command(&cluster, Duration::from_millis(20));
    tokio::join!(command(&cluster, status(Status::Scheduled), false), async {
        sleep(Duration::from_millis(5)).await;
        desk(&cluster, "a").close_at(time, 100).await.unwrap();
    });
    sleep(10 * SECOND).await;
    assert!(!desk(&cluster, "a").received().await.unwrap().contains(&1), "the replaced call has run");
}

#[tokio::test(start_paused = true)]
async fn discard_does_not_delete_the_replacement_of_a_call() {
    let (cluster, _) = start(1, Mode::Accept).await;
    let time = now(&cluster).await + DAY;
    desk(&cluster, "a").close_at(time, 1).await.unwrap();
    let id = preview(&cluster, status(Status::Scheduled)).await.0.remove(0).id;
    delay_command(&cluster, Duration::from_millis(20));
    tokio::join!(command(&cluster, Filter { id: Some(id), ..Filter::default() }, true), async {
        sleep(Duration::from_millis(5)).await;
        desk(&cluster, "a").close_at(time, 100).await.unwrap();
    });
    assert_eq!(rows(&cluster, b'S').await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn call_of_a_grain_that_keeps_committing_can_be_changed() {
    let (cluster, _) = start(2, Mode::Accept).await;
    cluster.storage().before(|_| sleep(Duration::from_millis(5)).map(Ok::<_, StorageError>));
    let busy = desk(&cluster, "a");
    for discards in [true, false] {
        busy.send_after(Duration::from_millis(DAY), u64::from(discards) + 1).await.unwrap();
        let commits = async {
            loop {
                busy.receive(0).await.unwrap();
            }
        };
        tokio::select! {
            changed = command(&cluster, status(Status::Scheduled), discards) => assert_eq!(changed, (1, 0)),
            () = commits => {}
        }
    }
    becomes(async || rows(&cluster, b'S').await.len(), 0).await;
    assert_eq!(Vec::from_iter(busy.received().await.unwrap().into_iter().filter(|it| *it > 0)), [1]);
}

#[tokio::test(start_paused = true)]
async fn racing_retries_run_the_call_of_a_stateless_grain_once() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Clock;

    #[gristmill::grain]
    impl Clock {
        fn strike(&mut self, turn: &Turn<Self>, time: u64, number: u64) {
            turn.send(DeskClient::new(turn, "a").receive(number));
            turn.at(UNIX_EPOCH + Duration::from_millis(time)).named("next").send(turn.me().strike(time, number + 1));
        }
    }

    let desks = Kind::with::<Desk>(Arc::new(Mutex::new(Mode::Accept)));
    let cluster = builder().kind(desks).kind(Kind::of::<Clock>()).start().await;
    ClockClient::new(cluster.member(0).context(), "a").strike(now(&cluster).await + DAY, 0).await.unwrap();
    assert_eq!(cluster.storage().load(&("clock", "a").into()).await.unwrap(), None);
    becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
    let (_, filter) = preview(&cluster, status(Status::Scheduled)).await;
    delay_command(&cluster, 3 * SECOND);
    tokio::join!(command(&cluster, filter.clone(), false), command(&cluster, filter, false));
    sleep(10 * SECOND).await;
    assert_eq!(desk(&cluster, "a").received().await.unwrap(), [0, 1]);
}
