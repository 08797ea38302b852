//! Problems of nodes, and what follows from them.

use gristmill::report::internal::{BrokenLink, Withdrawal, event_text, has_witness};
use gristmill::report::{Level, NodeReport, kinds};
use gristmill::{Member, Unhealthy};

use super::problem::{About, Facts, Problem, RECENT_WINDOW};
use super::symptom::Symptom;
use crate::document::format::count;
use crate::document::members::{NodeState, Row, withdrawal};
use crate::document::storage::StorageState;
use crate::view::ClusterView;

/// The shortest pause that counts as a problem, in milliseconds.
const LONG_PAUSE: u64 = 1_000;

/// A member that dies this soon after another has joined, in milliseconds, may have been its predecessor.
const REPLACEMENT_WINDOW: u64 = 30_000;

const NO_HOSTS: &str = "No other member hosts grains, so all calls fail until one starts. Stored data is not affected.";

/// Members that are lost.
pub(super) fn outages(facts: &Facts<'_>) -> Vec<Problem> {
    let view = facts.view;
    let mut all =
        Vec::from_iter(facts.members.iter().filter_map(|row| lost_node(facts, row)).chain(last_member(facts)));
    if !facts.members.iter().any(Row::hosts) {
        let own = view.nodes.get(&view.seen_by).and_then(|node| node.report.diagnostics.as_ref());
        let problem =
            Problem::new(Level::Error, "no_hosts", About::Member(&view.seen_by), "finds no member that hosts grains");
        let effect = "All calls fail. Start a member, or resume hosting on a drained one.";
        all.push(
            problem.since(own.and_then(|own| own.topology_since)).effect(effect).explains([Symptom::of_cluster()]),
        );
    }
    all
}

/// What nodes report about themselves.
pub(super) fn warnings(facts: &Facts<'_>) -> Vec<Problem> {
    let links = facts.view.reports().filter_map(|(name, node)| broken_link(facts, name, &node.report));
    facts.view.reports().flat_map(|(name, node)| reported(facts.view, name, &node.report)).chain(links).collect()
}

fn lost_node(facts: &Facts<'_>, row: &Row<'_>) -> Option<Problem> {
    let new = |level, condition, text| Problem::new(level, condition, About::Member(row.name), text).since(row.since);
    let silent = |level| new(level, "not_responding", "is not responding");
    Some(match row.state {
        NodeState::Suspect | NodeState::Silent => match (row.member.and_then(|_| cluster_stops(facts)), row.hosts()) {
            (Some(effect), _) => silent(Level::Error).effect(effect),
            (None, true) => silent(Level::Error).effect(format!(
                "Calls to its grains wait or time out until it responds or is declared dead. {}",
                takeover(facts, row)
            )),
            (None, false) => silent(Level::Warning).effect("It owns no grains."),
        },
        NodeState::Dead => new(Level::Warning, "dead", "is dead").effect(takeover(facts, row)),
        NodeState::Draining | NodeState::Leaving | NodeState::Joining | NodeState::Drained | NodeState::Up => {
            return None;
        }
    })
}

/// The members of the topology that respond.
fn survivors<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a Member> + Clone {
    let responds = |row: &&Row<'_>| !matches!(row.state, NodeState::Suspect | NodeState::Silent | NodeState::Dead);
    facts.members.iter().filter(responds).filter_map(|row| row.member)
}

/// Says why the members that respond will not take over from those that do not, if that is so.
fn cluster_stops(facts: &Facts<'_>) -> Option<&'static str> {
    let all = facts.view.topology.members();
    let mut survivors = survivors(facts);
    let left = survivors.clone().count();
    if left == 0 {
        return Some(
            "No member responds to this node, so all its calls fail. Check the network, or start the members.",
        );
    }
    if all.iter().all(has_witness) {
        return facts.storage.filter(|storage| storage.state == StorageState::Down).map(|_| {
            "The witness is unavailable too, so no member can take over: all of them pause until one of the two is back."
        });
    }

    let oldest = all.iter().map(|member| member.id).min();
    let is_majority = 2 * left > all.len() || 2 * left == all.len() && survivors.any(|it| Some(it.id) == oldest);
    let needs_majority = facts.view.diagnostics().all(|member| member.diagnostics.needs_majority);
    (needs_majority && !is_majority).then_some(
        "The members that respond are not a majority, so they cannot take over. Unless it responds within seconds they \
         stop too, and all calls fail until the members are started again. A witness prevents this.",
    )
}

/// Says where the grains of a lost member activate.
fn takeover(facts: &Facts<'_>, lost: &Row<'_>) -> String {
    let hosts = Vec::from_iter(survivors(facts).filter(|member| kinds(member).next().is_some()));
    let others = match &*hosts {
        [] => return NO_HOSTS.into(),
        [only] => format!("{}, the only member left to host them", only.address),
        hosts => format!("the {}", count(hosts.len() as u64, "other member")),
    };
    let hosted = lost.node.map(|node| &*node.kinds).unwrap_or_default();
    if hosted.is_empty() {
        return format!("Its grains activate on {others}, unless it was the only host of their kind.");
    }

    let has_host = |kind: &str| hosts.iter().any(|member| member.kinds.contains(kind));
    let orphans: Vec<_> = hosted.iter().map(String::as_str).filter(|kind| !has_host(kind)).collect();
    if orphans.is_empty() {
        format!("Its grains activate on {others}.")
    } else {
        format!("No other member hosts {}, so these calls fail until one starts.", orphans.join(", "))
    }
}

/// A dead member is forgotten after its quarantine, but the loss of all redundancy stays a problem.
fn last_member(facts: &Facts<'_>) -> Option<Problem> {
    let mut members = facts.members.iter().filter(|row| !row.is_client());
    let only = members.next()?;
    if only.state != NodeState::Up || members.next().is_some() {
        return None;
    }

    let mut changes = facts.view.events.newest_first().map(|event| &event.note);
    let last = changes.find(|note| [event_text::DEAD, event_text::JOINED].contains(&&*note.text))?;
    if last.text != event_text::DEAD || last.at <= only.since? + REPLACEMENT_WINDOW {
        return None;
    }

    let effect = format!("{} has died and was not replaced. If this member fails too, all calls fail.", last.about);
    let problem = Problem::new(Level::Warning, "last_member", About::Member(only.name), "is the only member left");
    Some(problem.since(last.at).effect(effect))
}

fn reported(view: &ClusterView, who: &str, report: &NodeReport) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut add = |level, condition, text: &str, since: Option<u64>, effect: &str| {
        all.push(Problem::new(level, condition, About::Member(who), text).since(since).effect(effect));
    };

    if let Some(why) = &report.isolated {
        let effect = format!("Its calls fail, but the rest of the cluster may be healthy: {why}.");
        add(Level::Error, "isolated", "is isolated", view.logged_at(who, event_text::ISOLATED), &effect);
    }

    let mut warnings = report.warnings.clone();
    warnings.retain(|warning| broken_links(report).all(|link| *warning != link.to_string()));
    if let Some(withdrawal @ Withdrawal { address, since, .. }) = withdrawal(report) {
        let effect = withdrawal_effect(withdrawal);
        add(Level::Warning, "withdrawn", &format!("has withdrawn as member {address}"), Some(*since), &effect);
        let as_warning = Unhealthy::Withdrawn(withdrawal.explanation()).to_string();
        warnings.retain(|warning| *warning != as_warning);
    }

    if report.held > 0 {
        let effect = format!("{} cannot activate until the previous owner has finished.", count(report.held, "grain"));
        let since = view.logged_at(who, event_text::HANDOVER_PENDING);
        add(Level::Warning, "handover", "is waiting for a handover", since, &effect);
    }

    let pause = report.pauses;
    if pause.last >= LONG_PAUSE && report.at < pause.at + RECENT_WINDOW {
        let effect = "Its calls were delayed. Check its CPU limit, and look for code that blocks its threads.";
        add(
            Level::Warning,
            "stalled",
            &format!("stalled for {:.1} s", pause.last as f64 / 1e3),
            Some(pause.at),
            effect,
        );
    }
    all.extend(configuration(who, report, &warnings));
    all
}

fn withdrawal_effect(Withdrawal { reason, has_broken_link, .. }: &Withdrawal) -> String {
    if *has_broken_link {
        return format!(
            "Its link with {reason} is broken, so the other members host its grains. Check the network between them; \
             it then rejoins by itself."
        );
    }
    format!(
        "It cannot use the storage backend, so the other members host its grains. Check its network, credentials and \
         connection pool; it then rejoins by itself. Last error: {reason}"
    )
}

fn broken_links(report: &NodeReport) -> impl Iterator<Item = &BrokenLink> {
    report.diagnostics.iter().flat_map(|diagnostics| &diagnostics.broken_links)
}

/// A peer that does not respond to anyone is a problem of its own.
fn broken_link(facts: &Facts<'_>, who: &str, report: &NodeReport) -> Option<Problem> {
    let responds =
        |link: &&BrokenLink| link.relay.is_some() || survivors(facts).any(|it| it.address.as_str() == link.peer);
    let links: Vec<_> = broken_links(report).filter(responds).collect();
    let oldest = links.iter().min_by_key(|link| link.since)?;
    let peers: Vec<_> = links.iter().map(|link| link.peer.as_str()).collect();
    let (level, effect) = if links.iter().all(|link| link.relay.is_some()) {
        (Level::Warning, "Another member relays its calls to the grains there, but one-way messages fail.")
    } else {
        (Level::Error, "Its calls to the grains there fail.")
    };
    let text = format!("cannot reach {}", peers.join(", "));
    let effect = format!("{effect} Check the network between them. Last error: {}", oldest.error);
    Some(Problem::new(level, "broken_link", About::Member(who), text).since(oldest.since).effect(effect))
}

fn configuration(who: &str, report: &NodeReport, warnings: &[String]) -> Option<Problem> {
    if warnings.is_empty() {
        return None;
    }
    let lacks_only_witness = warnings.len() == 1 && report.diagnostics.as_ref().is_some_and(|it| it.lacks_witness);
    let problem = Problem::new(Level::Warning, "configuration", About::Member(who), "has a configuration warning");
    Some(problem.effect(warnings.join("; ")).symptoms(lacks_only_witness.then(Symptom::of_cluster)))
}
