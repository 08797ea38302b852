use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gristmill::report::internal::MethodCalls;
use gristmill::report::{CallCounts, Failure, Outcome, kinds};
use serde_json::{Map, Value, json};

use super::format::{Rate, error_rate, extended, failure, milliseconds, time};
use super::work::Work;
use crate::view::{ByKind, ClusterView, MINUTE, NodeDiagnostics};

/// The maximum number of errors listed per kind.
const MAX_FAILURES: usize = 8;

/// The statistics of a kind over the last few seconds, summed over all nodes.
#[derive(Default)]
pub(super) struct Kind<'a> {
    pub(super) name: &'a str,
    pub(super) hosts: usize,
    pub(super) grains: u64,
    /// Calls per second.
    rate: f64,
    pub(super) calls: CallCounts,
    /// The calls and job steps that its grains have run.
    served: Rate,
    step_rate: f64,
    methods: BTreeMap<&'a str, Rate>,
    streams: u64,
    /// Ticks that ran, per second.
    tick_rate: f64,
    missed_tick_rate: f64,
    /// Each with its member.
    pub(super) lagging_timers: Vec<(&'a str, &'a Failure)>,
    /// Each error with the node that reported it. Newest first, rejections last.
    pub(super) failures: Vec<(&'a str, &'a Failure)>,
}

/// Returns the kinds sorted by name, and their total.
pub(super) fn all(view: &ClusterView) -> (Vec<Kind<'_>>, Kind<'_>) {
    let mut each = BTreeMap::<&str, Kind<'_>>::new();
    add_counts(&mut each, view);
    add_live_counts(&mut each, view);
    add_failures(&mut each, view);

    let hosts = view.topology.members().iter().filter(|member| kinds(member).next().is_some()).count();
    let mut sum = Kind { hosts, ..Kind::default() };
    for (name, kind) in &mut each {
        kind.name = name;
        kind.failures.sort_by_key(|(_, it)| Reverse((it.outcome().is_failure(), it.at)));
        sum.grains += kind.grains;
        sum.rate += kind.rate;
        sum.calls += &kind.calls;
        sum.served.calls += &kind.served.calls;
        // The higher measurement is not the same one for each kind.
        sum.served.per_second += kind.work().calls;
        sum.step_rate += kind.step_rate;
        sum.streams += kind.streams;
        sum.tick_rate += kind.tick_rate;
        sum.missed_tick_rate += kind.missed_tick_rate;
    }
    (each.into_values().collect(), sum)
}

fn add_counts<'a>(each: &mut BTreeMap<&'a str, Kind<'a>>, view: &'a ClusterView) {
    for name in view.topology.members().iter().flat_map(kinds) {
        each.entry(name).or_default().hosts += 1;
    }

    for (_, node) in view.reports() {
        for (name, grains) in &node.report.grains {
            each.entry(name).or_default().grains += grains;
        }
        for (name, calls) in node.report.calls.keys().zip(node.calls().values()) {
            let kind = each.entry(name).or_default();
            kind.rate += node.seconds().map_or(0.0, |seconds| calls.total() as f64 / seconds);
            kind.calls += calls;
        }
    }

    for NodeDiagnostics { diagnostics, .. } in view.diagnostics() {
        for MethodCalls { kind, method, calls } in &diagnostics.methods {
            let kind = each.entry(kind).or_default();
            kind.methods.entry(method).or_default().add(diagnostics, calls);
            kind.served.add(diagnostics, calls);
        }
    }
}

fn add_live_counts<'a>(each: &mut BTreeMap<&'a str, Kind<'a>>, view: &'a ClusterView) {
    for NodeDiagnostics { name: member, diagnostics, .. } in view.diagnostics() {
        for counts in &diagnostics.live {
            // A drained member keeps the counters of kinds that no member may host any more.
            let Some(kind) = each.get_mut(counts.kind.as_str()) else { continue };
            kind.streams += counts.streams;
            kind.served.add(diagnostics, &counts.recent_steps);
            kind.step_rate += diagnostics.rate(counts.recent_steps.total());
            kind.tick_rate += diagnostics.rate(counts.recent_ticks.run);
            kind.missed_tick_rate += diagnostics.rate(counts.recent_ticks.missed);
        }
        for timer in &diagnostics.lagging_timers {
            each.entry(timer.grain.kind.as_str()).or_default().lagging_timers.push((member, timer));
        }
    }
}

fn add_failures<'a>(each: &mut BTreeMap<&'a str, Kind<'a>>, view: &'a ClusterView) {
    for (seen_by, node) in view.reports() {
        for failure in &node.report.failures {
            let kind = failure.grain.kind.as_str();
            let name = if each.contains_key(kind) { kind } else { "(unknown)" };
            each.entry(name).or_default().failures.push((seen_by, failure));
        }
    }
}

impl Kind<'_> {
    fn work(&self) -> Work {
        Work::new(&self.calls, self.rate).max(Work::new(&self.served.calls, self.served.per_second))
    }

    pub(super) fn json(&self, view: &ClusterView) -> Value {
        let mut methods = Vec::from_iter(&self.methods);
        methods.sort_by(|(_, one), (_, other)| other.per_second.total_cmp(&one.per_second));
        let methods = methods.into_iter().map(|(name, rate)| extended(json!({ "name": name }), rate.json()));
        let share = |outcome: &Outcome| (outcome.name(), self.calls.of(*outcome) as f64 / self.calls.total() as f64);
        let due_tick_rate = self.tick_rate + self.missed_tick_rate;
        json!({
            "name": self.name,
            "hosts": self.hosts,
            "grains": self.grains,
            "calls": self.rate,
            "errors": error_rate(&self.calls),
            "p50": milliseconds(&self.calls, 0.5),
            "p99": milliseconds(&self.calls, 0.99),
            "work": self.work(),
            "job_steps": self.step_rate,
            "streams": self.streams,
            "ticks": self.tick_rate,
            "missed_ticks": (due_tick_rate > 0.0).then(|| self.missed_tick_rate / due_tick_rate),
            "outcomes": Outcome::ALL.iter().filter(|it| self.calls.of(**it) > 0).map(share).collect::<Value>(),
            "methods": methods.collect::<Value>(),
            "failures": self.failures.iter().take(MAX_FAILURES).map(|it| failure(view, it)).collect::<Value>(),
        })
    }
}

/// The last 60 minutes of each kind, oldest first. The last minute is incomplete.
pub(crate) fn history(view: &ClusterView) -> Value {
    let from = (view.at - view.at % MINUTE).saturating_sub(59 * MINUTE);
    let minutes = (0..60).map(|minute| from + minute * MINUTE);
    let measure = |history: &BTreeMap<u64, ByKind>, kind: &str, at: u64| {
        let seconds = view.at.saturating_sub(at).clamp(1_000, MINUTE) as f64 / 1e3;
        let calls = history.get(&at).and_then(|calls| calls.get(kind));
        calls.map(|calls| Work::new(calls, calls.total() as f64 / seconds)).unwrap_or_default()
    };

    let called: BTreeSet<_> = view.minutes.values().flat_map(BTreeMap::keys).collect();
    let served: BTreeSet<_> = view.served_minutes.values().flat_map(BTreeMap::keys).collect();
    let mut kinds = Map::new();
    let mut work = Map::new();
    for &kind in called.union(&served) {
        let at_callers = |at| measure(&view.minutes, kind, at);
        if called.contains(kind) {
            kinds.insert(kind.clone(), series(minutes.clone().map(at_callers)));
        }
        let all = minutes.clone().map(|at| at_callers(at).max(measure(&view.served_minutes, kind, at)));
        work.insert(kind.clone(), series(all));
    }
    json!({ "at": time(view.at), "from": time(from), "kinds": kinds, "work": work })
}

fn series(minutes: impl Iterator<Item = Work>) -> Value {
    let minutes = Vec::from_iter(minutes);
    json!({
        "calls": minutes.iter().map(|it| it.calls).collect::<Value>(),
        "errors": minutes.iter().map(|it| it.errors).collect::<Value>(),
        "p50": minutes.iter().map(|it| it.p50).collect::<Value>(),
        "p99": minutes.iter().map(|it| it.p99).collect::<Value>(),
    })
}
