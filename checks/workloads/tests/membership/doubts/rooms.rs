//! Grains whose only copy is in memory.
#![allow(unreachable_pub, reason = "`pub` makes a method part of a grain's client")]

use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::{ClusterContext, Kind};
use serde::{Deserialize, Serialize};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// The number of grains of each kind.
pub(super) const GRAINS: usize = 20;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Room {
    visits: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    pub fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }

    pub fn touch(&mut self) {}

    pub fn visits(&self) -> u32 {
        self.visits
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Truck {
    reports: u32,
}

#[gristmill::grain]
impl Truck {
    #[call(write_behind)]
    fn report(&mut self) -> u32 {
        self.reports += 1;
        self.reports
    }
}

pub(super) fn kinds() -> [Kind; 2] {
    [Kind::of::<Room>().idle_after(None), Kind::of::<Truck>().write_behind_delay(SECOND)]
}

/// Visits each room, and returns their counts.
pub(super) async fn visit(context: &ClusterContext) -> Vec<u32> {
    let call = async |number: usize| RoomClient::new(context, number.to_string()).visit().await;
    try_join_all((0..GRAINS).map(call)).await.unwrap()
}

/// Reports to each truck, and returns their counts.
pub(super) async fn report(context: &ClusterContext) -> Vec<u32> {
    let call = async |number: usize| TruckClient::new(context, number.to_string()).report().await;
    try_join_all((0..GRAINS).map(call)).await.unwrap()
}
