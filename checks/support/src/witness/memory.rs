//! Grains whose only copy is in memory: movable rooms, and trucks that write behind.

use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::{CallError, ClusterContext, Kind};
use serde::{Deserialize, Serialize};

use super::grains::GRAINS;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    visits: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn visit(&mut self) -> u32 {
        self.visits += 1;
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
    [Kind::of::<Room>().idle_after(None), Kind::of::<Truck>()]
}

/// Increments the count of every grain, and returns the lowest one.
pub(super) async fn increment(context: &ClusterContext, deadline: Duration) -> Result<u32, CallError> {
    let both = |number: usize| async move {
        let visits = RoomClient::new(context, number.to_string()).visit().deadline(deadline).await?;
        let reports = TruckClient::new(context, number.to_string()).report().deadline(deadline).await?;
        Ok::<_, CallError>(visits.min(reports))
    };
    Ok(try_join_all((0..GRAINS).map(both)).await?.into_iter().min().unwrap())
}
