//! What the members' grains run: by version, and the hottest, the slowest and the unfinished calls.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gristmill::ClusterIdentity;
use gristmill::report::internal::{Diagnostics, HotGrain, RunningCall};
use serde_json::{Value, json};

use super::format::{Rate, error_rate, time};
use crate::view::{ClusterView, NodeDiagnostics};

/// The number of grains in a ranking.
pub(super) const MAX_GRAINS: usize = 10;

/// The members that run one version of the application.
#[derive(Default)]
pub(super) struct Version<'a> {
    pub(super) name: &'a str,
    /// Each with its error rate, the highest first.
    pub(super) members: Vec<(&'a str, f64)>,
    pub(super) served: Rate,
}

pub(super) struct Hot<'a> {
    pub(super) grain: &'a ClusterIdentity,
    pub(super) member: &'a str,
    pub(super) per_second: f64,
    /// Its fraction of the calls to its kind.
    pub(super) share: f64,
}

pub(super) struct Running<'a> {
    pub(super) call: &'a RunningCall,
    pub(super) member: &'a str,
    pub(super) since: u64,
}

/// All calls that a member has run recently.
pub(super) fn served(member: &Diagnostics) -> Rate {
    let mut all = Rate::default();
    for method in &member.methods {
        all.add(member, &method.calls);
    }
    all
}

pub(super) fn versions(view: &ClusterView) -> Vec<Version<'_>> {
    let mut all = BTreeMap::<&str, Version<'_>>::new();
    for NodeDiagnostics { name: member, report, diagnostics } in view.diagnostics() {
        let served = served(diagnostics);
        let version = all.entry(&report.version).or_default();
        version.name = &report.version;
        version.served.add(diagnostics, &served.calls);
        version.members.push((member, error_rate(&served.calls)));
        version.members.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    }
    all.into_values().collect()
}

/// The busiest first.
pub(super) fn hottest(view: &ClusterView) -> Vec<Hot<'_>> {
    let mut kinds = BTreeMap::<&str, f64>::new();
    for NodeDiagnostics { diagnostics, .. } in view.diagnostics() {
        for method in &diagnostics.methods {
            *kinds.entry(&method.kind).or_default() += diagnostics.rate(method.calls.total());
        }
    }

    let mut all = Vec::new();
    for NodeDiagnostics { name: member, diagnostics, .. } in view.diagnostics() {
        for HotGrain { grain, calls } in &diagnostics.hottest {
            let per_second = diagnostics.rate(*calls);
            let share = kinds.get(&*grain.kind).map_or(1.0, |kind| (per_second / kind).min(1.0));
            all.push(Hot { grain, member, per_second, share });
        }
    }
    all.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
    all
}

pub(super) fn slowest(view: &ClusterView) -> Value {
    let mut all = Vec::new();
    for node in view.diagnostics() {
        all.extend(node.diagnostics.slowest.iter().map(|call| (node.name, call)));
    }
    all.sort_by_key(|(_, call)| Reverse(call.microseconds));

    let calls = all.into_iter().take(MAX_GRAINS).map(|(member, call)| {
        json!({
            "kind": call.grain.kind,
            "name": call.grain.identity,
            "member": member,
            "method": call.method,
            "ms": call.microseconds as f64 / 1e3,
            "at": time(call.at),
        })
    });
    calls.collect()
}

/// The oldest calls and the oldest steps, oldest first.
pub(super) fn running(view: &ClusterView) -> Vec<Running<'_>> {
    let mut all = Vec::new();
    for NodeDiagnostics { name: member, report, diagnostics } in view.diagnostics() {
        for call in &diagnostics.running {
            all.push(Running { call, member, since: report.at.saturating_sub(call.milliseconds) });
        }
    }
    all.sort_by_key(|it| Reverse(it.call.milliseconds));

    let mut steps = 0;
    let mut calls = 0;
    all.retain(|it| {
        let count = if it.call.step.is_some() { &mut steps } else { &mut calls };
        *count += 1;
        *count <= MAX_GRAINS
    });
    all
}

impl Version<'_> {
    pub(super) fn json(&self) -> Value {
        let calls = self.served.per_second;
        let errors = error_rate(&self.served.calls);
        json!({ "version": self.name, "members": self.members.len(), "calls": calls, "errors": errors })
    }
}

impl Hot<'_> {
    pub(super) fn json(&self) -> Value {
        let Self { grain, member, per_second, share } = self;
        json!({ "kind": grain.kind, "name": grain.identity, "member": member, "calls": per_second, "share": share })
    }
}

impl Running<'_> {
    pub(super) fn json(&self) -> Value {
        json!({
            "kind": self.call.grain.kind,
            "name": self.call.grain.identity,
            "member": self.member,
            "method": self.call.method,
            "step": self.call.step,
            "since": time(self.since),
            "ms": self.call.milliseconds,
        })
    }
}
