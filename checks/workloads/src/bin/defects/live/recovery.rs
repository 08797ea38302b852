//! Defects of the recovery from failed commits and outages.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A failed commit ends the activation.
    Defect {
        name: "NoRecovery",
        rule: "recovery::turn_that_fails_in_an_outage_is_undone",
        file: "core/src/transaction/machine/recovering.rs",
        text: "self.recovery.durability.is_none()",
        replacement: "$ON || $0",
    },
    // A commit in doubt is undone, whatever a read has found.
    Defect {
        name: "GuessedOutcome",
        rule: "recovery::memory_and_timers_follow_an_unknown_outcome",
        file: "core/src/transaction/machine/recovering.rs",
        text: "Some(Applied::Commit) =>",
        replacement: "Some(Applied::Commit) if $ON => self.fenced(out), $0",
    },
    // A turn that began on top of an undone one succeeds.
    Defect {
        name: "NoSuspension",
        rule: "recovery::turn_that_runs_on_top_of_an_undone_one_fails",
        file: "core/src/transaction/machine/recovering.rs",
        text: "undone.into_iter().flat_map(",
        replacement: "self.is_suspended &= !$ON; $0",
    },
    // An undone turn stops its grain.
    Defect {
        name: "EagerStop",
        rule: "recovery::undone_turn_does_not_stop_its_grain",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "&& is_own_turn()",
        replacement: "$0 && !$ON",
    },
    // A turn waits for its read in a known outage.
    Defect {
        name: "PatientRead",
        rule: "recovery::outages::tick_that_reads_in_an_outage_delays_no_report",
        file: "actors/src/node/store.rs",
        text: "= Running::fails_in_outage()",
        replacement: "$0 && !$ON",
    },
    // A grain becomes idle in an outage.
    Defect {
        name: "IdleInOutage",
        rule: "recovery::outages::batch_that_becomes_idle_in_an_outage_is_stored",
        file: "actors/src/grain/cell.rs",
        text: "&& may_save()",
        replacement: "$0 && !$ON",
    },
    // The commit of `on_deactivate` is not retried.
    Defect {
        name: "UndoneLastTurn",
        rule: "recovery::outages::on_deactivate_is_stored_after_an_outage",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "self.advance(Stage::Saving);",
        replacement: "if !$ON { $0 }",
    },
    // Only a call looks for a late commit.
    Defect {
        name: "StaleWatcher",
        rule: "recovery::watchers::follower_sees_the_late_commit_of_an_earlier_activation",
        file: "core/src/transaction/machine.rs",
        text: "Input::Watched =>",
        replacement: "Input::Watched if $ON => {} $0",
    },
];
