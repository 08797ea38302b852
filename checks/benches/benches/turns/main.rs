//! Transactional turns on PostgreSQL, over HTTP. Needs Linux, and PostgreSQL 15 or later as Debian installs it.
//!
//! Each system gets a new server on loopback, with its default settings (`fsync` is on), no TLS and no pooler. Its data
//! is in `TMPDIR`, which must be on a disk. Services run in child processes, and this process generates the load on one
//! thread. After each measurement, the stored balances and row counts are compared with the replies.
//!
//! Gristmill runs as the guide recommends: struct grains, the database as the witness, and a secret. `TRAITS=1` adds a
//! member with trait grains to the comparison. The state and the order are `#[gristmill::value]`s. All services
//! allocate with mimalloc, like the production templates.
//!
//! | `ONLY` | measurement | settings and their defaults |
//! | --- | --- | --- |
//! | unset, or parts of `workload: system` | the comparison with plain SQL | `REPS` (5), `LOOP_MS` (2000), `TRAITS` (0) |
//! | `first` | the comparison with plain SQL, for calls that activate their grain | `REPS` (5), `LOOP_MS` (2000), `GRAINS` (1000000) |
//! | `instructions` | the instructions and allocations of a request, under Valgrind | `CALLS` (5000), `CASE` (a part of a case's name) |
//! | `hops` | the tasks that run one after another in a keyed call | `REPS` (5) |
//! | `topic` | a durable topic, compared with an outbox table | `REPS` (5), `SUBSCRIBERS` (1,100,10000), `DELIVERIES` (50000), `POOLS` (4,12,40) |
//! | `distance` | the comparison with plain SQL, with a delay before the database | `REPS` (5), `LOOP_MS` (2000), `DISTANCES_MS` (1,5), `RATE` (1000) |
//! | `restart` | a rolling restart with a million active grains | `REPS` (1), `LOOP_MS` (2000), `GRAINS` (1000000), `MEMBERS` (3), `RATE` (2000), `GRACE_S` (60) |
//! | `members` | the database cost of 1 to 20 members, and of a pooler | `REPS` (5), `LOOP_MS` (2000), `RATE` (500) |
//! | `servers` | the throughput of given databases, and the shares of the servers of a Citus cluster | `DATABASES`, `MEMBERS` (1), `CALLERS` (100), `CASE` (a part of a workload's name), `REPS` (5), `LOOP_MS` (2000) |
//! | `backlog` | 100,000 durable calls to one grain | `REPS` (5) |
//! | `soak` | a steady load on a large table | `SOAK_S` (1800), `RATE` (1000), `ROWS` (10000000), `RETENTION_S` (60) |
//!
//! Elsewhere, `GRAINS` (10000) is the number of accounts.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // reports by failing

mod backlog;
mod comparison;
mod database;
mod distance;
mod first;
mod hops;
mod http;
mod instructions;
mod load;
mod member;
mod node;
mod plain;
mod restart;
mod role;
mod scaling;
mod servers;
mod soak;
mod system;
mod topic;
mod usage;

use std::sync::LazyLock;

use gristmill_benches::{argument, run, say, setting};
use gristmill_support::{postgres, proxy};

use crate::role::Role;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of accounts, which are numbered from 0.
static ACCOUNTS: LazyLock<i64> = LazyLock::new(|| {
    let default = if std::env::var("ONLY").as_deref() == Ok("first") { 1_000_000 } else { 10_000 };
    setting("GRAINS", default).try_into().unwrap()
});

fn main() {
    if let Some(argument) = argument() {
        return serve(&argument);
    }
    if postgres::programs().is_none() {
        return println!("skipped: PostgreSQL is not installed (apt-get install postgresql)");
    }
    // No caller is a task of its own, so every panic unwinds through the owners of the server and the services.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        match std::env::var("ONLY").as_deref() {
            Ok("first") => first::run().await,
            Ok("instructions") => instructions::run().await,
            Ok("hops") => hops::run().await,
            Ok("members") => scaling::run().await,
            Ok("servers") => servers::run().await,
            Ok("backlog") => backlog::run().await,
            Ok("soak") => soak::run().await,
            Ok("topic") => topic::run().await,
            Ok("distance") => distance::run().await,
            Ok("restart") => restart::run().await,
            _ => comparison::run().await,
        }
    });
}

/// Runs in a child process, until the parent kills it or exits.
fn serve(argument: &str) {
    let role = serde_json::from_str(argument).expect("the argument is a role: select measurements with ONLY");
    // A host shuts down gracefully instead.
    if !matches!(role, Role::Host { .. }) {
        std::thread::spawn(|| {
            std::io::stdin().lines().for_each(drop);
            std::process::exit(0);
        });
    }
    match role {
        Role::Plain { url, arrivals, connections } => run(plain::serve(url, arrivals, connections)),
        Role::Member { url, arrivals, settings } => run(member::serve(url, arrivals, settings)),
        Role::Topic { url } => run(topic::member::serve(url)),
        Role::Outbox { url, connections } => run(topic::outbox::serve(url, connections)),
        Role::Proxy { port, delay } => {
            say(proxy::with_latency(&format!("127.0.0.1:{port}"), delay).port());
            loop {
                std::thread::park();
            }
        }
        Role::Host { url, grace } => run(restart::member::serve(url, grace)),
    }
}

/// Reads numbers that are separated by commas from an environment variable.
fn list(name: &str, default: &[usize]) -> Vec<usize> {
    let parse = |text: String| text.split(',').map(|number| number.trim().parse().expect(name)).collect();
    std::env::var(name).map_or_else(|_| default.to_vec(), parse)
}
