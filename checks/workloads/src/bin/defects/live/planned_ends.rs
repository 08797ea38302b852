//! Defects of planned ends.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // All hooks of a kind begin at once.
    Defect {
        name: "UnpacedHooks",
        rule: "planned_ends::crowds::called_grain_overtakes_the_idle_ones",
        file: "core/src/placement/activations/pacing.rs",
        text: "self.is_unlimited ||",
        replacement: "$0 $ON ||",
    },
    // A hook times out while those ahead of it use the store.
    Defect {
        name: "TimeoutBehindOtherHooks",
        rule: "planned_ends::crowds::moving_grains_all_save_also_if_all_are_called",
        file: "core/src/placement/activations/pacing.rs",
        text: "self.running.len() >= UNCONTENDED_DRAINS",
        replacement: "$0 && !$ON",
    },
    // Independent hooks spend the grace period in the queue.
    Defect {
        name: "PacedBeyondGracePeriod",
        rule: "planned_ends::crowds::grace_period_is_not_spent_in_the_queue",
        file: "core/src/placement/activations/pacing.rs",
        text: "self.is_unlimited = true;",
        replacement: "self.is_unlimited = !$ON;",
    },
    // An idle hosted actor accepts calls while its drain is queued.
    Defect {
        name: "QueuedActorAcceptsCalls",
        rule: "planned_ends::crowds::called_grain_overtakes_the_idle_ones",
        file: "actors/src/system/placement/actor.rs",
        text: "handle.retire();",
        replacement: "if !$ON { $0 }",
    },
    // The last host leaves while the grains that its hooks have activated still run.
    Defect {
        name: "SingleWindDownRound",
        rule: "planned_ends::last_host::running_and_queued_changes_call_other_grains",
        file: "actors/src/cluster/instance/wind_down.rs",
        text: "is_complete && activations.is_empty()",
        replacement: "$0 || $ON",
    },
    // Members that shut down together rely on each other.
    Defect {
        name: "StoppingHostStays",
        rule: "planned_ends::last_host::all_members_shut_down_at_about_the_same_time",
        file: "actors/src/cluster/instance/wind_down.rs",
        text: "status == ShutdownStatus::Staying",
        replacement: "$0 || $ON",
    },
    // The last host leaves before the hooks of other members have called it.
    Defect {
        name: "UnawaitedPeer",
        rule: "planned_ends::last_host::last_host_waits_for_the_hooks_of_other_members",
        file: "actors/src/cluster/instance/wind_down.rs",
        text: "self.await_peer(&peer).await;",
        replacement: "if !$ON { $0 }",
    },
    // The application keeps activating the grains of the last host.
    Defect {
        name: "OpenWindDown",
        rule: "planned_ends::last_host::callers_neither_prolong_a_shutdown_nor_lose_a_change",
        file: "actors/src/node/tables/wind_down.rs",
        text: "Running::is_grain()",
        replacement: "$0 || $ON",
    },
    // A hook that is skipped or cut off is not counted.
    Defect {
        name: "UncountedHook",
        rule: "planned_ends::failures::what_the_grace_period_cuts_off_is_reported",
        file: "actors/src/grain/deactivation.rs",
        text: "progress == HookProgress::NotDue",
        replacement: "$0 || $ON",
    },
    // A deletion counts as a skipped hook.
    Defect {
        name: "CountedDeletion",
        rule: "planned_ends::failures::deletion_and_kind_without_the_hook_are_not_counted",
        file: "actors/src/grain/deactivation.rs",
        text: "driver.has_deleted()",
        replacement: "$0 && !$ON",
    },
];
