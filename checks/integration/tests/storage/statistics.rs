//! What a statement costs does not depend on the planner's statistics. `--nocapture` prints the buffers.
//!
//! Each test analyses the tables in one state, lets the server cache its plans, fills the tables, and then measures
//! each operation of the backend. `data/unrelated.rs` checks that the features ask the backend for few rows.

mod operations;
mod sqlite;

use std::collections::BTreeSet;
use std::sync::Arc;

use deadpool_postgres::tokio_postgres::Client;
use gristmill_core::transaction::keys::Table;
use gristmill_support::postgres::Server;
use gristmill_support::target::Target;

use self::operations::{COUNTED, OPERATIONS, Scene, WITHOUT_TABLES};

/// An operation needs up to 70 buffers. A full table or primary key has over 300, and half of the rows over 150.
const MAX_BUFFERS: i64 = 100;
const ROWS: usize = 6_000;
const MAX_REPETITIONS: usize = 3;

/// The server may switch to a generic plan at the sixth execution.
const EXECUTIONS_TO_CACHE: usize = 6;

const TABLES: [&str; 3] = ["gristmill_state", "gristmill_rows", "gristmill_reminders"];

/// What the tables contained when they were last analysed.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Analysed {
    Never,
    Empty,
    OneRow,
    /// The records of a new cluster, which repeat a kind and a name.
    ThreeRows,
    /// Only the data that the operations ask for, which has since become rare.
    OneGrain,
    DeadRows,
    /// Three rows in the pages of a full table.
    Drained,
    /// What they contain now: one kind, and one huge grain.
    Full,
}

/// `ANALYZE` keeps the statistics of the columns if it finds no row, so the first two cannot follow the others.
const HISTORIES: [Analysed; 8] = [
    Analysed::Never,
    Analysed::Empty,
    Analysed::OneRow,
    Analysed::ThreeRows,
    Analysed::OneGrain,
    Analysed::DeadRows,
    Analysed::Drained,
    Analysed::Full,
];

struct Excess {
    analysed: Analysed,
    operation: &'static str,
    buffers: i64,
}

struct Measured {
    scene: Scene,
    admin: Client,
    /// The statements that the backend has sent.
    sent: BTreeSet<String>,
    _target: Target,
}

impl Measured {
    async fn start(is_distributed: bool) -> Option<Self> {
        let settings = "fsync=off autovacuum=off shared_preload_libraries=pg_stat_statements";
        let server = Server::start_with("statistics", settings).await?;
        let target = Target::own(Arc::new(server), "statistics", is_distributed).await;
        let admin = target.session().await;
        admin.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
        let scene = Scene::new(target.connect().await);
        if is_distributed {
            // As in a shard, all rows have the same part.
            scene.create_first().await;
            let part: i32 = admin.query_one("SELECT part FROM gristmill_state", &[]).await.unwrap().get(0);
            for table in ["gristmill_state", "gristmill_rows"] {
                admin.batch_execute(&format!("ALTER TABLE {table} ALTER part SET DEFAULT {part}")).await.unwrap();
            }
        }
        let mut measured = Self { scene, admin, sent: BTreeSet::new(), _target: target };
        measured.take_buffers().await;
        Some(measured)
    }

    async fn excesses(&mut self, histories: &[Analysed]) -> Vec<Excess> {
        let mut excesses = Vec::new();
        for &analysed in histories {
            self.prepare(analysed).await;
            let mut lowest = self.measure_all().await;
            // The first use of a function on a connection also reads the catalog.
            for _ in 0..MAX_REPETITIONS {
                if lowest.iter().all(|buffers| *buffers <= MAX_BUFFERS) {
                    break;
                }
                lowest = lowest.into_iter().zip(self.measure_all().await).map(|(old, new)| old.min(new)).collect();
            }
            for (&(operation, _), buffers) in OPERATIONS.iter().zip(lowest) {
                println!("{buffers:6} {analysed:?}, {operation}");
                assert!(buffers > 0, "{operation} was not measured");
                if buffers > MAX_BUFFERS {
                    excesses.push(Excess { analysed, operation, buffers });
                }
            }
        }
        excesses
    }

    /// Returns the buffers of each operation.
    async fn measure_all(&mut self) -> Vec<i64> {
        self.admin.batch_execute("SELECT pg_stat_statements_reset()").await.unwrap();
        let mut buffers = Vec::new();
        for (_, run) in OPERATIONS {
            run(&self.scene).await;
            buffers.push(self.take_buffers().await);
        }
        buffers
    }

    /// Leaves the tables full.
    async fn prepare(&self, analysed: Analysed) {
        if analysed == Analysed::Full {
            self.for_each_table("ANALYZE {}").await;
            return self.run_all(1).await;
        }
        self.for_each_table("TRUNCATE {}").await;
        self.analyse(analysed).await;
        let is_small = matches!(analysed, Analysed::Never | Analysed::OneRow);
        self.run_all(if is_small { EXECUTIONS_TO_CACHE } else { 1 }).await;
        self.fill().await;
    }

    async fn analyse(&self, analysed: Analysed) {
        let name = format!("'{}'", self.scene.first.identity);
        match analysed {
            Analysed::Never | Analysed::Full => return,
            Analysed::Empty => {}
            Analysed::OneRow => self.insert(1, "'other'", "'other'").await,
            Analysed::ThreeRows => {
                let name = format!("CASE n WHEN 2 THEN 'other' ELSE {name} END");
                self.insert(3, "CASE n WHEN 1 THEN 'other' ELSE 'many' END", &name).await;
            }
            Analysed::OneGrain => self.insert(200, "'few'", &name).await,
            Analysed::DeadRows => {
                self.insert(200, "'other'", "n").await;
                self.for_each_table("DELETE FROM {}").await;
                return self.for_each_table("ANALYZE {}").await;
            }
            Analysed::Drained => {
                self.fill().await;
                self.for_each_table("DELETE FROM {} WHERE ctid NOT IN (SELECT ctid FROM {} ORDER BY 1 DESC LIMIT 3)")
                    .await;
            }
        }
        self.for_each_table("VACUUM ANALYZE {}").await;
        self.for_each_table("DELETE FROM {}").await;
    }

    /// The kind and the name are expressions of the number `n`.
    async fn insert(&self, count: usize, kind: &str, name: &str) {
        let numbers = format!("FROM generate_series(1, {count}) AS n ON CONFLICT DO NOTHING");
        let script = format!(
            "INSERT INTO gristmill_state SELECT {kind}, {name}, 1, 1, '' {numbers};
            INSERT INTO gristmill_rows SELECT '{COUNTED}'::bytea || int4send(n), '' {numbers};
            INSERT INTO gristmill_reminders SELECT {kind}, {name}, n, 1, 1, 1, 1000000 + n {numbers}"
        );
        self.admin.batch_execute(&script).await.unwrap();
    }

    /// Long keys give many pages for few rows. All reminders are due, and all replies have expired.
    async fn fill(&self) {
        let numbers = format!("FROM generate_series(1, {ROWS}) AS n");
        let name = "lpad(n::text, 5, '0') || repeat('x', 400)";
        let script = format!(
            "INSERT INTO gristmill_state SELECT 'many', {name}, 1, 1, '' {numbers};
            INSERT INTO gristmill_reminders SELECT 'many', {name}, 'ring', 1, n, 1, n {numbers}"
        );
        self.admin.batch_execute(&script).await.unwrap();
        let rows = format!(
            r"INSERT INTO gristmill_rows SELECT $1::bytea || int8send(1000000 + n), '\x08808080808077'
            FROM generate_series(1, {ROWS} / 2) AS n"
        );
        for table in [Table::Answers, Table::Inbox] {
            self.admin.execute(&rows, &[&&*table.key(&self.scene.huge, &[])]).await.unwrap();
        }
    }

    async fn for_each_table(&self, statement: &str) {
        for table in TABLES {
            self.admin.batch_execute(&statement.replace("{}", table)).await.unwrap();
        }
    }

    async fn run_all(&self, times: usize) {
        for (_, run) in OPERATIONS.repeat(times) {
            run(&self.scene).await;
        }
    }

    /// Returns the buffers since the last call. Those of a function count for the statement that calls it.
    async fn take_buffers(&mut self) -> i64 {
        let used = "SELECT query, shared_blks_hit + shared_blks_read FROM pg_stat_statements
            WHERE query LIKE '%gristmill\\_%' AND query NOT LIKE '%CREATE %' AND query NOT LIKE '%FROM pg\\_class%'";
        let rows = self.admin.query_typed(used, &[]).await.unwrap();
        self.admin.batch_execute("SELECT pg_stat_statements_reset()").await.unwrap();
        self.sent.extend(rows.iter().map(|row| row.get(0)));
        rows.iter().map(|row| row.get::<_, i64>(1)).sum()
    }
}

fn assert_none(excesses: &[Excess]) {
    let lines = excesses.iter().map(|it| format!("\n{:6} buffers: {:?}, {}", it.buffers, it.analysed, it.operation));
    assert!(excesses.is_empty(), "{}", String::from_iter(lines));
}

#[tokio::test]
async fn no_operation_reads_a_table_whatever_was_analysed() {
    let Some(mut measured) = Measured::start(false).await else { return };
    assert_none(&measured.excesses(&HISTORIES).await);

    let functions = "SELECT proname::text FROM pg_proc WHERE starts_with(proname, 'gristmill_')";
    for row in measured.admin.query(functions, &[]).await.unwrap() {
        let call = format!("{}(", row.get::<_, &str>(0));
        assert!(measured.sent.iter().any(|text| text.contains(&call)), "no operation calls {call})");
    }
}

/// Citus has no functions that could hold settings, so this covers fewer statistics, and no counts.
#[tokio::test]
async fn no_operation_reads_a_shard_after_a_first_import() {
    let Some(mut measured) = Measured::start(true).await else { return };
    let mut excesses = measured.excesses(&HISTORIES[..4]).await;
    excesses.retain(|excess| !excess.operation.starts_with("count_"));
    assert_none(&excesses);
}

#[test]
fn each_method_of_a_backend_is_measured() {
    let source = include_str!("../../../../storage/src/grain_storage.rs");
    let declared = source.lines().filter_map(|line| line.strip_prefix("    fn ")?.split(['<', '(']).next());
    let measured = OPERATIONS.iter().filter_map(|(name, _)| name.split(':').next());
    assert_eq!(BTreeSet::from_iter(declared), BTreeSet::from_iter(measured.chain(WITHOUT_TABLES)));
}
