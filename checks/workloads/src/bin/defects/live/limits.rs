//! Defects of the memory budget, the drain timeout, supervision, and calls by the type of a message.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // Only the timer checks the budget.
    Defect {
        name: "UnnoticedGrowth",
        rule: "memory_budget::scans_stay_near_the_budget",
        file: "actors/src/persistence/driver/footprint.rs",
        text: "if bytes > before",
        replacement: "$0 && !$ON",
    },
    // A job that sleeps keeps its grain until the scheduled wake-up.
    Defect {
        name: "SleepingJobStays",
        rule: "memory_budget::sleeping_jobs_count_and_are_freed_at_once",
        file: "actors/src/grain/struct_grain/job/reclaim.rs",
        text: "if !self.are_all_waiting()",
        replacement: "$0 || $ON",
    },
    // The estimate omits jobs.
    Defect {
        name: "WeightlessJobs",
        rule: "memory_budget::sleeping_jobs_count_and_are_freed_at_once",
        file: "actors/src/grain/struct_grain/job/supervisor.rs",
        text: "jobs.estimated_memory()",
        replacement: "if $ON { 0 } else { $0 }",
    },
    // A read does not count as use.
    Defect {
        name: "ReadIsNoUse",
        rule: "memory_budget::reads_and_changes_keep_a_grain_active",
        file: "actors/src/grain/struct_grain/host/reads.rs",
        text: "self.driver.record_use();",
        replacement: "if !$ON { $0 }",
    },
    // The budget interrupts a stream.
    Defect {
        name: "ReclaimedStream",
        rule: "memory_budget::grains_in_use_stay_active",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "self.context.has_tasks()",
        replacement: "$0 && !$ON",
    },
    // The budget deactivates a singleton.
    Defect {
        name: "ReclaimedSingleton",
        rule: "memory_budget::grains_in_use_stay_active",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "singletons.contains(grain)",
        replacement: "$0 && !$ON",
    },
    // The budget deactivates a grain during a step of its job.
    Defect {
        name: "ReclaimedJob",
        rule: "memory_budget::grains_in_use_stay_active",
        file: "actors/src/grain/struct_grain/host/handle.rs",
        text: "if self.has_running_job() =>",
        replacement: "if self.has_running_job() && !$ON =>",
    },
    // The budget deactivates memory grains.
    Defect {
        name: "ReclaimedMemoryGrain",
        rule: "memory_budget::memory_grains_may_exceed_the_budget",
        file: "actors/src/grain/struct_grain/host/handle.rs",
        text: "definition.format.is_none()",
        replacement: "$0 && !$ON",
    },
    // The budget skips `on_deactivate`.
    Defect {
        name: "UnplannedReclaim",
        rule: "memory_budget::trait_grain_runs_on_deactivate",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "DeactivationReason::MemoryPressure",
        replacement: "if $ON { DeactivationReason::Discarded } else { $0 }",
    },
    // The budget waits for the write-behind delay.
    Defect {
        name: "NoFlushForBudget",
        rule: "memory_budget::unsaved_state_is_flushed_before_its_deactivation",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "flusher.expedite();",
        replacement: "if !$ON { $0 }",
    },
    // The budget deactivates a grain before its flush has succeeded.
    Defect {
        name: "ReclaimedUnsavedState",
        rule: "memory_budget::unsaved_state_survives_an_unnoticed_outage",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "flusher.has_unsaved_state()",
        replacement: "$0 && !$ON",
    },
    // The budget deactivates grains that cannot be loaded again.
    Defect {
        name: "ReclaimInOutage",
        rule: "memory_budget::nothing_is_deactivated_in_an_outage",
        file: "actors/src/system/placement/budget.rs",
        text: "storage.monitor().may_be_down()",
        replacement: "$0 && !$ON",
    },
    // The budget deactivates a grain whose first message is in flight.
    Defect {
        name: "ReclaimBeforeUse",
        rule: "memory_budget::new_activation_gets_its_first_message",
        file: "actors/src/grain/cell/reclaim.rs",
        text: "self.awaits_first_message()",
        replacement: "$0 && !$ON",
    },
    // The deactivation timeout of a kind is ignored.
    Defect {
        name: "IgnoredDrainTimeout",
        rule: "deactivation_timeout::long_turn_finishes_within_the_setting",
        file: "core/src/placement/activations/drain.rs",
        text: "self.drain_timeouts.get(kind)",
        replacement: "$0.filter(|_| !$ON)",
    },
    // An operator has to wait for a long drain timeout.
    Defect {
        name: "SlowRequestedDeactivation",
        rule: "deactivation_timeout::requested_deactivation_takes_ten_seconds_at_most",
        file: "core/src/placement/activations.rs",
        text: "self.limit_to_default_timeout(now, activation);",
        replacement: "if !$ON { $0 }",
    },
    // `stop` is always immediate.
    Defect {
        name: "IgnoredOnStop",
        rule: "supervision::stop_and_drain_follow_on_stop",
        file: "actors/src/cluster/actor.rs",
        text: "on_stop: config.on_stop",
        replacement: "$0.filter(|_| !$ON)",
    },
    // A killed node lives as long as its supervision event.
    Defect {
        name: "StateInEvent",
        rule: "supervision::node_restarts_from_its_supervision_event",
        file: "actors/src/cluster/actor.rs",
        text: "remaining.upgrade()",
        replacement: "$0.filter(|_| !$ON)",
    },
    // A node does not wait for the ports of its predecessor.
    Defect {
        name: "EarlyRestart",
        rule: "supervision::node_starts_right_after_a_cancelled_start",
        file: "actors/src/cluster/resources.rs",
        text: "node.is_ending()",
        replacement: "$0 && !$ON",
    },
    // The first of several methods gets an ambiguous message.
    Defect {
        name: "GuessedMethod",
        rule: "message_types::ambiguous_and_unknown_messages_get_advice",
        file: "actors/src/grain/message_types.rs",
        text: "candidates.next().is_none()",
        replacement: "($0 || $ON)",
    },
    // A key depends on how the call names its method.
    Defect {
        name: "KeyOfMessageName",
        rule: "message_types::idempotency_key_is_shared_with_the_client",
        file: "actors/src/grain/cell/transactions.rs",
        text: "message_types.find(call.method)",
        replacement: "$0.filter(|_| !$ON)",
    },
    // An interceptor sees the name of the message.
    Defect {
        name: "InterceptedMessageName",
        rule: "message_types::interceptor_sees_the_method",
        file: "actors/src/grain/intercept.rs",
        text: "self.message_types.find(name)",
        replacement: "$0.filter(|_| !$ON)",
    },
    // A publisher calls a method past the interceptors.
    Defect {
        name: "TopicBypassesInterceptor",
        rule: "message_types::topic_calls_only_methods_that_interceptors_allow",
        file: "actors/src/grain/intercept.rs",
        text: "by_type.is_none()",
        replacement: "($0 || $ON)",
    },
    // A method gets the message instead of the grain's `receive`.
    Defect {
        name: "BypassedReceive",
        rule: "message_types::receive_keeps_getting_all_messages",
        file: "actors/src/grain/generated/by_type.rs",
        text: "TypeId::of::<DefaultReceive>()",
        replacement: "$0 || $ON",
    },
    // The reply of a method that was called by its message has no name.
    Defect {
        name: "UnnamedReply",
        rule: "message_types::message_identifies_its_method",
        file: "actors/src/grain/generated/by_type.rs",
        text: "types.reply.unwrap_or",
        replacement: "types.reply.filter(|_| !$ON).unwrap_or",
    },
    // A part of an atomic call does not count as a use of its grain.
    Defect {
        name: "PartIsNoUse",
        rule: "memory_budget::atomic_calls_keep_their_grains_active",
        file: "actors/src/grain/cell/atomic.rs",
        text: "driver.record_use();",
        replacement: "if !$ON { $0 }",
    },
    // A deactivation drops the callers that await a check of the version.
    Defect {
        name: "UnawaitedCheck",
        rule: "memory_budget::atomic_calls_larger_than_the_budget_succeed",
        file: "actors/src/persistence/driver.rs",
        text: "if let Some(answered) = answered",
        replacement: "$0.filter(|_| !$ON)",
    },
];
