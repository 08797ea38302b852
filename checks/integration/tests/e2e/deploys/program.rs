//! Two versions of a member with movable rooms. Version 2 adds a field without a default.

use std::time::Duration;
use std::{env, process};

use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

/// Set for the processes that run the program.
pub(super) const VERSION: &str = "GRISTMILL_TEST_VERSION";

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Room {
    guests: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    pub(super) fn enter(&mut self) {
        self.guests += 1;
    }

    pub(super) fn guests(&self) -> u32 {
        self.guests
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct TitledRoom {
    guests: u32,
    title: String,
}

#[gristmill::grain(memory, movable, kind = "room")]
impl TitledRoom {
    fn guests(&self) -> u32 {
        self.guests
    }
}

/// Does not return in the process of a pod.
pub(super) fn run_if_pod() {
    let Ok(version) = env::var(VERSION) else { return };
    serve(if version == "1" { Kind::of::<Room>() } else { Kind::of::<TitledRoom>() });
    process::exit(0);
}

#[tokio::main]
async fn serve(rooms: Kind) {
    let mut terminated = signal(SignalKind::terminate()).unwrap();
    let variable = |name| env::var(name).unwrap();
    let config = ClusterConfig::builder("rooms")
        .seeds([variable("SEEDS")])
        .health_checks(variable("HEALTH"))
        .warm_up(Duration::from_secs(variable("WARM_UP_SECONDS").parse().unwrap()))
        .kind(rooms);
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    // The test harness may have begun a line.
    println!("\n* started {} {}", context.address(), context.id());

    terminated.recv().await;
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(17))).await.unwrap();
}
