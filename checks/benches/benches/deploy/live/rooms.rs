//! A movable memory kind. For 0.1.3, `.ci/update` removes the option from this file.
//!
//! Each room has a file with a line for every activation and deactivation.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::{ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::files::append;
use crate::node::{TIMEOUT, now};
use crate::report::{Report, check, check_none, row};

const IS_MOVABLE: bool = true;

const ROOMS: u64 = 32;
const CALL_INTERVAL: Duration = Duration::from_millis(10);

/// The file in which each member with movable rooms leaves its count of dropped states.
const DROPPED: &str = "dropped-states";

pub(super) fn kind(directory: &Path) -> Kind {
    Kind::with::<Room>(Histories(directory.to_owned())).idle_after(None)
}

/// Calls all rooms until it is stopped.
pub(crate) async fn visit_rooms(context: ClusterContext, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    for room in (0..ROOMS).cycle().take_while(|_| !stopped.load(Ordering::Relaxed)) {
        if let Err(error) = RoomClient::new(&context, room).visit().await {
            report.failed.push(format!("room {room}: {error}"));
        }
        tokio::time::sleep(CALL_INTERVAL).await;
    }
    report
}

/// Waits until all rooms are active. Otherwise an old member could own a room, and leave no line in its file.
pub(crate) fn await_rooms(directory: &Path) {
    let histories = Histories(directory.to_owned());
    let deadline = Instant::now() + TIMEOUT;
    for room in 0..ROOMS {
        while !histories.read(room).last().is_some_and(|line| line.hook == Hook::OnActivate) {
            assert!(Instant::now() < deadline, "the room {room} was not activated");
            std::thread::sleep(CALL_INTERVAL);
        }
    }
}

/// For a member that has shut down.
pub(crate) fn record_dropped_states(directory: &Path, context: &ClusterContext) {
    if IS_MOVABLE {
        append(&directory.join(DROPPED), context.metrics().unwrap().lost_moved_states);
    }
}

/// Checks the histories of the rooms. Requires that all members have stopped.
pub(crate) fn audit_rooms(case: &str, directory: &Path) {
    let histories = Histories(directory.to_owned());
    let mut kept = 0;
    let mut from_old = 0;
    let mut to_old = 0;
    let mut wrong = Vec::new();
    let mut receiving_builds = BTreeSet::new();
    for room in 0..ROOMS {
        let history = histories.read(room);
        for (old, new) in history.iter().zip(&history[1..]).filter(|(_, new)| new.hook == Hook::OnActivate) {
            let is_kept = old.is_movable && new.is_movable;
            kept += u64::from(is_kept);
            from_old += u64::from(!old.is_movable);
            to_old += u64::from(old.is_movable && !new.is_movable);
            if is_kept && old.build != new.build {
                receiving_builds.insert(new.build.clone());
            }
            let expected = if is_kept { old.state } else { Room::default() };
            if old.hook != Hook::OnDeactivate || new.state != expected {
                wrong.push(format!("in room {room}, {new:?} follows {old:?}"));
            }
        }
    }
    let counts = std::fs::read_to_string(directory.join(DROPPED)).unwrap();
    let dropped: u64 = counts.lines().map(|count| count.parse::<u64>().unwrap()).sum();
    row(case, "moves of rooms with their state", kept, "");
    row(case, "builds that received the state of a room from another", receiving_builds.len(), "");
    row(case, "moves of rooms to a build in which they are not movable", to_old, "");
    check(case, "dropped states that no member counted", to_old.saturating_sub(dropped), 0);
    check_none(case, "rooms that started from a wrong state", &wrong);
    let has_moved_both_ways = if from_old > 0 { to_old > 0 } else { receiving_builds.len() > 1 };
    check(case, "rooms have moved in both directions", kept > 0 && has_moved_both_ways, true);
}

/// The directory with the files.
struct Histories(PathBuf);

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    hook: Hook,
    build: PathBuf,
    is_movable: bool,
    state: Room,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Hook {
    OnActivate,
    OnDeactivate,
}

impl Histories {
    fn file(&self, room: u64) -> PathBuf {
        self.0.join(format!("room-{room}"))
    }

    fn write(&self, room: u64, hook: Hook, state: Room) {
        let line = Line { hook, build: std::env::current_exe().unwrap(), is_movable: IS_MOVABLE, state };
        append(&self.file(room), serde_json::to_string(&line).unwrap());
    }

    /// Omits a line that is being written.
    fn read(&self, room: u64) -> Vec<Line> {
        let text = std::fs::read_to_string(self.file(room)).unwrap_or_default();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Room {
    visits: u64,
    /// Distinguishes the states of any two activations.
    activated_at: u64,
}

#[gristmill::grain(memory, movable, name_type = u64)]
impl Room {
    fn visit(&mut self) {
        self.visits += 1;
    }

    #[call(on_activate)]
    fn open(&mut self, turn: &Turn<Self>, histories: &Histories) {
        histories.write(*turn.name(), Hook::OnActivate, *self);
        self.activated_at = now();
    }

    #[call(on_deactivate)]
    fn close(&mut self, turn: &Turn<Self>, histories: &Histories) {
        histories.write(*turn.name(), Hook::OnDeactivate, *self);
    }
}
