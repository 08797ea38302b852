//! Defects in the reports of errors and losses.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // The error of a hosted actor is dropped.
    Defect {
        name: "SilentActor",
        rule: "errors::hosted::each_failure_of_an_actor_is_reported",
        file: "actors/src/grain/hosted.rs",
        text: "context.report_unhandled(ErrorSource::Actor, handler, &error);",
        replacement: "if !$ON { $0 }",
    },
    // The error of a one-way message is treated as if it had a caller.
    Defect {
        name: "SilentOneWay",
        rule: "errors::trait_grains::one_way_message_is_reported",
        file: "actors/src/grain/cell/errors.rs",
        text: "Source::Direct if is_one_way",
        replacement: "$0 && !$ON",
    },
    // A frequent error keeps another one out of the log.
    Defect {
        name: "ThrottledFirstError",
        rule: "errors::trait_grains::frequent_error_is_throttled_and_hides_no_other",
        file: "actors/src/telemetry/unhandled.rs",
        text: "|| is_new",
        replacement: "$0 && !$ON",
    },
    // A stable activation does not end a restart loop.
    Defect {
        name: "EndlessRestartLoop",
        rule: "errors::trait_grains::singleton_that_stops_now_and_then_is_healthy",
        file: "core/src/singleton.rs",
        text: "lifetime < STABLE_LIFETIME",
        replacement: "$0 || $ON",
    },
    // A loss is not reported.
    Defect {
        name: "UnreportedLoss",
        rule: "errors::losses::gap_in_the_stream_of_a_client_is_a_problem",
        file: "actors/src/telemetry/incidents.rs",
        text: "incidents.recent_until = now + RETENTION;",
        replacement: "if !$ON { $0 }",
    },
    // A topic does not learn of the death of a member.
    Defect {
        name: "ForgottenDeath",
        rule: "topics::crashes::quiet_topic_reports_a_crash_despite_a_short_quarantine",
        file: "actors/src/system/member_list/actor.rs",
        text: "self.node.topics.deaths.add(*member);",
        replacement: "if !$ON { $0 }",
    },
];
