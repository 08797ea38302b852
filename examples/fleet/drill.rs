//! Takes three members on PostgreSQL through a scale-out, a rolling restart and a database outage.
//!
//! This process sends the reports, so that it knows which were acknowledged, and reads the map as a client. The ingress
//! reports only for the vehicles on the ring road.

mod map;
mod reporters;

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use gristmill::ClusterContext;
use gristmill_support::postgres::Server;
use gristmill_support::wait::eventually;
use tokio::time::sleep;

use self::map::Map;
use self::reporters::{Crossings, Ledger, Reporters};
use crate::Failure;
use crate::city::{CITY, RING_VEHICLES, Traffic};
use crate::grains::{GeofenceClient, VehicleClient};
use crate::nodes::{Members, start_client};

pub(crate) const SMALL: Size = Size { vehicles: 200, pause: Duration::ZERO, outage: seconds(2), may_skip: true };
pub(crate) const FULL: Size = Size { vehicles: 10_000, pause: seconds(6), outage: seconds(30), may_skip: false };

pub(crate) struct Size {
    vehicles: u32,
    /// The time between two steps.
    pause: Duration,
    outage: Duration,
    /// Whether the drill succeeds on a machine without PostgreSQL.
    may_skip: bool,
}

pub(crate) async fn run(size: &Size) -> Result<(), Failure> {
    let Some(mut server) = Server::start_with("fleet", "fsync=on").await else {
        if !size.may_skip {
            return Err("the drill needs the PostgreSQL server programs: install them".into());
        }
        println!("ok: nothing was checked");
        return Ok(());
    };
    let database = server.url("postgres");
    let mut members = Members::start_three(&database, Traffic { vehicles: RING_VEHICLES }).await?;
    let (_client, cluster) = start_client(&database).await?;
    let map = Map::watch(&cluster, RING_VEHICLES + size.vehicles).await?;
    let reporters = Reporters::start(&cluster, RING_VEHICLES..RING_VEHICLES + size.vehicles, size.outage);

    let freeze = disrupt(size, &map, &mut members, &mut server).await?;
    let ledger = reporters.stop().await;
    check_reports(&cluster, &ledger).await?;
    check_notifications(&cluster, &ledger).await?;
    map.check_markers(ledger.total()).await;
    println!("the map, or a vehicle on it, froze for at most {} ms", freeze.as_millis());

    members.stop_all().await?;
    println!("ok: no report was forgotten, and each notification arrived once");
    Ok(())
}

/// Returns the longest time for which the map, or a part of it, has frozen.
async fn disrupt(size: &Size, map: &Map, members: &mut Members, server: &mut Server) -> Result<Duration, Failure> {
    let settle = async |step: &str| {
        tokio::join!(sleep(size.pause), map.all_vehicles_move());
        map.end_step(step)
    };
    let start = settle("start").await;
    members.start(4).await?;
    let scale_out = settle("scale-out").await;
    members.stop(4).await?;
    let scale_in = settle("scale-in").await;

    server.stop();
    sleep(size.outage).await;
    map.most_vehicles_move().await; // also at the end of the outage
    let outage = map.end_step("outage");
    server.restart_with("fsync=on").await;
    let recovery = settle("recovery").await;

    // After the outage, so that its reports have to come back from the database.
    for number in 1..=3 {
        members.start(number).await?;
        sleep(size.pause).await;
    }
    let restarts = settle("restarts").await;

    // A vehicle that commits a notification waits for the database, at worst for the whole outage.
    let freezes = [start.of_all, scale_out.of_all, scale_in.of_all, outage.of_most, recovery.of_most, restarts.of_all];
    Ok(freezes.into_iter().max().unwrap_or_default())
}

async fn check_reports(cluster: &ClusterContext, ledger: &Ledger) -> Result<(), Failure> {
    let checks = stream::iter(&ledger.acknowledged).map(Ok).try_for_each_concurrent(100, async |(vehicle, reports)| {
        assert_eq!(VehicleClient::new(cluster, *vehicle).reports().await?, *reports, "reports of vehicle {vehicle}");
        Ok::<_, Failure>(())
    });
    checks.await?;
    println!(
        "all {} acknowledged reports are counted; calls that failed and were repeated: {}",
        ledger.total(),
        ledger.failed
    );
    Ok(())
}

async fn check_notifications(cluster: &ClusterContext, ledger: &Ledger) -> Result<(), Failure> {
    for fence in CITY.fences {
        let expected = ledger.crossings.get(fence.name).ok_or("no vehicle has crossed a fence")?;
        eventually("the notifications have arrived", async || {
            let found = crossings(cluster, fence.name).await.unwrap_or_default();
            found.entries >= expected.entries && found.exits >= expected.exits
        })
        .await;
    }
    for (fence, expected) in &ledger.crossings {
        assert_eq!(crossings(cluster, fence).await?, *expected, "{fence}");
        println!("{fence} was notified of exactly its entries ({}) and exits ({})", expected.entries, expected.exits);
    }
    Ok(())
}

async fn crossings(cluster: &ClusterContext, fence: &str) -> Result<Crossings, Failure> {
    let mut states = GeofenceClient::new(cluster, fence).watch().await?;
    let state = states.next().await.ok_or("the stream is empty")??;
    Ok(Crossings { entries: state.entries, exits: state.exits })
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
