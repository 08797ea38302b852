//! A simulated city, whose vehicles drive around blocks of a street grid. Lengths are in metres.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize};

pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The first vehicles stay on the ring road, outside all fences.
pub(crate) const RING_VEHICLES: u32 = 40;

pub(crate) const CITY: City = City {
    columns: 14,
    rows: 10,
    block: 100.0,
    fences: &[
        Fence { name: "Old Town", centre: Position { x: 650.0, y: 450.0 }, radius: 135.0 },
        Fence { name: "Station", centre: Position { x: 250.0, y: 250.0 }, radius: 105.0 },
        Fence { name: "Harbour", centre: Position { x: 1_150.0, y: 750.0 }, radius: 120.0 },
    ],
};

#[derive(Serialize)]
pub(crate) struct City {
    columns: u32,
    rows: u32,
    block: f64,
    pub(crate) fences: &'static [Fence],
}

#[derive(Serialize)]
pub(crate) struct Fence {
    pub(crate) name: &'static str,
    centre: Position,
    radius: f64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Position {
    x: f64,
    y: f64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) time: SystemTime,
    pub(crate) position: Position,
}

impl Report {
    /// The position depends only on the time, so any process can continue the simulation.
    pub(crate) fn now(vehicle: u32) -> Self {
        let time = SystemTime::now();
        let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        Self { time, position: position(vehicle, seconds) }
    }
}

/// Stands in for a message broker.
pub(crate) struct Traffic {
    pub(crate) vehicles: u32,
}

impl Traffic {
    /// Each vehicle reports at its own moment of each second. A new reader first gets a current report of each.
    pub(crate) fn reports(&self) -> impl Stream<Item = (u32, Report)> + use<> {
        let vehicles = self.vehicles;
        let ticks = tokio::time::interval(REPORT_INTERVAL / vehicles);
        let first = UNIX_EPOCH.elapsed().unwrap_or_default().subsec_millis() * vehicles / 1_000;
        let periodic = stream::unfold((ticks, first), move |(mut ticks, vehicle)| async move {
            ticks.tick().await;
            Some((vehicle, (ticks, (vehicle + 1) % vehicles)))
        });
        stream::iter(0..vehicles).chain(periodic).map(|vehicle| (vehicle, Report::now(vehicle)))
    }
}

pub(crate) fn fence_at(Position { x, y }: Position) -> Option<&'static str> {
    let fence = CITY.fences.iter().find(|fence| (x - fence.centre.x).hypot(y - fence.centre.y) < fence.radius)?;
    Some(fence.name)
}

/// A vehicle drives clockwise around a rectangle, in the right lane.
fn position(vehicle: u32, seconds: f64) -> Position {
    let x = Span::of(vehicle, CITY.columns);
    let y = Span::of(vehicle, CITY.rows);
    let speed = 10.0 + f64::from(choose(vehicle, "speed", 10_000)) / 999.0;
    let half = x.length + y.length;
    let driven = (seconds * speed) % (2.0 * half);
    Position { x: x.at(driven, driven - half), y: y.at(driven - x.length, driven - x.length - half) }
}

/// The extent of a route along one axis.
struct Span {
    start: f64,
    length: f64,
}

impl Span {
    const LANE_OFFSET: f64 = 5.0;

    fn of(vehicle: u32, all_blocks: u32) -> Self {
        let blocks = if vehicle < RING_VEHICLES { all_blocks } else { 1 + choose(vehicle, "length", all_blocks / 2) };
        let first = choose(vehicle, "start", all_blocks - blocks + 1);
        Self {
            start: f64::from(first) * CITY.block + Self::LANE_OFFSET,
            length: f64::from(blocks) * CITY.block - 2.0 * Self::LANE_OFFSET,
        }
    }

    fn at(&self, outward: f64, back: f64) -> f64 {
        (self.start + outward.clamp(0.0, self.length) - back.clamp(0.0, self.length)).round()
    }
}

/// A pseudorandom number below `limit`, which is the same in each process.
fn choose(vehicle: u32, property: &str, limit: u32) -> u32 {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((vehicle, property, limit));
    (hash >> 32) as u32 % limit
}
