//! Reads the markers as a page would, and measures how long they stall.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use gristmill::ClusterContext;
use gristmill_support::wait::{TIMEOUT, Wait, eventually};

use crate::Failure;
use crate::city::{REPORT_INTERVAL, RING_VEHICLES};
use crate::grains::MARKERS;

/// The percentage of the vehicles that an outage must not delay. A few try to commit before their member notices it.
const MOST: usize = 95;

#[derive(Clone)]
pub(super) struct Map(Arc<Mutex<Measurements>>);

/// The longest gap of a step, or the longest delay of a marker if that is more.
pub(super) struct Freeze {
    pub(super) of_all: Duration,
    /// Without the vehicles that have had the longest delays.
    pub(super) of_most: Duration,
}

#[derive(Default)]
struct Measurements {
    /// When each vehicle last moved.
    moved: Vec<Option<Instant>>,
    /// The longest time between two markers of each vehicle in this step. Without any delay, it is the report interval.
    ages: Vec<Duration>,
    all: Feed,
    ingress: Feed,
    missed: u64,
}

#[derive(Default)]
struct Feed {
    markers: u64,
    last: Option<Instant>,
    /// The longest time between two markers in this step.
    gap: Duration,
}

impl Map {
    pub(super) async fn watch(cluster: &ClusterContext, vehicles: u32) -> Result<Self, Failure> {
        let mut markers = MARKERS.subscribe(cluster).await?;
        let moved = vec![None; vehicles as usize];
        let measurements = Measurements { ages: vec![Duration::ZERO; moved.len()], moved, ..Measurements::default() };
        let map = Self(Arc::new(Mutex::new(measurements)));
        let reader = map.clone();
        tokio::spawn(async move {
            while let Some(Ok(marker)) = markers.next().await {
                let mut measurements = reader.lock();
                measurements.record(marker.vehicle);
                measurements.missed = markers.missed();
            }
        });
        Ok(map)
    }

    pub(super) async fn all_vehicles_move(&self) {
        let since = Some(Instant::now());
        eventually("all vehicles have moved", async || self.lock().moved.iter().all(|moved| *moved > since)).await;
    }

    pub(super) async fn most_vehicles_move(&self) {
        let since = Some(Instant::now());
        let have_moved = async || {
            let measurements = self.lock();
            let count = measurements.moved.iter().filter(|moved| **moved > since).count();
            count >= measurements.moved.len() * MOST / 100
        };
        eventually("most vehicles have moved", have_moved).await;
    }

    /// Prints the measurements since the previous step.
    pub(super) fn end_step(&self, step: &str) -> Freeze {
        let mut measurements = self.lock();
        let mut ages: Vec<_> = measurements.ages.iter_mut().map(std::mem::take).collect();
        let gap = std::mem::take(&mut measurements.all.gap);
        let ingress_gap = std::mem::take(&mut measurements.ingress.gap);
        drop(measurements);

        ages.sort_unstable();
        let percentile = |percent| ages.get(ages.len().saturating_sub(1) * percent / 100).copied().unwrap_or_default();
        let [median, most, max] = [50, MOST, 100].map(|percent| percentile(percent).as_millis());
        println!(
            "{step:9}  longest gap {:4} ms, of the ingress {:4} ms; staleness p50 {median}, p{MOST} {most}, max {max}",
            gap.as_millis(),
            ingress_gap.as_millis(),
        );

        let freeze = |percent| percentile(percent).saturating_sub(REPORT_INTERVAL).max(gap).max(ingress_gap);
        Freeze { of_all: freeze(100), of_most: freeze(MOST) }
    }

    /// Checks that one marker has arrived for each report of the drill.
    pub(super) async fn check_markers(&self, reports: u64) {
        let markers = async || {
            let measurements = self.lock();
            measurements.all.markers - measurements.ingress.markers
        };
        assert_eq!(self.lock().missed, 0, "the map has missed markers");
        Wait::up_to(TIMEOUT).becomes(markers, reports).await;
        println!("the map has received a marker for each report");
    }

    fn lock(&self) -> MutexGuard<'_, Measurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Measurements {
    fn record(&mut self, vehicle: u32) {
        let now = Instant::now();
        self.all.record(now);
        if vehicle < RING_VEHICLES {
            self.ingress.record(now);
        }
        if let Some(moved) = self.moved.get_mut(vehicle as usize)
            && let Some(previous) = moved.replace(now)
            && let Some(age) = self.ages.get_mut(vehicle as usize)
        {
            *age = (now - previous).max(*age);
        }
    }
}

impl Feed {
    fn record(&mut self, now: Instant) {
        self.markers += 1;
        if let Some(previous) = self.last.replace(now) {
            self.gap = self.gap.max(now - previous);
        }
    }
}
