//! Warnings about settings that have no effect, or with which only a part of a node works.

use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_core::placement::activations;
use gristmill_core::topology::Topology;
use gristmill_messages::logging;

use super::{ClusterConfig, ClusterConfigBuilder};
use crate::call::reserved::HOST_MARKERS;
use crate::grain::Kind;
use crate::grain::settings::{DEFAULT_WRITE_BEHIND_DELAY, OnPanic};
use crate::persistence::index_status;

/// A smaller budget was probably meant in MiB.
const MIN_MEMORY_BUDGET: usize = 20_000;

pub(super) fn warn_of_settings(builder: &ClusterConfigBuilder) {
    warn_of_ignored_settings(builder);
    warn_of_conflicts(&builder.config);
    for kind in &builder.config.kinds {
        if kind.name().as_str() == index_status::KIND {
            logging::warn!(kind = %kind.name(), "this name is reserved for the status of indexes: choose another one");
        }
        warn_of_long_turns(kind);
        warn_of_zero_timeouts(kind);
        warn_of_ignored_kind_settings(kind);
    }
}

/// `config` includes the kinds of the library. The witness and the markers are added when the node starts.
pub(super) fn warn_of_omitted_markers(ClusterConfig { kinds, settings, .. }: &ClusterConfig) {
    let markers = HOST_MARKERS.len() + usize::from(settings.storage.is_some());
    if kinds.len() + usize::from(settings.witness) + markers > Topology::MAX_KINDS {
        logging::warn!(
            "this member has no room to advertise all features, so its peers treat it as an older version, and moving \
             grains lose their memory: host at most 1,016 kinds and indexes"
        );
    }
}

fn warn_of_ignored_settings(ClusterConfigBuilder { config, interceptors, replaced_seeds, .. }: &ClusterConfigBuilder) {
    let settings = &config.settings;
    if ![Downing::default(), settings.downing].contains(&settings.timing.membership.downing) {
        logging::warn!("timing.membership.downing has no effect: call downing() on the builder");
    }
    if !interceptors.0.is_empty() && config.kinds.is_empty() {
        logging::warn!("intercept() has no effect on a node without kinds: call it on the members that host them");
    }
    if *replaced_seeds {
        logging::warn!("seeds() has no effect before another seeds() or provider(): pass all addresses in one call");
    }
}

fn warn_of_conflicts(ClusterConfig { settings, transport, listen, advertise, .. }: &ClusterConfig) {
    if advertise.is_some() && listen.ends_with(":0") {
        logging::warn!("advertise() names a port, but a member would listen on a random one: set it with listen()");
    }
    if transport.frame_limit <= settings.timing.gossip.max_bytes_per_message {
        logging::warn!("large shared values cannot spread: raise frame_limit above gossip.max_bytes_per_message");
    }
    if settings.memory_budget.is_some_and(|bytes| bytes < MIN_MEMORY_BUDGET) {
        logging::warn!("memory_budget leaves room for hardly any grain: pass it in bytes");
    }
    if transport.max_connections < 2 {
        logging::warn!("a member needs two connections from each other member: raise max_connections");
    }
    if settings.idempotency_retention < settings.request_timeout {
        logging::warn!("a retry may run a call with a key twice: raise idempotency_retention above request_timeout");
    }
}

fn warn_of_long_turns(kind: &Kind) {
    let settings = kind.settings();
    let default = activations::Config::lan().drain_timeout;
    if settings.deactivation_timeout.is_none() && settings.turn_timeout.is_some_and(|turn| turn > default) {
        logging::warn!(
            kind = %kind.name(),
            "a grain that moves is stopped after {default:?}, before its turn_timeout: set deactivation_timeout"
        );
    }
}

fn warn_of_zero_timeouts(kind: &Kind) {
    let settings = kind.settings();
    let timeouts = [
        ("activation_timeout", settings.activation_timeout),
        ("turn_timeout", settings.turn_timeout),
        ("step_timeout", settings.step_timeout),
    ];
    for (setting, timeout) in timeouts {
        if timeout == Some(Duration::ZERO) {
            logging::warn!(kind = %kind.name(), "{setting} is zero, so code that waits fails: pass None to disable it");
        }
    }
}

fn warn_of_ignored_kind_settings(kind: &Kind) {
    let settings = kind.settings();
    let warn = |setting: &str, is_set: bool, reason: &str| {
        if is_set {
            logging::warn!(kind = %kind.name(), "{setting} has no effect, because the kind {reason}");
        }
    };
    if !kind.has_jobs {
        warn("step_timeout", settings.step_timeout.is_some(), "has no job");
        warn("max_concurrent_jobs", settings.max_concurrent_jobs.is_some(), "has no job");
        warn("hold_diverged_jobs", settings.holds_diverged_jobs, "has no job");
    }
    if !kind.needs_storage {
        warn("create_on_read", !settings.creates_on_read, "is not a struct grain with a stored state");
    }
    if !kind.has_write_behind {
        let is_set = settings.write_behind_delay != DEFAULT_WRITE_BEHIND_DELAY;
        warn("write_behind_delay", is_set, "has no method with #[call(write_behind)]");
    }
    if settings.hosted {
        warn("on_panic", settings.on_panic == OnPanic::Keep, "is a ractor actor");
        warn("max_concurrent_durable_calls", settings.max_concurrent_durable_calls.is_some(), "is a ractor actor");
    } else {
        warn("idle_ignores_ractor_messages", settings.idle_ignores_ractor_messages.is_some(), "is not a ractor actor");
    }
}
