//! Games that count their moves in memory, a counter that batches, and the ledger to which all of them report.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::{CallError, Collection, Kind, Turn, View};
use serde::{Deserialize, Serialize};

use crate::harness::{MINUTE, SECOND};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Ledger {
    entries: Vec<u32>,
}

#[gristmill::grain]
impl Ledger {
    pub(super) fn add(&mut self, entry: u32) {
        self.entries.push(entry);
    }

    pub(super) fn entries(&self) -> Vec<u32> {
        self.entries.clone()
    }

    pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = Vec<u32>> {
        view.changes().map(|ledger| ledger.entries.clone())
    }

    pub(super) fn pass_on(&mut self, turn: &Turn<Self>, entry: u32) {
        turn.send(LedgerClient::new(turn, "all").add(entry));
    }

    pub(super) fn start_game(&mut self, turn: &Turn<Self>, moves: u32) {
        for _ in 0..moves {
            turn.send(GameClient::new(turn, "a").play_and_report());
        }
    }
}

/// Defines a form of the game. All have one kind, so that [`GameClient`] can call each.
macro_rules! game {
    ($name:ident, [$($option:tt)*], [$(#[$play:meta])?]) => {
        #[derive(Default, Clone, Serialize, Deserialize)]
        pub(super) struct $name {
            #[serde(skip)]
            moves: u32,
            #[serde(skip)]
            ticks: u32,
        }

        #[gristmill::grain(kind = "game", $($option)*)]
        impl $name {
            $(#[$play])?
            pub(super) fn play(&mut self) -> u32 {
                self.moves += 1;
                self.moves
            }

            pub(super) fn play_and_report(&mut self, turn: &Turn<Self>) -> u32 {
                turn.send(LedgerClient::new(turn, "all").add(self.play()));
                self.moves
            }

            pub(super) fn start_clock(&mut self, turn: &Turn<Self>) {
                self.play_and_report(turn);
                turn.start_timer(SECOND, turn.me().tick());
            }

            pub(super) fn finish(&mut self, turn: &Turn<Self>) {
                self.play_and_report(turn);
                turn.stop();
            }

            pub(super) async fn think(&mut self, time: Duration) -> u32 {
                tokio::time::sleep(time).await;
                self.play()
            }

            pub(super) fn moves(&self) -> u32 {
                self.moves
            }

            pub(super) fn ticks(&self) -> u32 {
                self.ticks
            }

            fn tick(&mut self) {
                self.ticks += 1;
            }
        }
    };
}

game!(Game, [memory], []);
game!(StoredGame, [], []);
game!(FastGame, [], [#[call(write_behind)]]);

pub(super) fn games() -> [Kind; 4] {
    let kinds = [Kind::of::<Game>(), Kind::of::<Game>().local(), Kind::of::<StoredGame>(), Kind::of::<FastGame>()];
    kinds.map(|kind| kind.idle_after(10 * MINUTE))
}

/// The local counter of the guide.
#[derive(Default, Clone)]
pub(super) struct Counter {
    views: u32,
}

#[gristmill::grain(memory)]
impl Counter {
    pub(super) fn count(&mut self, turn: &Turn<Self>) {
        if self.views == 0 {
            turn.start_timer(SECOND, turn.me().flush());
        }
        self.views += 1;
    }

    pub(super) fn count_and_stop(&mut self, turn: &Turn<Self>) {
        self.views += 1;
        turn.stop();
    }

    fn flush(&mut self, turn: &Turn<Self>) {
        turn.stop_timer(turn.me().flush());
        turn.send(LedgerClient::new(turn, "all").add(self.views));
        self.views = 0;
    }

    #[call(on_deactivate)]
    fn stop(&mut self, turn: &Turn<Self>) {
        if self.views > 0 {
            self.flush(turn);
        }
    }
}

/// Stores its visits only when it is deactivated.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Page {
    stored: u32,
    #[serde(skip)]
    visits: u32,
}

#[gristmill::grain]
impl Page {
    pub(super) fn visit(&mut self) {
        self.visits += 1;
    }

    pub(super) fn leave(&mut self, turn: &Turn<Self>) {
        turn.stop();
    }

    pub(super) fn stored(&self) -> u32 {
        self.stored
    }

    #[call(on_deactivate)]
    fn save(&mut self) {
        self.stored += self.visits;
    }
}

/// Takes reports from memory, while its timers use the database.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Van {
    reports: u32,
    lookups: u32,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Lookup {
    Row,
    Query,
}

#[gristmill::grain]
impl Van {
    const STOPS: Collection<u32, String> = Collection::new("stops");

    pub(super) fn start(&mut self, turn: &Turn<Self>, lookup: Lookup) {
        turn.start_timer(10 * SECOND, turn.me().look_up(lookup));
    }

    #[call(write_behind)]
    pub(super) fn report(&mut self) -> u32 {
        self.reports += 1;
        self.reports
    }

    pub(super) fn lookups(&self) -> u32 {
        self.lookups
    }

    #[call(write_behind)]
    async fn look_up(&mut self, turn: &Turn<Self>, lookup: Lookup) -> Result<(), CallError> {
        match lookup {
            Lookup::Row => drop(Self::STOPS.get(turn, &1).await?),
            Lookup::Query => drop(turn.cluster().find_all::<LedgerClient>().count().await.map_err(CallError::failed)?),
        }
        self.lookups += 1;
        Ok(())
    }
}
