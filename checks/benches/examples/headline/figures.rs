//! The headline figures, and the `RESULT` lines that have their values.

const RELATIVE_TO_PLAIN_SQL: &str = "throughput relative to plain SQL";

pub(crate) struct Figure {
    /// The heading that it shares with its neighbours.
    pub(crate) group: &'static str,
    pub(crate) label: String,
    pub(crate) case: String,
    pub(crate) metric: String,
}

impl Figure {
    fn new(group: &'static str, label: impl Into<String>, case: impl Into<String>, metric: impl Into<String>) -> Self {
        Self { group, label: label.into(), case: case.into(), metric: metric.into() }
    }

    pub(crate) fn is_throughput_ratio(&self) -> bool {
        self.metric.contains("throughput relative to")
    }
}

pub(crate) fn turns() -> Vec<Figure> {
    let figure = |label, workload, system| {
        let group = "Keyed calls of active grains, relative to plain SQL";
        Figure::new(group, label, format!("{workload}: {system}"), RELATIVE_TO_PLAIN_SQL)
    };
    vec![
        figure("increment, 100 callers", "keyed increment from 100 callers", "one member"),
        figure("the same on three members", "keyed increment from 100 callers", "three members"),
        figure("ten fields, 100 callers", "ten fields from 100 callers", "one member"),
        figure("transfer, 100 callers", "transfer from 100 callers", "one member"),
        figure("the same on three members", "transfer from 100 callers", "three members"),
        figure("increment, one caller", "keyed increment from one caller", "one member"),
        figure("the same on three members", "keyed increment from one caller", "three members"),
    ]
}

pub(crate) fn first() -> Vec<Figure> {
    let figure = |label, callers, system| {
        let group = "Keyed increments that activate their grain, relative to plain SQL";
        Figure::new(group, label, format!("first calls from {callers}: {system}"), RELATIVE_TO_PLAIN_SQL)
    };
    vec![
        figure("100 callers", "100 callers", "one member"),
        figure("the same on three members", "100 callers", "three members"),
        figure("one caller", "one caller", "one member"),
        figure("the same on three members", "one caller", "three members"),
    ]
}

pub(crate) fn distance() -> Vec<Figure> {
    let mut figures = Vec::new();
    for away in ["1 ms away", "5 ms away"] {
        let figure = |label: &str, case: &str, metric: &str| {
            let group = "Keyed increments on a distant database, relative to plain SQL";
            Figure::new(group, format!("{away}, {label}"), format!("{away}{case}: one member"), metric)
        };
        figures.extend([
            figure("one caller", ", one caller", RELATIVE_TO_PLAIN_SQL),
            figure("100 callers", ", 100 callers", RELATIVE_TO_PLAIN_SQL),
            figure("p99 at a fixed rate (less is better)", ", fixed rate", "p99 relative to plain SQL"),
            figure("that p99 itself", ", fixed rate", "p99"),
            figure("measured round trip", "", "round trip"),
        ]);
    }
    figures
}

pub(crate) fn topic() -> Vec<Figure> {
    let mut figures = Vec::new();
    for (subscribers, label) in [(1, "1 subscriber"), (100, "100 subscribers"), (10_000, "10,000 subscribers")] {
        for shape in ["one integer", "ten fields"] {
            let group = "Durable topic, relative to a hand-written outbox";
            let case = format!("subscribers x{subscribers}, {shape}: durable topic");
            let figure = Figure::new(group, format!("{label}, {shape}"), case, "throughput relative to the outbox");
            figures.push(figure);
        }
    }
    figures
}

pub(crate) fn jobs() -> Vec<Figure> {
    let group = "100 jobs of ten steps, relative to a hand-written job table";
    let figure = |label, case| Figure::new(group, label, case, "throughput relative to the job table");
    vec![
        figure("in different grains", "100 jobs in 1000 grains"),
        figure("the same with ten fields", "100 jobs with ten fields"),
    ]
}

pub(crate) fn structs() -> Vec<Figure> {
    let figure = |label: &str, case: &str, in_flight: usize| {
        let group = "Remote calls of a struct grain, relative to a trait grain";
        let metric = format!("call x{in_flight} throughput relative to trait {case}");
        Figure::new(group, label, format!("struct {case}"), metric)
    };
    vec![
        figure("read, 100 in flight", "read", 100),
        figure("read, 1,000 in flight", "read", 1_000),
        figure("the same with ten fields", "returns ten fields", 1_000),
        figure("change in memory, 100 in flight", "in memory", 100),
        figure("change in memory, 1,000 in flight", "in memory", 1_000),
        figure("the same with ten fields", "takes ten fields", 1_000),
    ]
}

pub(crate) fn streams() -> Vec<Figure> {
    let group = "Stream of a struct grain, relative to tonic";
    let figure = |label, case| Figure::new(group, label, case, "stream throughput relative to tonic");
    vec![figure("items of one integer", "struct grain"), figure("items of ten fields", "struct grain with ten fields")]
}

pub(crate) fn restart() -> Vec<Figure> {
    let figure = |label, metric| Figure::new("Rolling restart under load", label, "rolling restart", metric);
    vec![
        figure("active stored grains", "active grains"),
        figure("duration", "duration"),
        figure("worst latency", "worst latency during"),
        figure("resident memory for each grain", "resident memory for each grain"),
        figure("failed calls", "failed calls"),
    ]
}
