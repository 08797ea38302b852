//! Sends reports, and keeps its own record of what the grains must know afterwards.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gristmill::ClusterContext;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use crate::city::{REPORT_INTERVAL, Report, fence_at};
use crate::grains::VehicleClient;

/// How long a report may fail, apart from the outage.
const MAX_FAILURE_TIME: Duration = Duration::from_secs(15);

pub(super) struct Reporters {
    tasks: JoinSet<Trip>,
    stop: CancellationToken,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The number of reports of each vehicle.
    pub(super) acknowledged: BTreeMap<u32, u64>,
    pub(super) crossings: BTreeMap<&'static str, Crossings>,
    pub(super) failed: u64,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Crossings {
    pub(super) entries: u64,
    pub(super) exits: u64,
}

struct Trip {
    vehicle: u32,
    /// The fence of each acknowledged report.
    fences: Vec<Option<&'static str>>,
    failed: u64,
}

impl Reporters {
    pub(super) fn start(cluster: &ClusterContext, vehicles: Range<u32>, outage: Duration) -> Self {
        let stop = CancellationToken::new();
        let now = Instant::now();
        let spacing = REPORT_INTERVAL / (vehicles.end - vehicles.start);
        let limit = outage + MAX_FAILURE_TIME;
        let tasks =
            vehicles.map(|vehicle| drive(cluster.clone(), vehicle, now + spacing * vehicle, limit, stop.child_token()));
        Self { tasks: tasks.collect(), stop }
    }

    pub(super) async fn stop(self) -> Ledger {
        self.stop.cancel();
        let mut ledger = Ledger::default();
        for trip in self.tasks.join_all().await {
            ledger.add(&trip);
        }
        ledger
    }
}

impl Ledger {
    pub(super) fn total(&self) -> u64 {
        self.acknowledged.values().sum()
    }

    fn add(&mut self, trip: &Trip) {
        self.acknowledged.insert(trip.vehicle, trip.fences.len() as u64);
        self.failed += trip.failed;

        let mut stays = trip.fences.chunk_by(PartialEq::eq).peekable();
        while let Some(stay) = stays.next() {
            if let [Some(fence), ..] = stay {
                let crossings = self.crossings.entry(fence).or_default();
                crossings.entries += 1;
                crossings.exits += u64::from(stays.peek().is_some());
            }
        }
    }
}

/// Repeats each report until it is acknowledged, so that none has an unknown outcome.
async fn drive(
    cluster: ClusterContext,
    vehicle: u32,
    start: Instant,
    limit: Duration,
    stop: CancellationToken,
) -> Trip {
    let client = VehicleClient::new(&cluster, vehicle);
    let mut trip = Trip { vehicle, fences: Vec::new(), failed: 0 };
    let mut ticks = interval_at(start, REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    while let Some(due) = stop.run_until_cancelled(ticks.tick()).await {
        let report = Report::now(vehicle);
        while let Err(error) = client.report(report).idempotent().await {
            trip.failed += 1;
            assert!(due.elapsed() < limit, "vehicle {vehicle}: {error}");
            ticks.tick().await;
        }
        trip.fences.push(fence_at(report.position));
    }
    trip
}
