//! Compares the settings that must match on all members. Each member gossips its own as `name=value` lines.
//!
//! A mismatch is only reported, because it occurs during every rolling restart that changes a setting.

use std::collections::BTreeMap;
use std::sync::Arc;

use gristmill_core::gossip::{GossipValue, SETTINGS};

use crate::cluster::config::ClusterConfig;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::telemetry::event::ClusterEvent;

/// The names and value formats are part of the protocol. A name that one side lacks is not compared.
pub(super) fn shared_settings(config: &ClusterConfig) -> String {
    let settings = &config.settings;
    let membership = &config.settings.timing.membership;
    let transport = &config.transport;
    macro_rules! lines {
        ($($of:ident: $($name:ident),*;)*) => {
            [$($(format!("{}={:?}", stringify!($name), $of.$name),)*)*].join("\n")
        };
    }
    lines! {
        settings: downing, witness, idempotency_retention;
        membership: probe_interval, probe_timeout, indirect_probes, suspicion_multiplier, suspicion_stretch;
        membership: isolated_after, halt_at_one_in, halt_above, gossip_interval, quarantine_ttl, max_members;
        transport: frame_limit, window;
    }
}

/// Reports members with different settings, for as long as the node runs.
pub(super) async fn compare_settings(node: Arc<Node>, own: String) {
    let gossip = ClusterContext::new(Arc::clone(&node)).gossip();
    let Ok(mut changes) = gossip.subscribe::<String>(SETTINGS).await else { return };
    // Fails if the node has stopped.
    drop(gossip.write(SETTINGS, Some(GossipValue::of(&own))).await);
    while changes.next().await.is_some()
        && let Ok(all) = gossip.get::<String>(SETTINGS).await
    {
        let others = all.into_iter().filter_map(|(member, other)| Some((member, differences(&own, &other)?)));
        let others: Arc<BTreeMap<_, _>> = Arc::new(others.collect());
        let before = node.checks.replace_other_settings(Arc::clone(&others));
        for (member, differences) in others.iter().filter(|(member, _)| !before.contains_key(member)) {
            node.telemetry.event(ClusterEvent::OtherSettings { member: *member, differences: differences.clone() });
        }
    }
}

fn differences(own: &str, other: &str) -> Option<String> {
    if own == other {
        return None;
    }
    let other: BTreeMap<_, _> = other.lines().filter_map(|line| line.split_once('=')).collect();
    let differs = |(name, here)| {
        other.get(name).filter(|there| **there != here).map(|there| format!("{name} is {there} there and {here} here"))
    };
    own.lines().filter_map(|line| line.split_once('=')).filter_map(differs).reduce(|all, next| all + ", " + &next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_defaults_never_change() {
        let defaults = "downing=KeepMajority witness=false idempotency_retention=86400s \
            probe_interval=1s probe_timeout=500ms indirect_probes=3 \
            suspicion_multiplier=4 suspicion_stretch=6 isolated_after=5s halt_at_one_in=3 halt_above=3 \
            gossip_interval=200ms quarantine_ttl=60s max_members=10000 frame_limit=16777216 window=16384";
        assert_eq!(shared_settings(&ClusterConfig::builder("shop").build().unwrap()).replace('\n', " "), defaults);
    }

    #[test]
    fn unknown_settings_are_not_compared() {
        assert_eq!(differences("a=1\nb=2", "a=1\nc=3"), None);
        assert_eq!(differences("a=1\nb=2", "b=3").as_deref(), Some("b is 3 there and 2 here"));
    }
}
