//! End-to-end durability test: member processes on PostgreSQL, under process and network faults. By default there are
//! two with the witness, as the guide recommends. They run struct grains, jobs, a durable topic, trait grains,
//! write-behind changes, movable grains and hooks. `bank` tests atomic calls with the same members and faults.
//!
//! ```text
//!  workload ──calls──► members ──► proxy ──► PostgreSQL
//!     │                   ▲          │            │
//!     │                nemesis     faults         │
//!     └──► history ──────► oracle ◄── snapshot ◄──┘
//! ```
//!
//! A run consists of rounds of at most a minute, which bounds the size of the history and of every state. Each round
//! uses new grains on the same members and database. It applies load and faults, waits until no durable call is
//! pending, and passes the history and the stored data to the [`oracle`]. The run stops at the first round that fails.
//!
//! ```console
//! $ GRISTMILL_DURABILITY_SECONDS=1800 cargo test --workspace --test durability -- --ignored --nocapture
//! ```
//!
//! [`settings`] lists the environment variables, and [`target`] those that select another database.
#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod activations;
mod backup;
mod bank;
mod board;
mod database;
mod diary;
mod grains;
mod history;
mod members;
mod messages;
mod nemesis;
mod oracle;
mod partition;
mod proxy;
mod report;
mod service;
mod settings;
mod snapshot;
mod tally;
mod trace;
mod wallet;
mod workers;
mod workload;

use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use tokio::time::Instant;

use crate::backup::Backup;
use crate::database::Database;
use crate::history::{History, Names};
use crate::members::Layout;
use crate::nemesis::Nemesis;
use crate::proxy::Proxy;
use crate::settings::Settings;
use crate::snapshot::Snapshot;
use crate::tally::{Subject, Tally};

/// The longest round.
const MAX_ROUND: Duration = Duration::from_secs(60);

/// How long the last round may be extended until every kind of fault has occurred, as on a slow machine.
const MAX_EXTENSION: Duration = Duration::from_secs(120);

/// How many rounds may be added until every kind of call has occurred, as on a slow machine.
const MAX_EXTRA_ROUNDS: u32 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn guarantees_hold_under_process_and_network_faults() {
    run(Settings::from_environment()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_run_violates_no_guarantee() {
    run(Settings::short()).await;
}

async fn run(settings: Settings) {
    let layout = Layout { members: settings.members, has_witness: settings.has_witness, add_storage: Layout::plain };
    let _running = members::begin_run(layout).await;
    let Some(database) = Database::open(&settings).await else { return };
    println!("durability: {settings}");

    let tally = Tally::new(&database, &settings);
    let proxy = Proxy::start(database.target.address(), tally.clone());
    let cluster = members::start(layout, &database.url_behind(&proxy).await, database.target.is_distributed).await;
    assert_eq!(database.has_roster().await, settings.has_witness);
    let client = cluster.context().clone();
    let mut nemesis = Nemesis::new(cluster, settings.members, tally.clone());
    let mut seeds = Xoshiro256PlusPlus::seed_from_u64(settings.seed);

    let rounds: u32 = settings.duration.as_secs().div_ceil(MAX_ROUND.as_secs()).try_into().unwrap();
    let length = settings.duration / rounds;
    for round in 1..=rounds + MAX_EXTRA_ROUNDS {
        service::clear();
        trace::clear();
        let names = Names::of_round(round);
        let end = Instant::now() + length;
        let is_over = || {
            let may_end = round < rounds || tally.missing_faults().is_empty();
            Instant::now() >= if may_end { end } else { end + MAX_EXTENSION }
        };
        let [load, processes, network, crashes, writes] = [(); 5].map(|()| Xoshiro256PlusPlus::from_rng(&mut seeds));
        let (mut operations, diary_operations, (), (), (), (), backup) = tokio::join!(
            workload::run(&client, &names, settings.rate, load, is_over),
            workload::run_diaries(&client, &names, settings.rate, writes, is_over),
            board::run(&client, &names, is_over),
            nemesis.run(&proxy, processes, is_over),
            proxy.inject(proxy::Plan { subjects: &Subject::MIXED, pause: 200..900 }, network, is_over),
            workers::inject(&database.target, &tally, crashes, is_over),
            Backup::run(&database, &tally, length, round % 2 == rounds % 2),
        );
        let snapshot = Snapshot::when_drained(&database, &client, &names, backup).await;
        operations.extend(workload::read_all(&client, &names).await);
        if tally.requires("shared_transactions") {
            tally.add("shared_transactions", snapshot::count_shared_transactions(&database, &names).await);
        }
        let history = History {
            operations,
            diary_operations,
            evictions: nemesis.take_evictions(),
            has_witness: settings.has_witness,
        };

        let verdict = oracle::check(&history, &snapshot);
        tally.add_round(&history, &snapshot, &verdict);
        println!("durability: round {round} of {rounds}: {tally}");
        let faults = tally.take_timeline();
        if !verdict.violations.is_empty() {
            panic!("round {round} failed with {settings}\n{}", report::write(&verdict, &history, &snapshot, &faults));
        }
        snapshot::remove_dead_letters(&client).await;
        members::truncate_log();
        if round >= rounds && tally.missing_work().is_empty() {
            break;
        }
    }

    let missing = [tally.missing_faults(), tally.missing_work()].concat();
    assert!(missing.is_empty(), "the run proves too little; these never occurred: {missing:?}");
    println!("durability: passed with {settings}: {tally}");
    drop(nemesis);
    members::remove_directory();
    database.target.remove().await;
}
