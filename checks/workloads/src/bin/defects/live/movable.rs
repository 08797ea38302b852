//! Defects of movable struct grains.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A state that has moved is also counted as lost.
    Defect {
        name: "MovedCountsAsLost",
        rule: "movable::state_survives_a_drain",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "std::mem::take(&mut self.0.lock().holds_memory)",
        replacement: "if $ON { self.holds_memory() } else { $0 }",
    },
    // A state that has arrived moves on only after a change.
    Defect {
        name: "ArrivalIsNoChange",
        rule: "movable::state_moves_again_without_a_change_in_between",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "driver.recovery().end_arrival();",
        replacement: "$0 if $ON { driver.recovery().release_memory(); }",
    },
    // A hung turn lasts until no time is left for the move.
    Defect {
        name: "NoTimeToMove",
        rule: "movable::grace_period_cuts_off_only_the_hung_turn",
        file: "actors/src/grain/struct_grain/host/handle.rs",
        text: "self.activation.moves_memory()",
        replacement: "($0 && !$ON)",
    },
    // A forced stop drops the state.
    Defect {
        name: "StopDropsMemory",
        rule: "movable::deactivation_timeout_cuts_off_only_the_hung_turn",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "may_move ||",
        replacement: "may_move && !$ON ||",
    },
    // A state that cannot be encoded is dropped silently.
    Defect {
        name: "SilentPackFailure",
        rule: "movable::state_that_cannot_be_sent_is_reported_once",
        file: "actors/src/grain/struct_grain/host/moving.rs",
        text: "self.context.report_unpackable(&cause)",
        replacement: "if $ON { None } else { $0 }",
    },
    // A moved grain waits for a caller.
    Defect {
        name: "PostponedArrival",
        rule: "movable::hooks::hooks_run_on_both_sides_without_a_caller",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "parcel.is_none()",
        replacement: "($0 || $ON)",
    },
    // A successful `on_deactivate` keeps the state from moving.
    Defect {
        name: "HookEndsMove",
        rule: "movable::hooks::hooks_run_on_both_sides_without_a_caller",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "!self.activation.moves_memory()",
        replacement: "($0 || $ON)",
    },
    // A failed start counts a state that is still in its parcel.
    Defect {
        name: "ArrivalCountedTwice",
        rule: "movable::hooks::refusal_of_on_activate_is_one_loss",
        file: "actors/src/grain/struct_grain/host/moving.rs",
        text: "self.driver.recovery().begin_arrival();",
        replacement: "if !$ON { $0 }",
    },
    // A move restarts the period of a timer.
    Defect {
        name: "MoveRestartsTimer",
        rule: "movable::timers::timer_keeps_its_call_metadata_period_and_phase",
        file: "actors/src/grain/typed_timer.rs",
        text: "Duration::from_nanos(moved.remaining_nanos)",
        replacement: "if $ON { period } else { $0 }",
    },
    // `on_deactivate` cannot change the timers that move.
    Defect {
        name: "LastTimersIgnored",
        rule: "movable::timers::last_turns_start_and_stop_timers",
        file: "actors/src/grain/typed_timer.rs",
        text: "!self.has_movable_timers()",
        replacement: "($0 || $ON)",
    },
    // A moving grain gives up its commit in doubt.
    Defect {
        name: "MoveLeavesDoubt",
        rule: "movable::commits::move_waits_for_the_outcome_of_a_commit_in_doubt",
        file: "actors/src/persistence/driver/snapshots.rs",
        text: "self.lock().machine.make_movable();",
        replacement: "if !$ON { $0 }",
    },
    // A state moves although its commit may have been applied.
    Defect {
        name: "MoveInDoubt",
        rule: "movable::commits::deletion_in_doubt_keeps_the_state_from_moving",
        file: "core/src/transaction/machine/recovering.rs",
        text: "!self.is_broken() && !self.is_void && !self.pipeline.has_turn()",
        replacement: "($0 || $ON)",
    },
    // The commit of `on_deactivate` is retried until the grace period is over.
    Defect {
        name: "MoveRetriesHook",
        rule: "movable::commits::outage_undoes_on_deactivate_and_the_state_moves",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "!keeps_memory",
        replacement: "($0 || $ON)",
    },
    // A moving grain sends a commit to a database that does not answer.
    Defect {
        name: "MoveCommitsInOutage",
        rule: "movable::commits::last_one_way_message_sends_no_commit_in_an_outage",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "self.activation.moves_memory()",
        replacement: "($0 && !$ON)",
    },
    // The commit of a one-way message waits for the database during a move.
    Defect {
        name: "MoveAwaitsOutage",
        rule: "movable::commits::one_way_message_does_not_outwait_the_grace_period",
        file: "actors/src/persistence/driver/io.rs",
        text: "self.lock().machine.is_serving()",
        replacement: "($0 || $ON)",
    },
    // A state that cannot be decoded is dropped silently.
    Defect {
        name: "SilentUnpackFailure",
        rule: "movable::versions::state_that_the_successor_cannot_use_is_reported_once",
        file: "actors/src/grain/struct_grain/host/moving.rs",
        text: "self.context.drop_arrived_memory(&cause);",
        replacement: "if !$ON { $0 }",
    },
];
