//! Queues of jobs that nobody has meant to stop.

use gristmill::ClusterIdentity;
use gristmill::report::Level;
use gristmill::report::internal::{Binding, QueueGroup};

use super::problem::{About, Facts, Problem};
use crate::document::format::count;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    facts.calls.into_iter().flat_map(|calls| &calls.summary.queues).filter_map(blocked).collect()
}

fn blocked(group: &QueueGroup) -> Option<Problem> {
    let (level, effect) = match group.binding() {
        Binding::LimitFailed => (
            Level::Error,
            "The method job_limit panics, or the name of a queue does not decode as the type that it takes. Fix the \
             method, or discard the jobs.",
        ),
        Binding::Crashed => (
            Level::Error,
            "Several jobs of one queue have crashed their processes, so it was paused. Fix the cause and resume the \
             queue, or discard its jobs.",
        ),
        Binding::OpenJobs => (
            Level::Warning,
            "A queue has as many jobs that wait or fail as its grain can keep open, so its others start only as these \
             end. If they fail, fix their error. If they sleep, schedule a second job instead of a long sleep.",
        ),
        _ => return None,
    };
    // A grain whose own limit has failed may have only open jobs.
    let queues = count(group.queues.max(1), "blocked queue");
    let text = format!("has {queues} with {}", count(group.length, "queued job"));
    let problem = match &*group.kind {
        "" => Problem::new(level, "blocked_queues", About::Storage, text + " of other kinds"),
        kind => {
            let grain = ClusterIdentity::new(kind, &group.name);
            Problem::new(level, "blocked_queues", About::Kind(kind), text).see(Some(&grain))
        }
    };
    Some(problem.since((group.since > 0).then_some(group.since)).effect(effect))
}
