//! A grain without callers comes to rest, whatever its ticks and hooks do.

use std::time::Duration;

use gristmill::durable::Job;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Event, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, eventually, metrics_of, run};

const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Auction {
    tick: Tick,
    seconds: u32,
    pauses: u32,
    has_noticed_pause: bool,
}

#[derive(Default, Clone, Copy, Serialize, Deserialize)]
enum Tick {
    #[default]
    None,
    Committed,
    WrittenBehind,
    Slow,
}

#[gristmill::grain]
impl Auction {
    #[call(on_activate)]
    fn resume(&mut self, turn: &Turn<Self>) {
        let tick = match self.tick {
            Tick::None => return,
            Tick::Committed => turn.me().count(),
            Tick::WrittenBehind => turn.me().count_in_memory(),
            Tick::Slow => turn.me().export(),
        };
        turn.start_timer(SECOND, tick);
    }

    #[call(on_deactivate)]
    fn pause(&mut self) {
        self.pauses += 1;
    }

    fn open(&mut self, turn: &Turn<Self>, tick: Tick) {
        self.tick = tick;
        self.resume(turn);
    }

    fn count(&mut self) {
        self.seconds += 1;
    }

    #[call(write_behind)]
    fn count_in_memory(&mut self) {
        self.seconds += 1;
    }

    async fn export(&mut self) {
        sleep(30 * SECOND).await;
    }

    async fn expire(job: &Job<Self>) {
        job.until("paused", MONTH, |auction| (auction.pauses > 0).then_some(())).await;
        job.update("notice", |auction, _| auction.has_noticed_pause = true).await;
        job.sleep("month", MONTH).await;
    }

    fn expire_later(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().expire());
    }

    fn state(&self) -> Self {
        self.clone()
    }
}

async fn start(world: &World, tick: Tick) -> AuctionClient {
    let context = world.start(1, [Kind::of::<Auction>().idle_after(10 * SECOND)]).await;
    let auction = AuctionClient::new(&context, "a");
    auction.open(tick).await.unwrap();
    auction
}

#[test]
fn waiting_job_does_not_keep_ticks_and_hooks_running() {
    for tick in [Tick::None, Tick::Committed, Tick::WrittenBehind] {
        run(async |world| {
            let auction = start(world, tick).await;
            auction.expire_later().await.unwrap();
            sleep(100 * SECOND).await;

            let position = world.position();
            sleep(50 * SECOND).await;
            assert!(!world.history_from(position).iter().any(|entry| matches!(entry.event, Event::Activity(_))));
            assert!(auction.state().await.unwrap().has_noticed_pause, "the job has seen on_deactivate");
        });
    }
}

#[test]
fn idleness_lets_a_slow_tick_finish() {
    run(async |world| {
        let auction = start(world, Tick::Slow).await;
        eventually(world, MINUTE, "it is idle", async || metrics_of(world, 0).await.activations == 0).await;
        assert_eq!(auction.state().await.unwrap().pauses, 1);
    });
}
