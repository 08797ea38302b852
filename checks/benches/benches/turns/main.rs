//! Transactional turns on PostgreSQL, over HTTP. Needs Linux, and PostgreSQL 15 or later as Debian installs it.
//!
//! Each system gets a new server on loopback, with its default settings (`fsync` is on), no TLS and no pooler. Its data
//! is in `TMPDIR`, which must be on a disk. Services run in child processes, and this process generates the load on one
//! thread. After each measurement, the stored balances and row counts are compared with the replies.
//!
//! | `ONLY` | measurement | settings and their defaults |
//! | --- | --- | --- |
//! | unset, or parts of `workload: system` | the comparison with plain SQL | `REPS` (5), `LOOP_MS` (2000) |
//! | `members` | the database cost of 1 to 20 members, and of a pooler | `REPS` (5), `LOOP_MS` (2000), `RATE` (500) |
//! | `servers` | the throughput of given databases, and the shares of the servers of a Citus cluster | `DATABASES`, `CALLERS` (100), `REPS` (5), `LOOP_MS` (2000) |
//! | `backlog` | 100,000 durable calls to one grain | `REPS` (5) |
//! | `soak` | a steady load on a large table | `SOAK_S` (1800), `RATE` (1000), `ROWS` (10000000), `RETENTION_S` (60) |
//!
//! `GRAINS` (10000) is the number of accounts.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // reports by failing

mod backlog;
mod comparison;
mod database;
mod http;
mod load;
mod member;
mod plain;
mod process;
mod scaling;
mod servers;
mod soak;
mod system;

use std::sync::LazyLock;

use gristmill_benches::{argument, run, setting};
use gristmill_support::postgres;

/// The number of accounts, which are numbered from 0.
static ACCOUNTS: LazyLock<i64> = LazyLock::new(|| setting("GRAINS", 10_000).try_into().unwrap());

fn main() {
    if let Some(argument) = argument() {
        return serve(argument);
    }
    if postgres::programs().is_none() {
        return println!("skipped: PostgreSQL is not installed (apt-get install postgresql)");
    }
    // No caller is a task of its own, so every panic unwinds through the owners of the server and the services.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        match std::env::var("ONLY").as_deref() {
            Ok("members") => scaling::run().await,
            Ok("servers") => servers::run().await,
            Ok("backlog") => backlog::run().await,
            Ok("soak") => soak::run().await,
            _ => comparison::run().await,
        }
    });
}

/// Runs a service until the parent process kills it or exits.
fn serve(argument: String) {
    std::thread::spawn(|| {
        std::io::stdin().lines().for_each(drop);
        std::process::exit(0);
    });
    run(async move {
        match argument.split(' ').collect::<Vec<_>>()[..] {
            ["plain", url, arrivals, connections] => {
                plain::serve(url, arrivals.parse().unwrap(), connections.parse().unwrap()).await;
            }
            ["member", url, arrivals, listen, seed, members, retention] => {
                let retention = retention.parse().ok().map(std::time::Duration::from_secs);
                member::serve(url, arrivals.parse().unwrap(), listen, seed, members.parse().unwrap(), retention).await;
            }
            _ => panic!("unknown argument {argument:?}: select measurements with ONLY"),
        }
    });
}
