//! One member whose database or CPU is the limit, under callers that do not wait for each other.
//!
//! Arrivals are a Poisson process, and calls have the default deadline. A latency begins at the intended arrival.
//! *Goodput* is the rate of successes within the deadline. Each measurement runs once, with a new member and database.
//!
//! The curve has an unthrottled PostgreSQL, and needs an optimized build. A situation has a database that is slowed to
//! 100 keyed changes per second, and takes about 25 s. Situations also work in the test profile, and those on
//! PostgreSQL mostly sleep, so several processes can run side by side, except at ten times the capacity:
//!
//! ```console
//! $ ONLY=curve POOL_WAIT_MS=100 CHART=$PWD/docs/saturation.svg cargo bench -p gristmill-benches --bench saturation
//! $ ONLY="postgres 10x,recovery" cargo test --workspace --bench saturation
//! ```
//!
//! | `ONLY`, or a part of it | measurement |
//! | --- | --- |
//! | `curve: FORM: Gristmill`, `curve: FORM: plain SQL` | 0.5 to 10 times the capacity, for the first two forms |
//! | `situation: postgres 2x FORM`, and `10x` | a multiple of the form's own capacity |
//! | `situation: sqlite 2x FORM`, and `10x` | the same for the first two forms; occupies a core |
//! | `situation: cpu 2x METHOD`, and `10x` | methods of 1 ms on one thread, and a fast database; occupies a core |
//! | `situation: recovery` | atomic calls at twice their capacity for 3 s, and then at 0.7 times |
//! | `situation: slow commits` | 30 atomic callers that share no grain, with commits of 150 ms |
//! | `situation: slow standby` | 150 keyed changes per second, with commits of 1 s and no limit of the capacity |
//! | `situation: beside jobs`, `beside topic`, `beside flush` | calls at 30 % of the capacity, beside background work |
//! | `situation: behind backlog` | one durable call behind 1,000 of another kind |
//! | `situation: waiting jobs` | 400 jobs that wait for `max_concurrent_jobs(4)` |
//!
//! The forms are `keyed changes`, `atomic calls`, `first calls`, `durable calls`, `user SQL` and `hot grain`. The
//! methods are `keyed changes`, `changes`, `write-behind changes` and `reads`.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `LOOP_MS` | how long arrivals are counted | 7000 for the curve, otherwise 8000 to 60000 |
//! | `GRAINS` | the number of active accounts | 10000 for the curve, otherwise 1000 |
//! | `IN_FLIGHT` | the limit of calls in flight, which bounds the memory | 1000000 |
//! | `POOL_WAIT_MS` | how long plain SQL waits for a connection | the deadline |
//! | `CHART` | the path for an SVG chart of the complete curve | none |
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // reports by failing

mod account;
mod curve;
mod load;
mod member;
mod situations;
mod tally;

use std::time::Duration;

use gristmill_benches::{report, setting};
use gristmill_support::postgres::{self, Server};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The default `request_timeout`.
const DEADLINE: Duration = Duration::from_secs(5);

const DATABASE: &str = "bench";

fn main() {
    if postgres::programs().is_none() {
        return println!("skipped: PostgreSQL is not installed (apt-get install postgresql)");
    }
    curve::run();
    situations::run();
}

/// Runs a measurement on a runtime of its own, so that its backlog ends with it.
fn isolated<T>(measurement: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(measurement)
}

/// Replaces the database of the previous measurement, and returns the URL.
async fn new_database(server: &Server) -> String {
    let admin = server.session("postgres").await;
    admin.batch_execute(&format!("DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)")).await.unwrap();
    format!("{}?sslmode=disable", server.create(DATABASE, "").await)
}

fn window(default_ms: u64) -> Duration {
    Duration::from_millis(setting("LOOP_MS", default_ms))
}

/// Omits an undefined figure, such as a quantile of no samples.
fn figure(case: &str, metric: &str, unit: &str, value: f64) {
    if !value.is_nan() {
        report(case, metric, unit, vec![value]);
    }
}
