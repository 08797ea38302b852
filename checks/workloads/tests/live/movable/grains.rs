//! A movable room in several forms. All have one kind, so that [`RoomClient`] can call each.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::calls::MetadataKey;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn, View};
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

use crate::harness::SECOND;

pub(super) const USER: MetadataKey<String> = MetadataKey::new("user");
const COUNTS: Topic<u32> = Topic::at_most_once("counts");

/// What the hooks and ticks have done. A test reads it without calling the grain.
#[derive(Default, Clone)]
pub(super) struct Events(Arc<Mutex<Vec<String>>>);

impl Events {
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    fn push(&self, event: String) {
        self.0.lock().unwrap().push(event);
    }
}

/// A part of a change or a hook.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Step {
    Add(u32),
    /// Sends the count to the ledger.
    Report,
    Publish,
    StartTimer(char, Duration),
    StopTimer(char),
    Repeat(Duration, Vec<Self>),
    Sleep(Duration),
    Hang,
    Refuse,
    Panic,
    Stop,
    Delete,
    Pad(usize),
    SetNan,
    SetInfinity,
    AddTupleKey,
    BreakSerialize,
    OnActivate(Vec<Self>),
    OnDeactivate(Vec<Self>),
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("refused")]
pub(super) struct Refused;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Ledger {
    entries: Vec<u32>,
}

#[gristmill::grain]
impl Ledger {
    pub(super) fn entries(&self) -> Vec<u32> {
        self.entries.clone()
    }

    pub(super) fn send_to_room(&mut self, turn: &Turn<Self>, calls: u32) {
        for _ in 0..calls {
            turn.send(RoomClient::new(turn, "a").run(vec![Step::Sleep(SECOND / 10), Step::Add(1), Step::Report]));
        }
    }

    fn add(&mut self, entry: u32) {
        self.entries.push(entry);
    }
}

macro_rules! room {
    ($name:ident, $($hooks:tt)*) => {
        #[derive(Default, Clone, Serialize, Deserialize)]
        pub(super) struct $name {
            count: u32,
            padding: String,
            ratio: Option<f64>,
            #[serde(default)]
            tiles: BTreeMap<(u8, u8), u8>,
            #[serde(serialize_with = "panic_if_set")]
            is_broken: bool,
            on_activate: Vec<Step>,
            on_deactivate: Vec<Step>,
            #[serde(skip)]
            readers: u32,
        }

        #[gristmill::grain(memory, movable, kind = "room")]
        impl $name {
            $($hooks)*

            pub(super) async fn run(&mut self, turn: &Turn<Self>, steps: Vec<Step>) -> Result<(), Refused> {
                for step in steps {
                    match step {
                        Step::Add(amount) => self.count += amount,
                        Step::Report => {
                            turn.send(LedgerClient::new(turn, "all").add(self.count));
                        }
                        Step::Publish => turn.publish(&COUNTS, &self.count),
                        Step::StartTimer(label, period) => turn.start_timer(period, turn.me().tick(label)),
                        Step::StopTimer(label) => turn.stop_timer(turn.me().tick(label)),
                        Step::Repeat(period, steps) => turn.start_timer(period, turn.me().run(steps)),
                        Step::Sleep(time) => sleep(time).await,
                        Step::Hang => pending().await,
                        Step::Refuse => return Err(Refused),
                        Step::Panic => bug(),
                        Step::Stop => turn.stop(),
                        Step::Delete => turn.delete_grain(),
                        Step::Pad(bytes) => self.padding = "x".repeat(bytes),
                        Step::SetInfinity => self.ratio = Some(f64::INFINITY),
                        Step::AddTupleKey => _ = self.tiles.insert((1, 2), 3),
                        Step::SetNan => self.ratio = Some(f64::NAN),
                        Step::BreakSerialize => self.is_broken = true,
                        Step::OnActivate(steps) => self.on_activate = steps,
                        Step::OnDeactivate(steps) => self.on_deactivate = steps,
                    }
                }
                Ok(())
            }

            pub(super) fn count(&self) -> u32 {
                self.count
            }

            /// The count and the number of readers.
            pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = (u32, u32)> {
                view.track_presence(view.me().joined(), view.me().left());
                view.changes().map(|room| (room.count, room.readers))
            }

            fn joined(&mut self) {
                self.readers += 1;
            }

            fn left(&mut self) {
                self.readers -= 1;
            }

            #[call(self_only)]
            fn tick(&mut self, turn: &Turn<Self>, events: &Events, label: char) {
                events.push(format!("{label}{}", turn.metadata(USER).unwrap_or_default()));
            }
        }
    };
}

room!(Room,);
room! {
    HookedRoom,
    #[call(on_activate)]
    async fn start(&mut self, turn: &Turn<Self>, events: &Events) -> Result<(), Refused> {
        events.push(format!("start {}", self.count));
        self.run(turn, self.on_activate.clone()).await
    }

    #[call(on_deactivate)]
    async fn end(&mut self, turn: &Turn<Self>) -> Result<(), Refused> {
        self.run(turn, self.on_deactivate.clone()).await
    }
}

pub(super) fn plain(events: Events) -> Kind {
    Kind::with::<Room>(events).idle_after(None)
}

pub(super) fn hooked(events: Events) -> Kind {
    Kind::with::<HookedRoom>(events).idle_after(None)
}

fn panic_if_set<S: Serializer>(is_set: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    if *is_set { bug() } else { is_set.serialize(serializer) }
}

/// Bypasses the panic hook, which would fail the run.
fn bug() -> ! {
    resume_unwind(Box::new("a bug"))
}
