//! Defects that hide the cause of a timeout, or accept a configuration that cannot work.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A waiting turn is not woken for its deadlock check.
    Defect {
        name: "UncheckedDeadlock",
        rule: "timeouts::struct_grains_that_await_each_other_are_named",
        file: "actors/src/grain/cell.rs",
        text: "checker.wake();",
        replacement: "if !$ON { $0 }",
    },
    // A turn that awaits a read counts as blocked by its target.
    Defect {
        name: "DeadlockedRead",
        rule: "timeouts::long_wait_is_no_deadlock",
        file: "actors/src/request/attempt.rs",
        text: "!self.message.is_read()",
        replacement: "($0 || $ON)",
    },
    // A method's failure does not name the call that it awaited.
    Defect {
        name: "UnnamedTarget",
        rule: "timeouts::failure_names_the_call_that_the_method_awaited",
        file: "actors/src/request/retry.rs",
        text: "Running::note_unanswered(self.target(), error);",
        replacement: "if !$ON { $0 }",
    },
    // A timeout hides the failure of an earlier attempt.
    Defect {
        name: "ForgottenAttempt",
        rule: "timeouts::log_keeps_the_failure_of_an_earlier_attempt",
        file: "actors/src/request/retry.rs",
        text: "*retried = Some(Box::new(failure));",
        replacement: "if !$ON { $0 }",
    },
    // Every timeout is logged.
    Defect {
        name: "UnthrottledTimeouts",
        rule: "timeouts::many_timeouts_do_not_flood_the_log",
        file: "actors/src/request/retry.rs",
        text: "node.telemetry.timeouts.admit()",
        replacement: "($0 || $ON)",
    },
    // A kind may have the name of a marker.
    Defect {
        name: "HostedMarker",
        rule: "configuration::kinds_of_the_library_are_rejected",
        file: "actors/src/cluster/config.rs",
        text: "!is_reserved(name)",
        replacement: "($0 || $ON)",
    },
    // A member that its seeds would refuse is built.
    Defect {
        name: "UnjoinableMember",
        rule: "configuration::member_that_peers_refuse_may_only_run_alone",
        file: "actors/src/cluster/config/peers.rs",
        text: "!self.seeds.iter().all(is_own)",
        replacement: "$0 && !$ON",
    },
];
