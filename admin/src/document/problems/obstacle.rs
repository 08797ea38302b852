//! Why a grain cannot run at all.

use gristmill::ClusterIdentity;
use gristmill::report::Outcome;

use super::problem::Facts;

/// Returns a sentence to append to the effect of a problem, if the grain has no host or does not activate.
pub(super) fn obstacle(facts: &Facts<'_>, grain: &ClusterIdentity) -> Option<String> {
    let is_hosted = facts.view.topology.members().iter().any(|member| member.kinds.contains(&*grain.kind));
    if !is_hosted && !grain.kind.is_empty() {
        return Some(" No member hosts this kind.".into());
    }

    // A member reports only its latest failures, so those of another grain of the kind count too.
    let kind = facts.kinds.iter().find(|kind| kind.name == grain.kind)?;
    let recent = kind.failures.iter().filter(|(node, it)| facts.is_recent(node, it)).map(|(_, it)| it);
    let activations = recent.filter(|it| it.method.is_empty() && it.outcome() == Outcome::NotDelivered);
    let failure = activations.min_by_key(|it| it.grain != *grain)?;
    Some(format!(" {} cannot activate: {}", failure.grain, failure.text))
}
