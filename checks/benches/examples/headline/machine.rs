//! The machine that runs the benchmarks.

use std::fs::read_to_string;
use std::process::Command;
use std::thread;
use std::time::Duration;

use gristmill_support::postgres;

/// The share of one core that other programs may use.
const BUSY_CORES: f64 = 0.1;
const IDLE_ATTEMPTS: u32 = 60;
const TICKS_PER_SECOND: f64 = 100.0;

/// Names the version, the hardware and the database, as a sentence for the page.
pub(crate) fn describe() -> String {
    let version = env!("CARGO_PKG_VERSION");
    let cores = thread::available_parallelism().unwrap();
    let processors = read_to_string("/proc/cpuinfo").unwrap();
    let model = processors.lines().find(|line| line.starts_with("model name")).and_then(|line| line.split_once(": "));
    let model = model.map_or("an unnamed processor", |(_, model)| model).replace("(R)", "");

    let programs = postgres::programs().expect("the benchmarks need PostgreSQL (apt-get install postgresql)");
    let output = Command::new(programs.join("postgres")).arg("--version").output().unwrap();
    // As in "postgres (PostgreSQL) 15.4 (Debian 15.4-1)".
    let database = String::from_utf8(output.stdout).unwrap();
    let database = database.split_whitespace().nth(2).unwrap();
    format!("Gristmill {version} and PostgreSQL {database} ran on {cores} cores of one machine: {model}.")
}

/// Waits until other programs have left the CPU alone for a second.
pub(crate) fn await_idle() {
    for _ in 0..IDLE_ATTEMPTS {
        let before = busy_ticks();
        thread::sleep(Duration::from_secs(1));
        if (busy_ticks() - before) / TICKS_PER_SECOND <= BUSY_CORES {
            return;
        }
    }
    panic!("the machine has been busy for {IDLE_ATTEMPTS} s: stop its other programs, and run this again");
}

/// The sum of `user`, `nice` and `system` in proc_stat(5).
fn busy_ticks() -> f64 {
    let statistics = read_to_string("/proc/stat").unwrap();
    statistics.split_whitespace().skip(1).take(3).map(|ticks| ticks.parse::<f64>().unwrap()).sum()
}
