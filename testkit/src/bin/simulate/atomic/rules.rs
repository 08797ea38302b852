//! The rules A1 to A9 of `docs/internals/workloads.md`.
//!
//! An exception depends only on the injected faults and the stored deletions, and never on an event of a node.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::internal::{Action, Host, Violation};

use super::plan::{BUSY_TIME, Call, Theme};
use super::timeline::{Snapshot, StoredAttempt, Timeline};
use super::trace::{Execution, Moment, Read, Reply, Request, RequestId, Trace};

/// Far longer than any message or commit takes without a fault, and shorter than any wait limit.
const MAX_PAUSE: Duration = Duration::from_millis(200);

type Verdict = Result<(), String>;
type Rule = fn(&Trace, &Timeline) -> Verdict;

const RULES: &[(&str, Rule)] = &[
    ("A1", attempt_is_stored_whole),
    ("A1", only_changes_create_records),
    ("A2", parts_ran_on_the_replaced_states),
    ("A3", answer_rests_on_one_instant),
    ("A4", reply_says_what_is_stored),
    ("A5", call_takes_effect_once),
    ("A5", refusal_is_the_only_answer),
    ("A5", key_is_bound_to_its_arguments),
    ("A6", read_sees_acknowledged_calls),
    ("A7", read_sees_applied_parts),
    ("A8", healthy_calls_make_progress),
    ("A9", busy_grain_blocks_no_other),
    ("A9", calls_are_answered_without_faults),
];

macro_rules! ensure {
    ($condition:expr, $($message:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)*));
        }
    };
}

/// The first violation of each rule.
pub(super) fn check(trace: &Trace, timeline: &Timeline) -> impl Iterator<Item = Violation> {
    RULES
        .iter()
        .filter_map(|(name, rule)| Some(Violation { rule: (*name).into(), message: rule(trace, timeline).err()? }))
}

fn attempt_is_stored_whole(trace: &Trace, timeline: &Timeline) -> Verdict {
    for attempt in &timeline.attempts {
        let call = trace.call_of(attempt.request);
        ensure!(attempt.changes.len() == call.changed_grains().count(), "{attempt:?} is a fraction of {call:?}");
    }
    Ok(())
}

fn only_changes_create_records(_: &Trace, timeline: &Timeline) -> Verdict {
    ensure!(timeline.empty_records.is_empty(), "these records have no state: {:?}", timeline.empty_records);
    Ok(())
}

fn parts_ran_on_the_replaced_states(trace: &Trace, timeline: &Timeline) -> Verdict {
    for attempt in &timeline.attempts {
        let before = timeline.before(attempt);
        for change in attempt.changes.iter().map(|change| &trace[*change]) {
            ensure!(has_seen(change, before), "{attempt:?} has the outdated {change:?}");
        }
        // Without a reply, the executions of the reads may be those of any attempt.
        for grain in trace.call_of(attempt.request).grains() {
            let mut executions = trace.executions_of(attempt.request, grain);
            let is_current = executions.any(|it| it.at < attempt.at && has_seen(it, before));
            ensure!(is_current, "{attempt:?} has not seen the state of {grain:?}");
        }
    }
    for request in &trace.requests {
        if let Reply::Returned(results) = &request.reply
            && let Some(attempt) = timeline.attempt_with(results)
        {
            let is_current = results.iter().all(|result| has_seen(&trace[*result], timeline.before(attempt)));
            ensure!(is_current, "{request:?} has a result that is outdated in {attempt:?}");
        }
    }
    Ok(())
}

fn answer_rests_on_one_instant(trace: &Trace, timeline: &Timeline) -> Verdict {
    for request in trace.requests.iter().filter(|request| request.call.is_atomic) {
        let has_instant = match &request.reply {
            Reply::Returned(results) if !request.call.has_change() => {
                let is_seen = |snapshot| results.iter().all(|result| has_seen(&trace[*result], snapshot));
                timeline.during(request.period.clone()).iter().any(is_seen)
            }
            Reply::Refused(refusal) => {
                let refusal = &trace[*refusal];
                let period = trace[refusal.request].period.start..request.period.end;
                timeline.during(period).iter().any(|snapshot| explains_refusal(trace, refusal, snapshot))
            }
            _ => true,
        };
        ensure!(has_instant, "no instant explains {request:?}");
    }
    Ok(())
}

fn reply_says_what_is_stored(trace: &Trace, timeline: &Timeline) -> Verdict {
    for request in trace.requests.iter().filter(|request| request.call.has_change()) {
        match &request.reply {
            Reply::Returned(results) => {
                let attempt = timeline.attempt_with(results).filter(|attempt| attempt.at < request.period.end);
                ensure!(
                    attempt.is_some_and(|it| is_same_call(trace, it.request, request.id)),
                    "{request:?} is not stored"
                );
                let is_ordered = results.iter().map(|result| trace[*result].grain).eq(request.call.grains());
                ensure!(is_ordered, "{request:?} has its results in another order");
            }
            Reply::Unknown => {}
            reply => {
                for attempt in timeline.attempts.iter().filter(|attempt| attempt.request == request.id) {
                    let is_new_answer = reply.is_final() && is_forgotten(trace, timeline, attempt, request.period.end);
                    ensure!(is_new_answer, "{request:?} has {attempt:?}");
                }
            }
        }
    }
    Ok(())
}

fn call_takes_effect_once(trace: &Trace, timeline: &Timeline) -> Verdict {
    for (index, first) in timeline.attempts.iter().enumerate() {
        for second in timeline.attempts[index + 1..].iter().filter(|it| is_same_call(trace, it.request, first.request))
        {
            ensure!(is_forgotten(trace, timeline, first, second.at), "{second:?} repeats {first:?}");
        }
    }
    Ok(())
}

fn refusal_is_the_only_answer(trace: &Trace, timeline: &Timeline) -> Verdict {
    let refused = || trace.requests.iter().filter_map(|request| Some((request, refusal_of(trace, request)?)));
    for (request, refusal) in refused().filter(|(request, _)| request.call.has_change()) {
        // Only the grain that is visited first is certain to store a refusal.
        let first = request.call.grains().min();
        let is_lost = |until| first.is_some_and(|first| timeline.is_deleted(first, refusal.at..until));

        for attempt in timeline.attempts.iter().filter(|it| is_same_call(trace, it.request, request.id)) {
            let is_excused = is_lost(attempt.at) || is_forgotten(trace, timeline, attempt, request.period.end);
            ensure!(is_excused, "{request:?} is refused despite {attempt:?}");
        }
        for (other, later) in refused().filter(|(other, _)| is_same_call(trace, other.id, request.id)) {
            ensure!(later.at <= refusal.at || is_lost(other.period.end), "{request:?} differs from {other:?}");
        }
    }
    Ok(())
}

fn key_is_bound_to_its_arguments(trace: &Trace, timeline: &Timeline) -> Verdict {
    for request in trace.requests.iter().filter(|request| request.call.key.is_some() && request.reply.is_final()) {
        let owner = request.call.parts[0].grain;
        let is_other = |call: &Call| call.key == request.call.key && !call.is_duplicate_of(&request.call);
        let earlier =
            timeline.attempts.iter().rfind(|it| it.at < request.period.start && is_other(trace.call_of(it.request)));
        if earlier.is_none_or(|attempt| !timeline.is_deleted(owner, attempt.at..request.period.end)) {
            ensure!((request.reply == Reply::ReusedKey) == earlier.is_some(), "{request:?} follows {earlier:?}");
        }
    }
    Ok(())
}

fn read_sees_acknowledged_calls(trace: &Trace, timeline: &Timeline) -> Verdict {
    for read in &trace.reads {
        ensure!(is_stored_since(timeline, read, Moment::default()), "{read:?} sees a state that is not stored");
        for request in trace.requests.iter().filter(|request| request.period.end < read.period.start) {
            if let Reply::Returned(results) = &request.reply
                && request.call.grains().any(|grain| grain == read.grain)
                && let Some(attempt) = timeline.attempt_with(results)
            {
                ensure!(is_stored_since(timeline, read, attempt.at), "{read:?} misses {request:?}");
            }
        }
    }
    Ok(())
}

fn read_sees_applied_parts(trace: &Trace, timeline: &Timeline) -> Verdict {
    for attempt in timeline.attempts.iter().filter(|attempt| trace.call_of(attempt.request).is_atomic) {
        let parts = attempt.changes.iter().map(|change| &trace[*change]);
        for part in parts.filter(|part| !may_be_evicted(timeline, part.host, part.at..attempt.at)) {
            for read in trace.reads.iter().filter(|read| read.grain == part.grain && attempt.at < read.period.start) {
                ensure!(is_stored_since(timeline, read, attempt.at), "{read:?} misses {attempt:?}");
            }
        }
    }
    Ok(())
}

/// Calls that wait for each other in a cycle stall until a wait limit.
fn healthy_calls_make_progress(trace: &Trace, _: &Timeline) -> Verdict {
    for request in requests_in(trace, Theme::Contention) {
        let replies = trace.requests.iter().map(|other| other.period.end);
        let progress = trace.executions.iter().map(|execution| execution.at).chain(replies);
        let mut moments: Vec<_> = progress.filter(|at| request.period.contains(at)).collect();
        moments.extend([request.period.start, request.period.end]);
        moments.sort();
        for pair in moments.windows(2) {
            ensure!(pair[1].time < pair[0].time + MAX_PAUSE, "{request:?} waits, and nothing runs during {pair:?}");
        }
    }
    Ok(())
}

fn busy_grain_blocks_no_other(trace: &Trace, _: &Timeline) -> Verdict {
    for request in requests_in(trace, Theme::BusyGrain).filter(|request| !request.call.is_atomic) {
        let limit = request.period.start.time + request.call.parts[0].duration + BUSY_TIME / 2;
        ensure!(request.period.end.time < limit, "{request:?} waits for another grain");
    }
    Ok(())
}

/// After its recovery, a round retries each call with a key, and changes all its grains.
fn calls_are_answered_without_faults(trace: &Trace, _: &Timeline) -> Verdict {
    for round in &trace.rounds {
        let start = if round.theme == Theme::Faults { round.steps.end } else { round.steps.start };
        for request in trace.requests_during(start..round.end) {
            ensure!(request.reply.is_final(), "{request:?} has no answer");
        }
    }
    Ok(())
}

fn requests_in(trace: &Trace, theme: Theme) -> impl Iterator<Item = &Request> {
    let rounds = trace.rounds.iter().filter(move |round| round.theme == theme);
    rounds.flat_map(|round| trace.requests_during(round.steps.clone()))
}

fn refusal_of<'a>(trace: &'a Trace, request: &Request) -> Option<&'a Execution> {
    if let Reply::Refused(refusal) = request.reply { Some(&trace[refusal]) } else { None }
}

fn has_seen(execution: &Execution, snapshot: &Snapshot) -> bool {
    execution.found == snapshot.state_of(execution.grain)
}

/// Whether the part that has refused, and the parts before it, have seen this snapshot.
fn explains_refusal(trace: &Trace, refusal: &Execution, snapshot: &Snapshot) -> bool {
    let mut earlier = trace.call_of(refusal.request).grains().filter(|grain| *grain < refusal.grain);
    let fits = |execution: &Execution| execution.at < refusal.at && has_seen(execution, snapshot);
    has_seen(refusal, snapshot) && earlier.all(|grain| trace.executions_of(refusal.request, grain).any(fits))
}

fn is_stored_since(timeline: &Timeline, read: &Read, since: Moment) -> bool {
    timeline.during(since..read.period.end).iter().any(|snapshot| snapshot.state_of(read.grain) == read.found)
}

fn is_same_call(trace: &Trace, one: RequestId, other: RequestId) -> bool {
    one == other || trace.call_of(one).is_duplicate_of(trace.call_of(other))
}

/// Whether all grains of a call were deleted, so that a duplicate runs as a new call.
fn is_forgotten(trace: &Trace, timeline: &Timeline, attempt: &StoredAttempt, until: Moment) -> bool {
    let call = trace.call_of(attempt.request);
    call.key.is_some() && call.grains().all(|grain| timeline.is_deleted(grain, attempt.at..until))
}

/// Whether a fault may have let another member activate the grains of this host, without its cooperation.
fn may_be_evicted(timeline: &Timeline, host: Option<Host>, period: Range<Moment>) -> bool {
    timeline.faults.iter().any(|(at, fault)| {
        let is_affected = match fault.action {
            Action::Crash | Action::CrashAfterCommit | Action::Stall | Action::Disconnect => {
                host == Some(Host::Member(fault.member))
            }
            // Either side may lose.
            Action::Partition | Action::CutLink => true,
            _ => false,
        };
        is_affected && *at < period.end && period.start.time <= at.time + fault.duration
    })
}
