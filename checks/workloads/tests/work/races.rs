//! A race between the steps of a job has the same winner in every replay.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered};
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::run_once;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio::{select, try_join};

use crate::harness::{DAY, MINUTE, SECOND, Service, calls, eventually};

const SLOW: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Race {
    Waits,
    BothRecorded,
    Pinned,
    Loop,
    TryJoin,
    Unordered,
    /// More steps than Tokio's budget allows in one poll, which are left unpolled and then dropped.
    Pipeline,
    Timeout,
    /// The timeout is gone once it has expired, as after a deploy.
    RemovedTimeout,
}

/// The winners on which any attempt has acted.
#[derive(Default, Clone)]
struct Winners(Arc<Mutex<BTreeSet<String>>>);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Offer {
    is_accepted: bool,
    winners: Vec<String>,
}

#[gristmill::grain]
impl Offer {
    fn open(&mut self, turn: &Turn<Self>, race: Race, replays: u32) {
        turn.send(turn.me().decide(race, replays));
        turn.after(SLOW).send(turn.me().accept());
    }

    fn accept(&mut self) {
        self.is_accepted = true;
    }

    fn winners(&self) -> Vec<String> {
        self.winners.clone()
    }

    async fn decide(job: &Job<Self>, winners: &Winners, race: Race, replays: u32) {
        let winner = &race.run(job, winners).await;
        let stored = winner.clone();
        job.update(&format!("store {winner}"), |offer, _| offer.winners.push(stored)).await;
        job.step(&format!("announce {winner}"), |step| async move {
            winners.0.lock().unwrap().insert(winner.clone());
            if step.failures < replays { Err("replay".into()) } else { Ok(()) }
        })
        .await;
    }

    fn open_with_long_waits(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().wait_twice());
    }

    async fn wait_twice(job: &Job<Self>) {
        select! {
            biased;
            () = job.sleep("loser", 5 * SECOND) => {}
            () = job.sleep("winner", SECOND) => {}
        }
        job.sleep("cool off", DAY).await;
        job.update("store", |offer, _| offer.winners.push("done".into())).await;
    }
}

impl Race {
    /// The loser comes first in each race, and is ready in a replay.
    async fn run(self, job: &Job<Offer>, winners: &Winners) -> String {
        let is_decided = !winners.0.lock().unwrap().is_empty();
        let slow = || work(job, "slow", if is_decided { Duration::ZERO } else { SLOW });
        let fast = || work(job, "fast", SLOW / 10);
        match self {
            Self::Waits => select! {
                biased;
                _ = job.until("withdrawn", DAY, |offer| offer.winners.first().cloned()) => "withdrawn".into(),
                _ = job.until("accepted", DAY, |offer| offer.is_accepted.then_some(())) => "accepted".into(),
            },
            Self::BothRecorded => select! {
                biased;
                winner = job.step("late", |_| async {
                    sleep(Duration::from_millis(1)).await;
                    Ok("late".into())
                }) => winner,
                winner = work(job, "early", Duration::ZERO) => winner,
            },
            Self::Pinned => {
                let mut slow = pin!(slow());
                select! {
                    biased;
                    winner = &mut slow => winner,
                    winner = fast() => format!("{winner} {}", slow.await),
                }
            }
            Self::Loop => {
                let mut rounds = Vec::new();
                for time in [Duration::ZERO, 2 * SLOW, Duration::ZERO] {
                    rounds.push(select! {
                        biased;
                        winner = work(job, "reply", time) => winner,
                        () = job.sleep("reminder", SLOW) => "reminder".into(),
                    });
                }
                rounds.join(" ")
            }
            Self::TryJoin => {
                try_join!(biased; async { Err::<(), _>(slow().await) }, async { Err::<(), _>(fast().await) })
                    .unwrap_err()
            }
            Self::Unordered => {
                let steps = FuturesUnordered::from_iter([slow(), fast()]);
                steps.collect::<Vec<_>>().await.join(" ")
            }
            Self::Pipeline => {
                let download = |number: u32| async move { work(job, &number.to_string(), SLOW * (number % 3)).await };
                let mut downloads = stream::iter(0..300).map(download).buffer_unordered(200).take(70);
                let mut uploads = Vec::new();
                while let Some(file) = downloads.next().await {
                    uploads.push(work(job, &format!("upload {file}"), Duration::ZERO).await);
                }
                uploads.concat()
            }
            Self::RemovedTimeout if is_decided => slow().await,
            Self::Timeout | Self::RemovedTimeout => timeout(SLOW / 2, slow()).await.unwrap_or("timeout".into()),
        }
    }
}

async fn work(job: &Job<Offer>, name: &str, time: Duration) -> String {
    job.step(name, |_| async move {
        if !time.is_zero() {
            sleep(time).await;
        }
        Ok(name.to_owned())
    })
    .await
}

async fn start(world: &World, members: usize, winners: &Winners) -> OfferClient {
    let context = world.start(members, [Kind::with::<Offer>(winners.clone())]).await;
    OfferClient::new(&context, "17")
}

/// Runs a race, and returns its only winner.
async fn winner(world: &World, race: Race, replays: u32) -> String {
    let announced = Winners::default();
    let offer = start(world, 2, &announced).await;
    world.retry(|| offer.open(race, replays).once("open")).await;
    world.settle().await;

    let stored = offer.winners().await.unwrap();
    assert_eq!(stored.len(), 1, "{stored:?}");
    assert!(announced.0.lock().unwrap().iter().eq(&stored));
    stored.concat()
}

fn assert_winner(race: Race, expected: &str) {
    run_once(World::builder(), 0, async |world| assert_eq!(winner(world, race, 2).await, expected));
}

#[test]
fn select_over_waits_has_one_winner() {
    assert_winner(Race::Waits, "accepted");
}

#[test]
fn first_of_two_recorded_results_wins() {
    assert_winner(Race::BothRecorded, "early");
}

#[test]
fn pinned_loser_returns_after_the_winner() {
    assert_winner(Race::Pinned, "fast slow");
}

#[test]
fn each_round_of_a_loop_keeps_its_winner() {
    assert_winner(Race::Loop, "reply reminder reply");
}

#[test]
fn try_join_keeps_its_first_error() {
    assert_winner(Race::TryJoin, "fast");
}

#[test]
fn unordered_steps_keep_their_order() {
    assert_winner(Race::Unordered, "fast slow");
}

#[test]
fn wide_pipeline_keeps_its_order() {
    run_once(World::builder(), 0, async |world| drop(winner(world, Race::Pipeline, 1).await));
}

#[test]
fn step_that_has_timed_out_times_out_again() {
    assert_winner(Race::Timeout, "timeout");
}

#[test]
fn removing_an_expired_timeout_is_an_error() {
    run_once(World::builder(), 0, async |world| {
        let offer = start(world, 1, &Winners::default()).await;
        offer.open(Race::RemovedTimeout, 1).await.unwrap();
        let is_listed = async || {
            let failing = calls(world, DurableCallStatus::Failing).await;
            failing.iter().filter_map(|call| call.last_error()).any(|error| error.contains("restore the timeout"))
        };
        eventually(world, MINUTE, "the job fails", is_listed).await;
        assert_eq!(offer.winners().await.unwrap(), ["timeout"]);
    });
}

#[test]
fn settle_ignores_the_deadline_of_a_loser() {
    run_once(World::builder(), 0, async |world| {
        let offer = start(world, 1, &Winners::default()).await;
        offer.open_with_long_waits().await.unwrap();
        world.settle().await;
        assert!(offer.winners().await.unwrap().is_empty());
        world.jump(DAY);
        world.settle().await;
        assert_eq!(offer.winners().await.unwrap(), ["done"]);
    });
}

#[test]
#[ignore = "long"]
fn race_has_one_winner_under_systematic_faults() {
    World::builder().seeds(0).simulate(async |world| drop(winner(world, Race::Pinned, 0).await));
}

#[test]
#[ignore = "long"]
fn every_race_has_one_winner_under_all_faults() {
    use Race::{BothRecorded, Loop, Pinned, Timeout, TryJoin, Unordered, Waits};
    for race in [Waits, BothRecorded, Pinned, Loop, TryJoin, Unordered, Timeout] {
        World::builder().simulate(async |world| drop(winner(world, race, 1).await));
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Bill {
    is_paid: bool,
}

#[gristmill::grain]
impl Bill {
    fn open(&mut self, turn: &Turn<Self>, is_step_first: bool) {
        turn.send(turn.me().collect(is_step_first));
    }

    fn pay(&mut self) {
        self.is_paid = true;
    }

    async fn collect(job: &Job<Self>, provider: &Service, is_step_first: bool) {
        let charge = pin!(job.step("charge", |step| async move { Ok(provider.request(0, step.key).await?) }));
        let transfer = pin!(job.until("transfer", DAY, |bill| bill.is_paid.then_some(())));
        if is_step_first {
            futures_util::future::select(charge, transfer).await;
        } else {
            futures_util::future::select(transfer, charge).await;
        }
    }
}

#[test]
fn step_that_loses_during_its_backoff_is_not_retried() {
    for is_step_first in [false, true] {
        run_once(World::builder(), 0, async |world| {
            let provider = Service::new(world, async |_, _| Err("too many requests".into()));
            let context = world.start(1, [Kind::with::<Bill>(provider.clone())]).await;
            let bill = BillClient::new(&context, "bill");
            bill.open(is_step_first).await.unwrap();
            eventually(world, MINUTE, "three attempts", async || provider.attempts().len() == 3).await;
            bill.pay().await.unwrap();
            world.settle().await;
            assert_eq!(provider.attempts().len(), 3);
        });
    }
}
