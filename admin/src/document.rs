//! The JSON documents that the dashboard and the CLI read, built from a [`ClusterView`]. See `docs/admin.md`.
//!
//! Human-readable messages are composed here, so that both front ends show the same text. Programs depend on the
//! fields: add new ones, but never change existing ones.

mod activity;
mod calls;
mod data;
mod events;
mod format;
mod grain;
mod job;
mod kinds;
mod members;
mod problems;
mod queue;
mod storage;
mod value;
mod work;

use serde_json::{Value, json};

use self::calls::DurableCalls;
pub(crate) use self::calls::{STATUSES, call, status_name};
pub(crate) use self::data::{counts, data};
pub(crate) use self::events::{Repeats, events};
use self::format::level;
pub(crate) use self::format::{capitalized, count, time};
pub(crate) use self::grain::grain;
pub(crate) use self::job::step;
pub(crate) use self::kinds::history;
use self::problems::Facts;
pub(crate) use self::queue::{limit_name, queue};
use self::storage::Storage;
use crate::view::ClusterView;

/// The maximum number of events in the cluster document.
const MAX_EVENTS: usize = 50;

pub(crate) fn cluster(name: &str, view: &ClusterView) -> Value {
    let members = members::all(view);
    let (kinds, all) = kinds::all(view);
    let storage = Storage::of(view.diagnostics());
    let calls = DurableCalls::of(view);
    let versions = activity::versions(view);
    let hottest = activity::hottest(view);
    let running = activity::running(view);

    let facts = Facts {
        view,
        members: &members,
        kinds: &kinds,
        storage: storage.as_ref(),
        calls: calls.as_ref(),
        versions: &versions,
        hottest: &hottest,
        running: &running,
    };
    let problems = facts.problems();
    let unchecked = facts.unchecked();

    json!({
        "at": time(view.at),
        "cluster": name,
        "seen_by": view.seen_by,
        "level": problems.first().map_or("well", |worst| level(worst.level)),
        "headline": problems::headline(&problems, unchecked.is_empty(), &members),
        "problems": problems::json(&problems),
        "unchecked": unchecked,
        "members": members.iter().filter(|row| !row.is_client()).map(members::Row::json).collect::<Value>(),
        "clients": members.iter().filter(|row| row.is_client()).map(members::Row::json).collect::<Value>(),
        "all": all.json(view),
        "kinds": kinds.iter().map(|kind| kind.json(view)).collect::<Value>(),
        "versions": versions.iter().map(activity::Version::json).collect::<Value>(),
        "storage": storage.as_ref().map(Storage::json),
        "durable_calls": calls.as_ref().map(DurableCalls::json),
        "hottest": hottest.iter().take(activity::MAX_GRAINS).map(activity::Hot::json).collect::<Value>(),
        "slowest": activity::slowest(view),
        "running": running.iter().map(activity::Running::json).collect::<Value>(),
        "events": events(view, MAX_EVENTS, Repeats::Folded),
    })
}
