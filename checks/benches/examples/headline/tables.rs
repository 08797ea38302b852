//! The tables of the documentation, and the `RESULT` lines that fill them.

use crate::comparisons::{self, with_plain_sql};
use crate::results::Key;

pub(crate) struct Table {
    /// Marks its place in a page: see [`crate::page`].
    pub(crate) name: &'static str,
    pub(crate) headings: &'static [&'static str],
    pub(crate) rows: Vec<Vec<Cell>>,
}

pub(crate) enum Cell {
    Text(String),
    Median(Key),
    /// From the lowest to the highest value of the rounds.
    Range(Key),
}

pub(crate) fn of_readme() -> Vec<Table> {
    let ratios = |label, callers, workload| {
        let ratio = |system| Cell::Median(with_plain_sql(label, &format!("{workload}: {system}")).ratio);
        vec![text(label), text(callers), ratio("one member"), ratio("three members")]
    };
    let rows = vec![
        ratios("a change of an active grain", "100", "keyed increment from 100 callers"),
        ratios("a transfer between two active grains", "100", "transfer from 100 callers"),
        ratios("a first call, which loads its grain", "100", "first calls from 100 callers"),
        ratios("the same, one at a time", "one", "first calls from one caller"),
    ];
    vec![Table { name: "summary", headings: &["call", "callers", "one member", "three members"], rows }, restart()]
}

pub(crate) fn of_performance() -> Vec<Table> {
    vec![
        results(),
        costs(),
        struct_grains(),
        instructions(),
        state_sizes(),
        queue_costs(),
        queue_latencies(),
        write_behind(),
        restart(),
        failover(),
        overload(),
    ]
}

fn results() -> Table {
    let mut rows = Vec::new();
    for group in comparisons::all() {
        rows.push(vec![text(&format!("**{}**", group.heading))]);
        for comparison in group.comparisons {
            let ratio = Cell::Median(comparison.ratio.clone());
            let range = Cell::Range(comparison.ratio);
            rows.push(vec![text(comparison.label), Cell::Median(comparison.rate), ratio, range]);
        }
    }
    Table { name: "results", headings: &["workload", "Gristmill per second", "ratio", "range of the rounds"], rows }
}

fn costs() -> Table {
    let workloads = [
        ("increment", "keyed increment from 100 callers"),
        ("increment, one caller", "keyed increment from one caller"),
        ("first call, one caller", "first calls from one caller"),
        ("transfer", "transfer from 100 callers"),
    ];
    let metrics = ["database CPU", "service CPU", "WAL", "p50"];
    let mut rows = Vec::new();
    for (label, workload) in workloads {
        let case = |system| format!("{workload}: {system}");
        rows.push(row(&[label, "Gristmill"], &case("one member"), &metrics));
        rows.push(row(&["", "plain SQL"], &case("plain SQL with 10 connections"), &metrics));
    }
    let headings = &["cost of one call", "service", "database CPU", "service CPU", "WAL", "median latency"];
    Table { name: "costs", headings, rows }
}

fn struct_grains() -> Table {
    let row = |label, case| {
        let metric = "call x100 throughput";
        row(&[label], &format!("struct {case}"), &[metric, &format!("{metric} relative to trait {case}")])
    };
    let rows = vec![
        row("read an integer", "read"),
        row("read ten fields", "returns ten fields"),
        row("change in memory, with an integer", "in memory"),
        row("change in memory, with ten fields", "takes ten fields"),
    ];
    Table { name: "struct grains", headings: &["remote call", "per second", "relative to a trait grain"], rows }
}

fn instructions() -> Table {
    let count = |case| median(case, "instructions");
    let rows = vec![
        vec![text("in memory, with ten fields"), count("memory-fields"), count("memory-fields-checked")],
        vec![text("of a stored state of 10 KB"), count("stored-large"), count("stored-large-checked")],
    ];
    let headings = &["instructions of a remote change", "with `#[gristmill::value]`", "with serde's derives"];
    Table { name: "instructions", headings, rows }
}

fn state_sizes() -> Table {
    let row = |label, size| {
        let latency = |backend| median(&format!("size {size} in {backend}"), "call x1 p50");
        vec![text(label), latency("memory"), latency("PostgreSQL")]
    };
    let rows = vec![
        row("100 bytes", "100 bytes"),
        row("10 KB", "10000 bytes"),
        row("1 MB", "1000000 bytes"),
        row("small, with a new row in a collection of 1 MB", "of a collection"),
    ];
    Table { name: "state sizes", headings: &["state", "local call, `MemoryStorage`", "remote call, PostgreSQL"], rows }
}

fn queue_costs() -> Table {
    let row = |system| {
        let cpu = |tenants| median(&format!("cost with {tenants} tenants: {system}"), "database CPU");
        vec![text(system), cpu("10"), cpu("1000")]
    };
    let rows = vec![row("Gristmill"), row("River with one queue"), row("River with a queue for each tenant")];
    Table { name: "queue costs", headings: &["database CPU for each job", "10 tenants", "1,000 tenants"], rows }
}

fn queue_latencies() -> Table {
    let row = |label, case, metric| vec![text(label), median(case, metric), Cell::Range(Key::new(case, metric))];
    let behind_backlog = |label, case| row(label, case, "latency of the other tenant's jobs");
    let rows = vec![
        row("River, from a handler", "handlers: River", "latency"),
        row("from a handler", "handlers: Gristmill", "latency"),
        row("from a handler, with `wake_target`", "handlers: Gristmill with wakes", "latency"),
        behind_backlog("beside another tenant's 100,000 jobs, enqueued in batches", "fairness with batches"),
        behind_backlog("the same, enqueued with `turn.send`", "fairness with durable calls"),
    ];
    Table { name: "queue latencies", headings: &["time until a job begins", "median", "range in ms"], rows }
}

fn write_behind() -> Table {
    let metrics = ["x100 throughput", "x100 relative to a memory grain", "x100 relative to UPDATE"];
    let headings = &["reports per second", "relative to a `memory` grain", "relative to `UPDATE`"];
    Table { name: "write-behind", headings, rows: vec![row(&[], "write-behind", &metrics)] }
}

fn restart() -> Table {
    let metrics = [
        "resident memory for each grain",
        "duration",
        "p99 before",
        "p99 during",
        "worst latency during",
        "failed calls",
    ];
    let headings = &["memory for each grain", "duration", "p99 before", "p99 during", "worst latency", "failed calls"];
    Table { name: "restart", headings, rows: vec![row(&[], "rolling restart", &metrics)] }
}

fn failover() -> Table {
    let failures = [
        "one of three hosts vanishes",
        "one of three processes is killed",
        "the only process is killed and restarted",
        "longest gap: the database is unreachable, two members",
        "longest gap: rolling restart of two members",
    ];
    let rows = failures.map(|failure| row(&[failure], failure, &["with a witness", "under stress", "with seeds"]));
    Table {
        name: "failover",
        headings: &["failure", "with a witness", "under stress", "without a witness"],
        rows: rows.into(),
    }
}

fn overload() -> Table {
    let row = |label, limit, form| {
        let case = |multiple| format!("situation: {limit} {multiple}x {form}");
        let goodput = |multiple| median(&case(multiple), "goodput relative to capacity");
        vec![text(label), goodput(2), goodput(10), median(&case(10), "successes p99")]
    };
    let rows = vec![
        row("database, keyed changes", "postgres", "keyed changes"),
        row("database, first calls", "postgres", "first calls"),
        row("database, atomic calls", "postgres", "atomic calls"),
        row("database, changes that send a durable call", "postgres", "durable calls"),
        row("CPU, keyed changes", "cpu", "keyed changes"),
        row("CPU, reads", "cpu", "reads"),
    ];
    let headings =
        &["limit and load", "goodput at twice the capacity", "at ten times", "p99 of successes at ten times"];
    Table { name: "overload", headings, rows }
}

/// The labels, and then the median of each metric.
fn row(labels: &[&str], case: &str, metrics: &[&str]) -> Vec<Cell> {
    let labels = labels.iter().map(|label| text(label));
    labels.chain(metrics.iter().map(|metric| median(case, metric))).collect()
}

fn text(text: &str) -> Cell {
    Cell::Text(text.into())
}

fn median(case: &str, metric: &str) -> Cell {
    Cell::Median(Key::new(case, metric))
}
