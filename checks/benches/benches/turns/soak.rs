//! A steady load on one member, with a large table and a short retention of stored replies.
//!
//! The application's data does not grow, so throughput, latency, table size and memory must level off.

use std::time::{Duration, SystemTime};

use gristmill::{ClusterIdentity, PostgresStorage};
use gristmill_benches::setting;
use gristmill_core::transaction::StoredAnswer;
use gristmill_core::transaction::keys::{self, Table};
use prost::Message as _;
use tokio::time::{Instant, sleep_until};

use crate::ACCOUNTS;
use crate::database::Database;
use crate::load::{Pace, Workload};
use crate::member::{Form, HISTORY, KIND, Settings};
use crate::system::{Service, System};

/// Their titles, and their decimal places. Sizes and tuples are sums over all tables.
const COLUMNS: [(&str, usize); 11] = [
    ("op/s", 0),
    ("p50 ms", 1),
    ("p99 ms", 1),
    ("retries", 0),
    ("db us/op", 0),
    ("WAL B/op", 0),
    ("tables MB", 1),
    ("indexes MB", 1),
    ("live tuples", 0),
    ("dead tuples", 0),
    ("member MB", 1),
];

type Line = [f64; COLUMNS.len()];

pub(crate) async fn run() {
    let time = Duration::from_secs(setting("SOAK_S", 1_800));
    let rate = setting("RATE", 1_000).try_into().unwrap();
    // Each account gets this many collection rows, and as many stored replies.
    let rows = (i64::try_from(setting("ROWS", 10_000_000)).unwrap() / 2 / *ACCOUNTS).max(1);
    let database = Database::start().await;
    let began = Instant::now();
    preload(&database, rows).await;
    println!("loaded {} rows in {:.0?}", 2 * rows * *ACCOUNTS, began.elapsed());
    let retention_seconds = setting("RETENTION_S", 60);
    let retention = Some(Duration::from_secs(retention_seconds));
    let settings = Settings { members: 1, form: Form::Struct, retention, is_direct: false };
    let system = System::start(database, Service::Gristmill(settings)).await;

    let mut connections = system.load.connect(200).await;
    let load = system.load.run(&mut connections, Workload::Mixed { rows }, Pace::Open(rate, time));
    let (lines, ()) = tokio::join!(observe(&system, time), load);
    let third = lines.len() / 3;
    let [middle, last] = [2, 1].map(|from_end| mean(&lines[lines.len() - from_end * third..][..third]));
    print("middle third", &middle);
    print("last third", &last);
    let ratios = last.iter().zip(middle).map(|(last, middle)| if *last == middle { 1.0 } else { last / middle });
    println!("{:>12}{}", "last/middle", ratios.map(|ratio| format!(" {ratio:>11.2}")).collect::<Vec<_>>().concat());

    system.drain().await;
    system.check().await;
    let loaded = rows * *ACCOUNTS;
    let collections = "SELECT count(*) FROM gristmill_rows WHERE key >= 'C' AND key < 'D'";
    assert_eq!(system.database.server.number(collections).await, loaded, "the number of collection rows");
    let kept = system.stored_replies().await - loaded;
    let answered = system.load.expected.borrow().replies;
    // Expiry may lag by a minute, and a short run also has the replies that created the accounts.
    let unexpired = i64::try_from(u64::from(rate) * (retention_seconds + 60)).unwrap() + *ACCOUNTS;
    assert!((1..=answered.min(unexpired)).contains(&kept), "{kept} of {answered} replies are stored");
    println!("all balances are correct; {kept} of {answered} replies are still stored");
}

/// Inserts `rows` stored replies and `rows` collection rows for each account, in key order.
async fn preload(database: &Database, rows: i64) {
    // Creates the tables and their indexes.
    drop(PostgresStorage::connect(&database.url).await.unwrap());
    let accounts: Vec<_> = (0..*ACCOUNTS).map(|number| ClusterIdentity::new(KIND, number.to_string())).collect();
    let insert = async |mut prefixes: Vec<Vec<u8>>, suffix: &str, value: Vec<u8>| {
        prefixes.sort_unstable();
        let suffix = suffix.replace("NUMBER", &format!("generate_series(0::BIGINT, {rows} - 1)"));
        let insert =
            format!("INSERT INTO gristmill_rows SELECT prefix || {suffix}, $2 FROM unnest($1::BYTEA[]) prefix");
        database.server.session.execute(&insert, &[&prefixes, &value]).await.unwrap();
    };
    let balance = serde_json::to_vec(&1).unwrap();

    // Their time is in the future, so they do not expire. Their keys are evenly spaced, so new ones fall between them.
    let next_year = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(365 * 24 * 60 * 60);
    let reply = StoredAnswer {
        answered: next_year.as_millis().try_into().unwrap(),
        hash: rand::random(),
        data: balance.clone().into(),
        ..StoredAnswer::default()
    };
    let key = format!("rpad(lpad(to_hex(NUMBER * {}), 8, '0'), 32, '0')::BYTEA", i64::from(u32::MAX) / rows);
    let prefixes = accounts.iter().map(|account| Table::Answers.key(account, &[b"add\0"]).into()).collect();
    insert(prefixes, &key, reply.encode_to_vec()).await;

    let prefixes = accounts.iter().map(|account| keys::collection(account, HISTORY).into()).collect();
    insert(prefixes, "int8send(NUMBER)", balance).await;
    // Otherwise the load would cause an autovacuum and a checkpoint during the measurement.
    for statement in ["SELECT pg_stat_force_next_flush()", "VACUUM ANALYZE gristmill_rows", "CHECKPOINT"] {
        database.server.session.batch_execute(statement).await.unwrap();
    }
}

/// Prints a line every minute, and at least three in all.
async fn observe(system: &System, time: Duration) -> Vec<Line> {
    let tables = "SELECT sum(pg_table_size(relid))::FLOAT8 / 1e6, sum(pg_indexes_size(relid))::FLOAT8 / 1e6,
        sum(n_live_tup)::FLOAT8, sum(n_dead_tup)::FLOAT8 FROM pg_stat_user_tables";
    println!("{:>12}{}", "seconds", COLUMNS.map(|(title, _)| format!(" {title:>11}")).concat());
    let began = Instant::now();
    let count = u32::try_from(time.as_secs() / 60).unwrap().max(3);
    let mut usage = system.begin().await;
    let mut lines = Vec::new();
    for end in (1..=count).map(|number| time * number / count) {
        sleep_until(began + end).await;
        let period = system.lap(&mut usage).await;
        let sums = system.database.server.session.query_one(tables, &[]).await.unwrap();
        let line = [
            period.per_second,
            period.p50,
            period.p99,
            period.retries,
            period.database_cpu,
            period.wal_bytes,
            sums.get(0),
            sums.get(1),
            sums.get(2),
            sums.get(3),
            system.resident(),
        ];
        print(&end.as_secs().to_string(), &line);
        lines.push(line);
    }
    lines
}

fn mean(lines: &[Line]) -> Line {
    std::array::from_fn(|column| lines.iter().map(|line| line[column]).sum::<f64>() / lines.len() as f64)
}

fn print(label: &str, line: &Line) {
    let cells: Vec<_> = line.iter().zip(COLUMNS).map(|(value, (_, places))| format!(" {value:>11.places$}")).collect();
    println!("{label:>12}{}", cells.concat());
}
