//! The throughputs that are compared with a baseline. They make up the chart, and the table of the results.

use crate::results::Key;

pub(crate) struct Group {
    pub(crate) heading: &'static str,
    pub(crate) comparisons: Vec<Comparison>,
}

pub(crate) struct Comparison {
    pub(crate) label: &'static str,
    /// Gristmill's throughput.
    pub(crate) rate: Key,
    pub(crate) ratio: Key,
}

pub(crate) fn all() -> Vec<Group> {
    vec![
        keyed_calls(),
        first_calls(),
        atomic_calls(),
        jobs(),
        queues(),
        handlers(),
        durable_topics(),
        without_storage(),
    ]
}

fn keyed_calls() -> Group {
    let comparisons = vec![
        with_plain_sql("increment", "keyed increment from 100 callers: one member"),
        with_plain_sql("increment, three members", "keyed increment from 100 callers: three members"),
        with_plain_sql("increment, one caller", "keyed increment from one caller: one member"),
        with_plain_sql("increment, one hot account", "one hot account from 100 callers: one member"),
        with_plain_sql("increment, database 1 ms away", "1 ms away, 100 callers: one member"),
        with_plain_sql("transfer", "transfer from 100 callers: one member"),
        with_plain_sql("transfer, three members", "transfer from 100 callers: three members"),
    ];
    Group { heading: "Keyed calls of active grains, relative to plain SQL", comparisons }
}

fn first_calls() -> Group {
    let comparisons = vec![
        with_plain_sql("increment", "first calls from 100 callers: one member"),
        with_plain_sql("increment, three members", "first calls from 100 callers: three members"),
        with_plain_sql("increment, one caller", "first calls from one caller: one member"),
        with_plain_sql("increment, one caller, three members", "first calls from one caller: three members"),
    ];
    Group { heading: "Keyed calls that activate their grain, relative to plain SQL", comparisons }
}

fn atomic_calls() -> Group {
    let comparisons = vec![
        with_plain_sql("transfer", "uncontended atomic transfers: one member"),
        with_plain_sql("transfer, three members", "uncontended atomic transfers: three members"),
        with_plain_sql("transfer among ten accounts", "atomic transfers among ten accounts: one member"),
    ];
    Group { heading: "Atomic calls, relative to plain SQL", comparisons }
}

fn jobs() -> Group {
    let with_table = |label, case| Comparison::new(label, case, "throughput", "the job table");
    let comparisons = vec![
        with_table("steps return an integer", "100 jobs in 1000 grains"),
        with_table("steps return ten fields", "100 jobs with ten fields"),
    ];
    Group { heading: "Jobs of ten steps, relative to a job table", comparisons }
}

fn queues() -> Group {
    let with_river = |label, case| Comparison::new(label, case, "throughput", "River with one queue");
    let with_table =
        |label, baseline| Comparison::new(label, "drain of empty steps in one grain", "throughput", baseline);
    let comparisons = vec![
        with_river("River, 10 tenants", "cost with 10 tenants: Gristmill"),
        with_river("River, 1,000 tenants", "cost with 1000 tenants: Gristmill"),
        with_table("SKIP LOCKED", "SKIP LOCKED"),
        with_table("SKIP LOCKED in batches of ten", "SKIP LOCKED with batches of ten"),
    ];
    Group { heading: "Queued jobs of one step, relative to River and to a queue table", comparisons }
}

fn handlers() -> Group {
    let with_river = |label, case| Comparison::new(label, case, "throughput of commits", "River");
    let comparisons = vec![
        with_river("16 handlers", "handlers x16: Gristmill"),
        with_river("16 handlers, with wake_target", "handlers x16: Gristmill with wakes"),
    ];
    Group { heading: "Transactions of a handler that enqueue a job, relative to River", comparisons }
}

fn durable_topics() -> Group {
    let with_outbox = |label, case| Comparison::new(label, case, "throughput", "the outbox");
    let comparisons = vec![
        with_outbox("1 subscriber", "subscribers x1, ten fields: durable topic"),
        with_outbox("10,000 subscribers", "subscribers x10000, ten fields: durable topic"),
    ];
    Group { heading: "Deliveries of a durable topic, relative to an outbox table", comparisons }
}

fn without_storage() -> Group {
    let with_nats = |label, rate| Comparison::new(label, "typed there", rate, "NATS");
    let with_tonic = |label, case| Comparison::new(label, case, "stream throughput", "tonic");
    let comparisons = vec![
        with_nats("topic, 1 subscriber", "x1 throughput"),
        with_nats("topic, 100 subscribers", "x100 throughput"),
        with_tonic("stream of integers", "struct grain"),
        with_tonic("stream of ten fields", "struct grain with ten fields"),
    ];
    Group { heading: "At-most-once topics relative to NATS, and streams relative to tonic", comparisons }
}

pub(crate) fn with_plain_sql(label: &'static str, case: &str) -> Comparison {
    Comparison::new(label, case, "throughput", "plain SQL")
}

impl Comparison {
    fn new(label: &'static str, case: &str, metric: &str, baseline: &str) -> Self {
        let ratio = Key::new(case, format!("{metric} relative to {baseline}"));
        Self { label, rate: Key::new(case, metric), ratio }
    }
}
