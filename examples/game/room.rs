//! The game: players run to collect coins. The word `movable` is all that a room needs to survive its member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::{Turn, View};
use serde::{Deserialize, Serialize};

const TICK: Duration = Duration::from_millis(50);
/// A player has 30 s to reconnect.
const MAX_ABSENT_TICKS: u32 = 600;
const COINS: usize = 12;
/// The side of the square field.
const SIZE: f64 = 100.0;
const STEP: f64 = 2.0;
const REACH: f64 = 4.0;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Room {
    pub(crate) ticks: u64,
    pub(crate) players: BTreeMap<String, Player>,
    pub(crate) coins: Vec<Point>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Player {
    pub(crate) position: Point,
    pub(crate) score: usize,
    target: Point,
    absent_ticks: u32,
    /// Streams do not move with the room: their readers join again.
    #[serde(skip)]
    streams: u32,
}

/// What a player sees.
#[derive(Serialize, Deserialize)]
pub(crate) struct Frame {
    pub(crate) member: MemberNumber,
    pub(crate) room: Room,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MemberNumber(pub(crate) u32);

#[gristmill::grain(memory, movable)]
impl Room {
    /// An open stream keeps the room active. Without players, it becomes idle and is forgotten.
    pub(crate) fn play(&self, view: &View<Self>, member: &MemberNumber, name: String) -> impl Stream<Item = Frame> {
        view.track_presence(view.me().joined(name.clone()), view.me().left(name));
        // One frame for each tick, however often the players steer.
        let mut shown = None;
        let ticks =
            view.changes().filter(move |room| std::future::ready(shown.replace(room.ticks) != Some(room.ticks)));
        ticks.map(|room| Frame { member: *member, room: Self::clone(&room) })
    }

    pub(crate) fn steer(&mut self, name: String, target: Point) {
        let target = Point { x: target.x.clamp(0.0, SIZE), y: target.y.clamp(0.0, SIZE) };
        self.players.entry(name).and_modify(|player| player.target = target);
    }

    #[call(self_only)]
    fn tick(&mut self) {
        self.ticks += 1;
        for player in self.players.values_mut() {
            player.position = player.position.step_towards(player.target);
            player.score += self.coins.extract_if(.., |coin| coin.distance(player.position) < REACH).count();
            player.absent_ticks = if player.streams == 0 { player.absent_ticks + 1 } else { 0 };
        }
        self.players.retain(|_, player| player.absent_ticks < MAX_ABSENT_TICKS);
        self.coins.resize_with(COINS, Point::random);
    }

    #[call(self_only)]
    fn joined(&mut self, turn: &Turn<Self>, name: String) {
        if self.players.is_empty() {
            // The timer moves with the room.
            turn.start_timer(TICK, turn.me().tick());
        }
        let position = Point::random();
        self.players.entry(name).or_insert(Player { position, target: position, ..Player::default() }).streams += 1;
    }

    #[call(self_only)]
    fn left(&mut self, name: String) {
        self.players.entry(name).and_modify(|player| player.streams -= 1);
    }
}

#[derive(Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Point {
    x: f64,
    y: f64,
}

impl Point {
    fn random() -> Self {
        let coordinate = || rand::random_range(0.0..SIZE).round();
        Self { x: coordinate(), y: coordinate() }
    }

    fn distance(self, other: Self) -> f64 {
        (other.x - self.x).hypot(other.y - self.y)
    }

    fn step_towards(self, target: Self) -> Self {
        let steps = self.distance(target) / STEP;
        if steps <= 1.0 {
            return target;
        }
        Self { x: self.x + (target.x - self.x) / steps, y: self.y + (target.y - self.y) / steps }
    }
}
