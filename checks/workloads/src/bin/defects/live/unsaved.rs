//! Defects in the move of unsaved state.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // The successor does not expect the flush in doubt to be applied.
    Defect {
        name: "ForgottenDoubt",
        rule: "unsaved::commits::flush_in_doubt_may_be_applied_after_the_move",
        file: "core/src/transaction/write_behind/parked.rs",
        text: "self.in_doubt.contains(&found)",
        replacement: "$0 && !$ON",
    },
    // The successor replaces any version.
    Defect {
        name: "UnconditionalFlush",
        rule: "unsaved::commits::newer_state_is_kept_and_the_loss_is_counted",
        file: "core/src/transaction/write_behind/parked.rs",
        text: "is_unchanged || was_in_doubt",
        replacement: "$0 || $ON",
    },
    // The successor loads the state after a commit that has timed out.
    Defect {
        name: "SkipAfterTimeout",
        rule: "unsaved::commits::successor_retries_until_the_state_is_stored",
        file: "actors/src/persistence/parked_flush.rs",
        text: "attempts = attempts.saturating_add(1);",
        replacement: "$0 if $ON && matches!(error, Failed(_)) { return; }",
    },
    // The successor takes its own commit for that of another writer.
    Defect {
        name: "OwnFlushIsForeign",
        rule: "unsaved::commits::successor_recognizes_its_own_commit",
        file: "core/src/transaction/write_behind/parked.rs",
        text: "found != Some(version)",
        replacement: "$0 || $ON",
    },
    // The successor hides a conflict.
    Defect {
        name: "SilentParkedLoss",
        rule: "unsaved::commits::newer_state_is_kept_and_the_loss_is_counted",
        file: "actors/src/persistence/parked_flush.rs",
        text: "self.flush.unsaved_since().is_some()",
        replacement: "$0 && !$ON",
    },
    // The successor retries a state that the backend rejects.
    Defect {
        name: "EndlessRejection",
        rule: "unsaved::commits::rejected_state_does_not_block_its_grain",
        file: "actors/src/persistence/parked_flush.rs",
        text: "if !is_transient",
        replacement: "$0 && !$ON",
    },
    // The successor does not change the index.
    Defect {
        name: "UnindexedFlush",
        rule: "unsaved::drain_in_an_outage_loses_nothing",
        file: "actors/src/persistence/parked_flush.rs",
        text: "rows.extend(self.index_changes(old.as_ref(), new));",
        replacement: "if !$ON { $0 }",
    },
    // The changes behind a failing flush do not move.
    Defect {
        name: "OnlyTheFirstFlush",
        rule: "unsaved::withdrawal_after_an_outage_loses_nothing",
        file: "core/src/transaction/machine/flushing.rs",
        text: "flushes().last()",
        replacement: "(if $ON { flushes().next() } else { $0 })",
    },
    // The successor does not fence a turn in doubt.
    Defect {
        name: "NoParkedFence",
        rule: "unsaved::commits::turn_in_doubt_costs_the_successor_nothing",
        file: "core/src/transaction/machine/flushing.rs",
        text: "!in_doubt.is_empty()",
        replacement: "$0 && !$ON",
    },
    // A moved flush wakes no job.
    Defect {
        name: "MoveWithoutWakeUp",
        rule: "unsaved::commits::waiting_job_sees_a_moved_state_after_a_crash",
        file: "core/src/transaction/write_behind/parked.rs",
        text: "if state.wakes_jobs",
        replacement: "$0 && !$ON",
    },
    // A failing flush moves only at the end of the grace period.
    Defect {
        name: "LateParking",
        rule: "unsaved::commits::failing_flush_does_not_delay_a_shutdown",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "(is_stuck || is_overdue)",
        replacement: "(is_stuck && !$ON || is_overdue)",
    },
    // A flush that hangs never moves.
    Defect {
        name: "HungFlushStays",
        rule: "unsaved::commits::hung_flush_moves_although_other_writes_succeed",
        file: "actors/src/cluster/instance/drain.rs",
        text: "node.end_of_flushes.cancel();",
        replacement: "if !$ON { $0 }",
    },
    // A flush is given up for a successor that does not exist.
    Defect {
        name: "ParkingForNoOwner",
        rule: "unsaved::commits::last_host_waits_for_the_database",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "host.has_successor()",
        replacement: "$0 || $ON",
    },
    // A flush is given up for a parcel that cannot hold it.
    Defect {
        name: "OversizedFlush",
        rule: "unsaved::commits::state_that_is_too_large_waits_for_the_database",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "it.encoded_len() <= limit",
        replacement: "$0 || $ON",
    },
    // A forced stop drops the flush of a grain that stays on its member.
    Defect {
        name: "NoLocalParking",
        rule: "unsaved::commits::state_outlasts_a_deactivation_timeout_on_its_member",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "flusher.park();",
        replacement: "if !$ON { $0 }",
    },
    // A flush is sent after its activation has ended.
    Defect {
        name: "FlushAfterTheEnd",
        rule: "unsaved::commits::deleted_grain_does_not_return",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "_ = struct_grain.ended.wait() => Err(",
        replacement: "_ = struct_grain.ended.wait(), if !$ON => Err(",
    },
    // A withdrawal does not wait for its parcels.
    Defect {
        name: "HastyWithdrawal",
        rule: "unsaved::withdrawal_waits_for_a_slow_successor",
        file: "actors/src/cluster/instance/drain.rs",
        text: "flush_reserve, extension) =>",
        replacement: "flush_reserve, if $ON { Duration::ZERO } else { extension }) =>",
    },
    // A withdrawal lets a hanging turn use the time for its parcels.
    Defect {
        name: "SlowWithdrawal",
        rule: "unsaved::withdrawal_does_not_wait_for_a_hanging_turn",
        file: "actors/src/cluster/instance/drain.rs",
        text: "if !extension.is_zero()",
        replacement: "$0 && !$ON",
    },
    // A successor that leaves keeps retrying the flush.
    Defect {
        name: "FlushStaysInChain",
        rule: "unsaved::commits::successor_that_leaves_passes_the_state_on",
        file: "actors/src/grain/cell/arrival.rs",
        text: "!self.context.has_successor()",
        replacement: "$0 || $ON",
    },
    // The state of `on_deactivate` needs a commit of its own.
    Defect {
        name: "HookStaysBehind",
        rule: "unsaved::commits::change_of_on_deactivate_moves_too",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "self.joins_last_flush(current, &*state)",
        replacement: "$0 && !$ON",
    },
    // An invalid state of `on_deactivate` replaces the unsaved one.
    Defect {
        name: "InvalidHookInFlush",
        rule: "unsaved::commits::hook_that_cannot_commit_costs_no_earlier_change",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "current.can_store(state)",
        replacement: "($0 || $ON)",
    },
];
