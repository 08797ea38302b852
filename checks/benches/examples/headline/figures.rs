//! The headline figures: their goals, and the `RESULT` lines that have their values.

const PLAIN_SQL: &str = "Transactions, relative to plain SQL";
const RELATIVE_TO_PLAIN_SQL: &str = "throughput relative to plain SQL";

pub(crate) struct Figure {
    /// The heading that it shares with its neighbours.
    pub(crate) group: &'static str,
    pub(crate) label: String,
    pub(crate) case: String,
    pub(crate) metric: String,
    pub(crate) goal: Option<Goal>,
}

#[derive(Clone, Copy)]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

impl Figure {
    fn new(group: &'static str, label: impl Into<String>, case: impl Into<String>, metric: impl Into<String>) -> Self {
        Self { group, label: label.into(), case: case.into(), metric: metric.into(), goal: None }
    }

    fn at_least(self, goal: f64) -> Self {
        Self { goal: Some(Goal::AtLeast(goal)), ..self }
    }

    pub(crate) fn is_throughput_ratio(&self) -> bool {
        self.metric.contains("throughput relative to")
    }
}

pub(crate) fn turns() -> Vec<Figure> {
    let figure =
        |label, workload| Figure::new(PLAIN_SQL, label, format!("{workload}: one member"), RELATIVE_TO_PLAIN_SQL);
    vec![
        figure("keyed increment, 100 callers", "keyed increment from 100 callers").at_least(2.0),
        figure("the same with ten fields", "ten fields from 100 callers"),
        figure("transfer, 100 callers", "transfer from 100 callers").at_least(1.2),
        figure("keyed increment, one caller", "keyed increment from one caller"),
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
            figure("one caller", ", one caller", RELATIVE_TO_PLAIN_SQL).at_least(0.9),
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
            figures.push(figure.at_least(1.5));
        }
    }
    figures
}

pub(crate) fn jobs() -> Vec<Figure> {
    let figure = |label, case: &str| {
        let metric = format!("call x100 throughput relative to twelve changes {case}");
        let group = "100 jobs of ten steps, relative to twelve changes each";
        Figure::new(group, label, format!("job {case}"), metric)
    };
    vec![
        figure("in different grains", "in 1000 grains").at_least(0.8),
        figure("the same with ten fields", "with ten fields in 1000 grains"),
        figure("in one grain", "in 1 grains").at_least(0.7),
    ]
}

pub(crate) fn structs() -> Vec<Figure> {
    let figure = |label: &str, case: &str, in_flight: usize| {
        let group = "Remote calls of a struct grain, relative to a trait grain";
        let metric = format!("call x{in_flight} throughput relative to trait {case}");
        Figure::new(group, label, format!("struct {case}"), metric)
    };
    vec![
        figure("read, 100 in flight", "read", 100).at_least(0.9),
        figure("read, 1,000 in flight", "read", 1_000).at_least(0.9),
        figure("the same with ten fields", "returns ten fields", 1_000),
        figure("change in memory, 100 in flight", "in memory", 100).at_least(0.9),
        figure("change in memory, 1,000 in flight", "in memory", 1_000).at_least(0.9),
        figure("the same with ten fields", "takes ten fields", 1_000),
    ]
}

pub(crate) fn streams() -> Vec<Figure> {
    let group = "Stream of a struct grain, relative to tonic";
    let figure = |label, case| Figure::new(group, label, case, "stream throughput relative to tonic");
    vec![
        figure("items of one integer", "struct grain").at_least(0.7),
        figure("items of ten fields", "struct grain with ten fields"),
    ]
}

pub(crate) fn restart() -> Vec<Figure> {
    let figure = |label, metric| Figure::new("Rolling restart under load", label, "rolling restart", metric);
    vec![
        figure("active stored grains", "active grains"),
        figure("duration", "duration"),
        figure("worst latency", "worst latency during"),
        figure("resident memory for each grain", "resident memory for each grain"),
        Figure { goal: Some(Goal::AtMost(0.0)), ..figure("failed calls", "failed calls") },
    ]
}
