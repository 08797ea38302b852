//! Defects of the rules that decide when a hook runs, and which scheduled calls it spares.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A hook replaces a call that is due.
    Defect {
        name: "HookDropsDueCall",
        rule: "hooks::due_work::call_that_on_activate_postpones_runs_each_day",
        file: "core/src/transaction/machine/hooks.rs",
        text: "!self.is_due(stored)",
        replacement: "$0 || $ON",
    },
    // A hook replaces a call that waits for its retry.
    Defect {
        name: "HookDropsRetry",
        rule: "hooks::due_work::failing_call_outlasts_both_hooks",
        file: "core/src/transaction/machine/hooks.rs",
        text: "|| stored.failures > 0",
        replacement: "$0 && !$ON",
    },
    // A deadline that the hook repeats runs twice.
    Defect {
        name: "RepeatedDeadline",
        rule: "hooks::due_work::deadline_that_on_activate_repeats_runs_once",
        file: "core/src/transaction/machine/hooks.rs",
        text: "self.is_same_run(stored, new)",
        replacement: "$0 && !$ON",
    },
    // A call that `on_deactivate` has cancelled activates the grain again.
    Defect {
        name: "SparedAtEnd",
        rule: "hooks::due_work::method_or_on_deactivate_cancels_both_calls",
        file: "core/src/transaction/machine/hooks.rs",
        text: "self.hook == Hook::Deactivation",
        replacement: "$0 && !$ON",
    },
    // The old rule and the new one both run on the day of the change.
    Defect {
        name: "RunOfBothRules",
        rule: "hooks::due_work::changed_rule_neither_drops_nor_doubles_a_run",
        file: "core/src/transaction/series.rs",
        text: "series.timetable.follow_run(due, calendar)?;",
        replacement: "if !$ON { $0 }",
    },
    // The hook's call survives a deletion.
    Defect {
        name: "UndeletedSuccessor",
        rule: "hooks::due_work::due_call_that_deletes_its_grain_leaves_no_call",
        file: "core/src/transaction/machine/turns.rs",
        text: "change.new = None;",
        replacement: "if !$ON { $0 }",
    },
    // A wake runs the hook before the call is due by the grain's clock.
    Defect {
        name: "HookOnEarlyWake",
        rule: "hooks::due_work::wake_from_a_clock_that_is_ahead_cancels_nothing",
        file: "actors/src/persistence/driver/startup.rs",
        text: "return None;",
        replacement: "return ($ON).then_some(true);",
    },
    // A message runs the hook of a grain that has unsubscribed.
    Defect {
        name: "HookOnLateMessage",
        rule: "hooks::ended::deactivated_subscriber_stays_ended",
        file: "actors/src/grain/cell/published.rs",
        text: "driver.is_awaited(&published, state)",
        replacement: "($0 || $ON)",
    },
    // A deletion runs the hook.
    Defect {
        name: "HookOnDeletion",
        rule: "hooks::ended::deletion_of_an_inactive_grain_runs_no_hook",
        file: "actors/src/persistence/driver/startup.rs",
        text: "!message.is_reserved()",
        replacement: "$0 || $ON",
    },
    // A hook that has failed is repeated after a deletion.
    Defect {
        name: "StaleFailedStart",
        rule: "hooks::ended::hook_that_failed_is_not_repeated_after_a_deletion",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "definition.format.is_some()",
        replacement: "$0 && !$ON",
    },
    // A singleton waits for a call on an owner that does not declare it.
    Defect {
        name: "DormantSingleton",
        rule: "hooks::ended::singleton_starts_on_an_owner_that_does_not_declare_it",
        file: "actors/src/system/placement/singletons.rs",
        text: "started == Some(location)",
        replacement: "$0 || $ON",
    },
];
