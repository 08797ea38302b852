//! The time and memory in which one member sends and handles 100,000 durable calls to one grain.

use std::time::Duration;

use gristmill_benches::{repetitions, report};

use crate::database::Database;
use crate::load::{Pace, Workload};
use crate::system::{Service, System};

pub(crate) async fn run() {
    let mut times = Vec::new();
    let mut memory = Vec::new();
    for _ in 0..repetitions() {
        let system = System::start(Database::start().await, Service::members(1)).await;
        let before = system.resident();
        let mut peak = before;
        let sample = async {
            loop {
                peak = peak.max(system.resident());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        times.push(tokio::select! {
            measurement = system.measure(Workload::Flood(1_000), 10, Pace::Count(100)) => measurement.seconds,
            never = sample => never,
        });
        memory.push(peak - before);
    }
    let case = "100000 durable calls to one grain";
    report(case, "until all are handled", "s", times);
    report(case, "additional memory", "MB", memory);
}
