//! The grains: the ingress passes reports to the vehicles, which publish their positions and notify the geofences.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use futures_util::{Stream, StreamExt as _};
use gristmill::pubsub::Topic;
use gristmill::{Turn, View};
use serde::{Deserialize, Serialize};

use crate::city::{Position, Report, Traffic, fence_at};

pub(crate) const MARKERS: Topic<Marker> = Topic::at_most_once("markers");

const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);
const RECENT_CROSSINGS: usize = 10;

/// A vehicle on the map.
#[derive(Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) vehicle: u32,
    pub(crate) position: Position,
    pub(crate) member: MemberNumber,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MemberNumber(pub(crate) usize);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Crossing {
    vehicle: u32,
    fence: String,
    direction: Direction,
    time: SystemTime,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Direction {
    Entered,
    Left,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Vehicle {
    last: Option<Report>,
    reports: u64,
    /// Crossings wait here, because a report that sent a durable call would fail in a database outage.
    unsent: Vec<Crossing>,
}

#[gristmill::grain(name_type = u32)]
impl Vehicle {
    /// Ignores a duplicate or late report, so the caller may retry.
    #[call(write_behind)]
    pub(crate) fn report(&mut self, turn: &Turn<Self>, member: &MemberNumber, report: Report) {
        if self.last.is_some_and(|last| last.time >= report.time) {
            return;
        }
        let before = self.last.and_then(|last| fence_at(last.position));
        let after = fence_at(report.position);
        if before != after {
            let vehicle = *turn.name();
            let cross =
                |fence: &str, direction| Crossing { vehicle, fence: fence.into(), direction, time: report.time };
            self.unsent.extend(before.map(|fence| cross(fence, Direction::Left)));
            self.unsent.extend(after.map(|fence| cross(fence, Direction::Entered)));
            turn.start_timer(NOTIFY_INTERVAL, turn.me().notify());
        }
        self.last = Some(report);
        self.reports += 1;
        turn.publish(&MARKERS, &Marker { vehicle: *turn.name(), position: report.position, member: *member });
    }

    pub(crate) fn reports(&self) -> u64 {
        self.reports
    }

    /// One commit sends the crossings and removes them. If it fails, both are undone, and the timer continues.
    #[call(self_only)]
    fn notify(&mut self, turn: &Turn<Self>) {
        for crossing in self.unsent.drain(..) {
            turn.send(GeofenceClient::new(turn, &crossing.fence).crossed(crossing));
        }
        turn.stop_timer(turn.me().notify());
    }

    /// The vehicle may never report again, and so may have no next activation.
    #[call(on_deactivate)]
    fn park(&mut self, turn: &Turn<Self>) {
        self.notify(turn);
    }

    /// A crash or an outage can leave crossings in the stored state.
    #[call(on_activate)]
    fn resume(&mut self, turn: &Turn<Self>) {
        if !self.unsent.is_empty() {
            turn.start_timer(NOTIFY_INTERVAL, turn.me().notify());
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Geofence {
    pub(crate) entries: u64,
    pub(crate) exits: u64,
    recent: VecDeque<Crossing>,
}

#[gristmill::grain]
impl Geofence {
    /// A durable call takes effect exactly once, so counting needs no check for duplicates.
    fn crossed(&mut self, crossing: Crossing) {
        match crossing.direction {
            Direction::Entered => self.entries += 1,
            Direction::Left => self.exits += 1,
        }
        self.recent.push_front(crossing);
        self.recent.truncate(RECENT_CROSSINGS);
    }

    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = Self> {
        view.changes().map(|fence| Self::clone(&fence))
    }
}

/// The viewers of the map, with the number of pages that each has open.
#[derive(Default, Clone)]
pub(crate) struct Audience {
    pages: BTreeMap<String, usize>,
}

#[gristmill::grain(memory)]
impl Audience {
    pub(crate) fn watch(&self, view: &View<Self>, viewer: String) -> impl Stream<Item = Vec<String>> {
        view.track_presence(view.me().joined(viewer.clone()), view.me().left(viewer));
        view.changes().map(|audience| audience.pages.keys().cloned().collect())
    }

    #[call(self_only)]
    fn joined(&mut self, viewer: String) {
        *self.pages.entry(viewer).or_default() += 1;
    }

    #[call(self_only)]
    fn left(&mut self, viewer: String) {
        self.pages.entry(viewer).and_modify(|pages| *pages -= 1);
        self.pages.retain(|_, pages| *pages > 0);
    }
}

/// The cluster's only reader of the reports. A real one would subscribe to a message broker.
#[derive(Default, Clone)]
pub(crate) struct Ingress;

#[gristmill::grain(memory)]
impl Ingress {
    #[call(on_activate)]
    fn connect(&mut self, turn: &Turn<Self>, traffic: &Traffic) {
        let cluster = turn.cluster().clone();
        turn.spawn(traffic.reports().for_each_concurrent(traffic.vehicles as usize, move |(vehicle, report)| {
            let request = VehicleClient::new(&cluster, vehicle).report(report).idempotent();
            async move {
                if let Err(error) = request.await {
                    tracing::warn!(vehicle, %error, "a report has failed");
                }
            }
        }));
    }
}
