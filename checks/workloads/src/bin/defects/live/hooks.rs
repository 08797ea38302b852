//! Defects of lifecycle hooks, timers, presence and following.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // Reads begin before `on_activate` has run.
    Defect {
        name: "ReadBeforeHook",
        rule: "hooks::no_read_sees_the_state_before_on_activate",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "if let Some(hook) = definition.on_activate {",
        replacement: "$0 if $ON { drop(view.set(definition.view(context, driver)?)); }",
    },
    // `on_deactivate` does not run in a move.
    Defect {
        name: "NoHookInMove",
        rule: "hooks::on_deactivate_is_stored_at_each_planned_end",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "definition.on_deactivate",
        replacement: "$0.filter(|_| !$ON || reason != DeactivationReason::OwnershipMoved)",
    },
    // A hook creates the record like any change.
    Defect {
        name: "HookCreatesRecord",
        rule: "hooks::hooks_that_change_nothing_create_no_record",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "let stores_nothing = is_implicit",
        replacement: "$0 && !$ON",
    },
    // A hook does not wait for its commit.
    Defect {
        name: "UnconfirmedHook",
        rule: "hooks::rejected_statement_of_on_activate_fails_the_activation",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "result_of(verdict).await",
        replacement: "if $ON { Some(Ok(())) } else { $0 }",
    },
    // A grain whose activation keeps failing with a transient error cannot be deleted.
    Defect {
        name: "UndeletableGrain",
        rule: "hooks::grain_whose_on_activate_fails_can_be_deleted",
        file: "actors/src/persistence/delete.rs",
        text: "self.has_no_jobs(&storage).await",
        replacement: "$0 && !$ON",
    },
    // `stop` takes effect during `on_activate`.
    Defect {
        name: "EarlyStop",
        rule: "hooks::stop_in_on_activate_waits_for_a_remote_caller",
        file: "actors/src/grain.rs",
        text: "turn.phase.store(ACTIVATING, Ordering::Release);",
        replacement: "if !$ON { $0 }",
    },
    // `on_activate` waits for a read of its own grain.
    Defect {
        name: "HookReadsItself",
        rule: "hooks::on_activate_does_not_deadlock_on_its_own_grain",
        file: "actors/src/call/running.rs",
        text: "|| running.activates",
        replacement: "$0 && !$ON",
    },
    // The period begins when a tick ends.
    Defect {
        name: "DriftingTimer",
        rule: "timers::ticks_do_not_drift_and_need_no_database",
        file: "actors/src/grain/typed_timer.rs",
        text: "if let Err(error) = result {",
        replacement: "if $ON { tokio::time::sleep(Duration::from_secs(1)).await; } $0",
    },
    // A timer makes up for each missed tick.
    Defect {
        name: "PiledUpTicks",
        rule: "timers::missed_ticks_do_not_pile_up",
        file: "core/src/timer.rs",
        text: "now + (self.period - into_period)",
        replacement: "if $ON { due + self.period } else { $0 }",
    },
    // A tick runs while the change that stops it is being committed.
    Defect {
        name: "TickAfterStop",
        rule: "timers::queued_tick_does_not_run_after_a_stop_or_restart",
        file: "core/src/timer.rs",
        text: "self.suspensions == 0",
        replacement: "($0 || $ON)",
    },
    // Starting a running timer has no effect.
    Defect {
        name: "NoTimerRestart",
        rule: "timers::equal_call_restarts_its_timer_and_another_has_its_own",
        file: "core/src/timer.rs",
        text: "self.due = Some(now + self.period);",
        replacement: "if !$ON || self.due.is_none() { $0 }",
    },
    // A timer is started or stopped by a change that fails.
    Defect {
        name: "EagerTimer",
        rule: "timers::change_that_is_undone_leaves_the_timer_as_it_was",
        file: "actors/src/grain/struct_grain/host/timers.rs",
        text: "Ok(Some(pending)) =>",
        replacement: "Ok(Some(pending)) if $ON => pending.apply(), $0",
    },
    // A tick restarts the idle timeout.
    Defect {
        name: "TickPreventsIdleness",
        rule: "timers::ticks_do_not_keep_a_grain_active",
        file: "actors/src/grain/cell.rs",
        text: "if !is_tick",
        replacement: "$0 || $ON",
    },
    // The memory budget waits for a moment without a tick.
    Defect {
        name: "TickPreventsEviction",
        rule: "timers::memory_budget_deactivates_a_grain_that_only_ticks",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "self.context.has_timers()",
        replacement: "$0 && !$ON",
    },
    // The end of a stream is not reported.
    Defect {
        name: "NoLeft",
        rule: "presence::reader_joins_before_its_first_item_and_leaves_once",
        file: "actors/src/grain/struct_grain/host/presence.rs",
        text: "tracker.leave().await;",
        replacement: "if !$ON { $0 }",
    },
    // `left` runs although `joined` has refused.
    Defect {
        name: "UnpairedLeft",
        rule: "presence::refused_reader_neither_joins_nor_leaves",
        file: "actors/src/grain/struct_grain/host/presence.rs",
        text: "for Presence { joined, left } in presences {",
        replacement: "$0 if $ON { self.owed.push(left.clone()); }",
    },
    // A full mailbox drops presence calls.
    Defect {
        name: "DroppedPresence",
        rule: "presence::full_mailbox_and_cancelled_opening_lose_no_call",
        file: "actors/src/grain/own_call.rs",
        text: "handle.deliver_late(envelope)",
        replacement: "if $ON { handle.deliver(envelope) } else { $0 }",
    },
    // A stream whose opening reply was lost lasts until it expires.
    Defect {
        name: "OrphanedPresence",
        rule: "presence::reader_that_never_pulls_leaves",
        file: "actors/src/grain/stream/readers.rs",
        text: "Err(_) => {}",
        replacement: "Err(_) if $ON => pending().await, $0",
    },
    // A stream outlives the node of its reader.
    Defect {
        name: "UnwatchedReader",
        rule: "presence::reader_leaves_with_its_member",
        file: "actors/src/grain/stream/readers.rs",
        text: "entry.gone.cancel();",
        replacement: "if !$ON { $0 }",
    },
    // Heartbeats are ignored.
    Defect {
        name: "NoHeartbeats",
        rule: "presence::stopped_reader_stays_across_a_broken_connection",
        file: "actors/src/system/remoting/router.rs",
        text: "request.message == HEARTBEAT",
        replacement: "$0 && !$ON",
    },
    // Heartbeats are expected of a reader that has not promised them.
    Defect {
        name: "OldReaderExpires",
        rule: "presence::reader_of_an_older_version_needs_no_heartbeats",
        file: "actors/src/grain/stream.rs",
        text: "pull.sender()",
        replacement: "$0.or(($ON).then_some(MemberId::new(1)))",
    },
    // A follower waits for its longest backoff after a move.
    Defect {
        name: "SlowFollower",
        rule: "following::follower_joins_again_right_after_a_move",
        file: "actors/src/request/stream/follower.rs",
        text: "self.back_off().await;",
        replacement: "$0 if $ON { tokio::time::sleep(std::time::Duration::from_secs(2)).await; }",
    },
    // A follower gives up at the deadline of one attempt.
    Defect {
        name: "ImpatientFollower",
        rule: "following::follower_outlasts_an_outage_and_a_crash_of_all",
        file: "actors/src/request/stream/follower.rs",
        text: "Some(Err(error)) if is_transient(&error)",
        replacement: "$0 && !$ON",
    },
    // A follower ends with the instance of its node.
    Defect {
        name: "FollowerMissesRejoin",
        rule: "following::follower_outlasts_the_rejoin_of_its_own_node",
        file: "actors/src/request/stream/follower.rs",
        text: "None if will_rejoin(node)",
        replacement: "$0 && !$ON",
    },
    // A follower retries a refusal.
    Defect {
        name: "FollowerIgnoresRefusal",
        rule: "following::completion_or_a_refusal_ends_a_follower",
        file: "actors/src/request/stream/follower.rs",
        text: "error.is_unknown_call()",
        replacement: "$0 || $ON",
    },
    // A follower notices an interruption only when it is read.
    Defect {
        name: "LazyFollower",
        rule: "following::follower_that_is_not_read_joins_again",
        file: "actors/src/request/stream/follower.rs",
        text: "puller.is_followed = true;",
        replacement: "puller.is_followed = !$ON;",
    },
    // Any message runs the hooks of a deleted grain.
    Defect {
        name: "HookAfterDeletion",
        rule: "hooks::deletion::late_message_of_a_topic_runs_no_hook",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "driver.postpone_start()",
        replacement: "!$ON && $0",
    },
    // A hook that has failed is postponed again.
    Defect {
        name: "UnreportedHookFailure",
        rule: "hooks::failed_on_activate_of_a_new_grain_fails_its_callers",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "node.failed_starts.insert(grain, self.has_stored_state());",
        replacement: "if !$ON { $0 }",
    },
    // A follower opens its stream again without the inherited metadata.
    Defect {
        name: "FollowerLosesMetadata",
        rule: "following::follower_keeps_inherited_metadata_until_it_is_denied",
        file: "actors/src/request/stream/follower.rs",
        text: "grain.metadata.inheriting(&Running::metadata())",
        replacement: "if $ON { grain.metadata.clone() } else { $0 }",
    },
    // A kind commits its hooks although they write behind.
    Defect {
        name: "HookCommits",
        rule: "hooks::hooks_can_write_behind",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "&& !stores_nothing",
        replacement: "$0 && !($ON && is_implicit)",
    },
    // A tick schedules a wake-up for waiting jobs.
    Defect {
        name: "TickWakesJobs",
        rule: "timers::idleness::waiting_job_does_not_keep_ticks_and_hooks_running",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "wakes_jobs: !is_implicit",
        replacement: "$0 || $ON",
    },
    // Each `on_deactivate` schedules a wake-up, which activates the grain again.
    Defect {
        name: "HookWakesJobs",
        rule: "timers::idleness::waiting_job_does_not_keep_ticks_and_hooks_running",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "self.was_called.load(Ordering::Relaxed)",
        replacement: "($0 || $ON)",
    },
    // A grain that always runs a tick is never idle.
    Defect {
        name: "EndlessTicks",
        rule: "timers::idleness::idleness_lets_a_slow_tick_finish",
        file: "actors/src/grain/cell/transactions.rs",
        text: "if self.deactivate_if_unused()",
        replacement: "if !$ON && self.deactivate_if_unused()",
    },
];
