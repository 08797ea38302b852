//! Interleavings that give a wrong result.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use gristmill::storage::StorageError;

use super::*;
use crate::deploy;

/// Delays the next commit that changes only rows, as an operator's does.
fn delay_command(cluster: &TestCluster, delay: Duration) {
    let is_delayed = AtomicBool::new(false);
    cluster.storage().before(move |operation| {
        let is_command = matches!(operation, StorageOperation::Commit(commit) if commit.state.is_none());
        let is_first = is_command && !is_delayed.swap(true, SeqCst);
        sleep(if is_first { delay } else { Duration::ZERO }).map(Ok::<_, StorageError>)
    });
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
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
#[ignore = "known fault"]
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
#[ignore = "known fault"]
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

async fn retry_in_order(turns: impl Iterator<Item = Vec<u64>>) {
    let ((cluster, mode), mut sent) = (start(1, Mode::Refuse).await, Vec::<u64>::new());
    for numbers in turns {
        sent.extend(&numbers);
        desk(&cluster, "sender").send("a".into(), numbers).await.unwrap();
        sleep(Duration::from_millis(5)).await;
    }
    becomes(async || rows(&cluster, b'R').await.len(), sent.len()).await;
    *mode.lock().unwrap() = Mode::Accept;
    command(&cluster, status(Status::Refused), false).await;
    becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
    assert_eq!(desk(&cluster, "a").received().await.unwrap(), sent);
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn dead_letters_of_one_turn_are_retried_in_order() {
    retry_in_order([(0..20).collect()].into_iter()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn dead_letters_of_several_batches_are_retried_in_order() {
    retry_in_order((0..300).map(|number| vec![number])).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn scheduled_calls_that_are_run_early_keep_their_order() {
    let (cluster, _) = start(1, Mode::Accept).await;
    for days in [3, 2, 1] {
        desk(&cluster, "a").send_after(Duration::from_millis(days * DAY), days).await.unwrap();
    }
    command(&cluster, status(Status::Scheduled), false).await;
    becomes(async || rows(&cluster, b'S').await.len(), 0).await;
    assert_eq!(desk(&cluster, "a").received().await.unwrap(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn slot_that_is_never_counted_makes_the_count_old() {
    let (mut cluster, _) = start(1, Mode::Accept).await;
    let dead_letters = Table::DeadLetters.of_slot(3);
    cluster.storage().before(move |operation| {
        let fails = matches!(operation, StorageOperation::Scan { keys, .. } if keys == dead_letters);
        std::future::ready(if fails { Err(StorageError::Failed("statement timeout".into())) } else { Ok(()) })
    });
    cluster.shutdown(0).await.unwrap();
    cluster.restart(0).await;
    sleep(400 * SECOND).await;
    // This is the value of `gristmill_durable_calls_count_age_seconds`.
    let counted = diagnostics(&cluster, 0).await.durable_calls;
    let now = now(&cluster).await;
    let age = counted.at.map_or(0, |at| now - at);
    assert!(age > 300_000, "the age is {age} ms, and the counted slots are {:016b}", counted.slots);
}

mod old {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Card {
        number: String,
    }

    #[gristmill::grain]
    impl Card {
        pub(super) fn set(&mut self, number: String) {
            self.number = number;
        }

        pub(super) fn set_later(&mut self, turn: &Turn<Self>, number: String) {
            turn.after(30 * SECOND).send(turn.me().set(number));
        }
    }
}

mod new {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Card {
        number: u64,
    }

    #[gristmill::grain]
    impl Card {
        pub(super) fn set(&mut self, number: u64) {
            self.number = number;
        }
    }
}

const SECRET: &str = "4111 1111 1111 1111";

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn error_of_a_call_does_not_quote_its_arguments() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Card {
        number: String,
    }

    #[gristmill::grain]
    impl Card {
        fn set(&mut self, number: u64) -> u64 {
            number
        }
    }

    let mut cluster = builder().start().await;
    deploy(&mut cluster, Kind::of::<old::Card>()).await;
    old::CardClient::new(cluster.member(0).context(), "a").set_later(SECRET.into()).await.unwrap();
    deploy(&mut cluster, Kind::of::<Card>()).await;
    sleep(40 * SECOND).await;
    let [call] = &*preview(&cluster, Filter::default()).await.0 else { panic!("one call is stored") };
    assert!(call.message.is_none() && !call.error.contains(SECRET), "{call:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "known fault"]
async fn error_of_an_activation_does_not_quote_the_state() {
    let mut cluster = builder().start().await;
    deploy(&mut cluster, Kind::of::<old::Card>()).await;
    old::CardClient::new(cluster.member(0).context(), "a").set(SECRET.into()).await.unwrap();
    deploy(&mut cluster, Kind::of::<new::Card>()).await;
    new::CardClient::new(cluster.member(0).context(), "a").set(1).await.unwrap_err();
    let report = format!("{:?}", cluster.member(0).context().grain_report(&("card", "a").into()).await.unwrap());
    assert!(!report.contains(SECRET), "{report}");
}
