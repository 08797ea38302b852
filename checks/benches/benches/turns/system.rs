//! A system under test: a database, its services, and their load.

use std::time::Instant;

use gristmill_benches::{OtherProcess, report};
use tokio::net::UdpSocket;

use crate::database::Database;
use crate::load::{Load, OPERATION_TIMEOUT, Pace, Workload};
use crate::member::{Form, KIND, Settings};
use crate::role::{self, Role};
use crate::usage::Usage;
use gristmill_benches::process;

use crate::{ACCOUNTS, plain};

#[derive(Clone, Copy)]
pub(crate) enum Service {
    Plain { connections: usize },
    Gristmill(Settings),
}

pub(crate) struct System {
    pub(crate) load: Load,
    service: Service,
    /// Declared before the database, so that they are killed before it stops.
    processes: Vec<OtherProcess>,
    pub(crate) database: Database,
}

/// The results of one period. CPU times are in microseconds and, like the WAL, per operation. Latencies are in
/// milliseconds.
pub(crate) struct Measurement {
    pub(crate) seconds: f64,
    pub(crate) per_second: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) slowest: f64,
    pub(crate) database_cpu: f64,
    pub(crate) service_cpu: f64,
    pub(crate) proxy_cpu: f64,
    pub(crate) wal_bytes: f64,
    pub(crate) per_transaction: f64,
    pub(crate) retries: f64,
}

impl Service {
    pub(crate) const fn members(members: usize) -> Self {
        Self::Gristmill(Settings { members, form: Form::Struct, retention: None, is_direct: false })
    }
}

impl System {
    /// Starts the services, and increments each account once, so that it is stored and its grain is active.
    pub(crate) async fn start(database: Database, service: Service) -> Self {
        let system = Self::start_services(database, service).await;
        let fill = Pace::Count((*ACCOUNTS).try_into().unwrap());
        system.load.run(&mut system.load.connect(100).await, Workload::Fill, fill).await;
        system
    }

    /// Starts the services, and stores each account without calling it. Supports only struct grains.
    pub(crate) async fn start_inactive(database: Database, service: Service) -> Self {
        let system = Self::start_services(database, service).await;
        let session = &system.database.server.session;
        if let Service::Gristmill(_) = service {
            let insert = r#"INSERT INTO gristmill_state
                SELECT $1, id::text, 1, 1, '{"cents":0}' FROM generate_series(0, $2::bigint - 1) AS id"#;
            session.execute(insert, &[&KIND, &*ACCOUNTS]).await.unwrap();
        }
        // Otherwise autovacuum would run during a measurement.
        session.batch_execute("VACUUM ANALYZE").await.unwrap();
        session.batch_execute("CHECKPOINT").await.unwrap();
        system
    }

    async fn start_services(database: Database, service: Service) -> Self {
        let arrivals = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let url = database.url.clone();
        let port = arrivals.local_addr().unwrap().port();
        let processes = match service {
            Service::Plain { connections } => {
                database.create(&plain::schema()).await;
                vec![Role::Plain { url, arrivals: port, connections }.start()]
            }
            Service::Gristmill(settings) => {
                let role = Role::Member { url, arrivals: port, settings };
                (0..settings.members).map(|_| role.start()).collect()
            }
        };
        let ports = processes.iter().map(role::port).collect();
        Self { load: Load::new(ports, arrivals), service, processes, database }
    }

    /// Runs a load after a warm-up, and checks the stored data. The clock runs until all durable calls have committed.
    pub(crate) async fn measure(&self, workload: Workload, callers: usize, pace: Pace) -> Measurement {
        let mut connections = self.load.connect(callers).await;
        let warm_up = match pace {
            Pace::Count(_) => Pace::Count(0),
            Pace::Closed(time) => Pace::Closed(time / 4),
            Pace::Open(rate, time) => Pace::Open(rate, time / 4),
        };
        self.load.run(&mut connections, workload, warm_up).await;
        self.drain().await;
        let mut usage = self.begin().await;
        self.load.run(&mut connections, workload, pace).await;
        self.drain().await;
        let measurement = self.lap(&mut usage).await;
        self.check().await;
        let stored_replies = self.stored_replies().await;
        let expected = self.load.expected.borrow();
        let copies = if let Service::Gristmill(_) = self.service { expected.atomic_calls } else { 0 };
        assert_eq!(stored_replies, expected.replies + copies, "the number of stored replies");
        measurement
    }

    /// Starts the first period.
    pub(crate) async fn begin(&self) -> Usage {
        self.load.completed.take();
        let usage = self.usage().await;
        Usage { time: Instant::now(), ..usage }
    }

    /// Ends the period that began at `before`, and starts the next one.
    pub(crate) async fn lap(&self, before: &mut Usage) -> Measurement {
        let mut completed = self.load.completed.take();
        let now = self.usage().await;
        completed.latencies.sort_unstable();
        let count = completed.latencies.len();
        let seconds = (now.time - before.time).as_secs_f64();
        let percentile =
            |part: usize| completed.latencies.get(count * part / 100).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3);
        let operations = count as f64;
        let measurement = Measurement {
            seconds,
            per_second: operations / seconds,
            p50: percentile(50),
            p99: percentile(99),
            slowest: completed.latencies.last().map_or(f64::NAN, |time| time.as_secs_f64() * 1e3),
            database_cpu: (now.database_cpu - before.database_cpu) / operations,
            service_cpu: (now.service_cpu - before.service_cpu) / operations,
            proxy_cpu: (now.proxy_cpu - before.proxy_cpu) / operations,
            wal_bytes: (now.wal_bytes - before.wal_bytes) as f64 / operations,
            per_transaction: operations / (now.transactions - before.transactions) as f64,
            retries: completed.retries.into(),
        };
        *before = now;
        measurement
    }

    /// Waits until no durable call is stored.
    pub(crate) async fn drain(&self) {
        let first = |from, to| {
            format!("(SELECT key FROM gristmill_rows WHERE key >= '{from}' AND key < '{to}' ORDER BY key LIMIT 1)")
        };
        let pending = match self.service {
            Service::Plain { .. } => "SELECT count(*) FROM outbox".into(),
            // The inboxes, and the schedules with their retries.
            Service::Gristmill(_) => format!("num_nonnulls({}, {})", first('Q', 'R'), first('S', 'T')),
        };
        let began = Instant::now();
        while self.database.server.number(&pending).await > 0 {
            assert!(began.elapsed() < OPERATION_TIMEOUT, "durable calls are not handled");
            tokio::time::sleep(began.elapsed() / 50).await;
        }
    }

    /// Compares the stored balances and entries with the operations that were answered.
    pub(crate) async fn check(&self) {
        self.load.repeat_last().await;
        let session = &self.database.server.session;
        let stored: Vec<i64> = match self.service {
            Service::Plain { .. } => {
                let rows = session.query("SELECT cents FROM accounts ORDER BY id", &[]).await.unwrap();
                rows.iter().map(|row| row.get(0)).collect()
            }
            Service::Gristmill(settings) => {
                let states = "SELECT data FROM gristmill_state WHERE kind = $1 ORDER BY identity::BIGINT";
                let rows = session.query(states, &[&KIND]).await.unwrap();
                rows.iter().map(|row| settings.form.balance(row.get(0))).collect()
            }
        };
        let entries = self.database.server.number("SELECT count(*) FROM entries").await;
        let expected = self.load.expected.borrow();
        assert_eq!(stored.len(), expected.balances.len(), "the number of accounts");
        for (account, (stored, expected)) in stored.iter().zip(&expected.balances).enumerate() {
            assert_eq!(stored, expected, "the balance of account {account}");
        }
        assert_eq!(entries, expected.entries, "the number of entries");
    }

    pub(crate) async fn stored_replies(&self) -> i64 {
        let count = match self.service {
            Service::Plain { .. } => "SELECT count(*) FROM replies",
            Service::Gristmill(_) => "SELECT count(*) FROM gristmill_rows WHERE key >= 'A' AND key < 'B'",
        };
        self.database.server.number(count).await
    }

    /// Returns the process ids of the services.
    pub(crate) fn processes(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(OtherProcess::id)
    }

    /// Returns the resident memory of the services in megabytes.
    pub(crate) fn resident(&self) -> f64 {
        self.processes().map(process::resident).sum()
    }

    async fn usage(&self) -> Usage {
        Usage::of(&self.database, &self.processes).await
    }
}

/// Prints the measurements of all rounds of one case.
pub(crate) fn report_rounds(case: &str, rounds: &[Measurement]) {
    let metric = |name, unit, of: fn(&Measurement) -> f64| report(case, name, unit, rounds.iter().map(of).collect());
    metric("throughput", "op/s", |round| round.per_second);
    metric("p50", "ms", |round| round.p50);
    metric("p99", "ms", |round| round.p99);
    metric("slowest", "ms", |round| round.slowest);
    metric("database CPU", "us/op", |round| round.database_cpu);
    metric("service CPU", "us/op", |round| round.service_cpu);
    metric("WAL", "B/op", |round| round.wal_bytes);
    metric("operations per write transaction", "op", |round| round.per_transaction);
    metric("retried requests", "requests", |round| round.retries);
}
