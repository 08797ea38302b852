//! Defects of cron expressions, and of rules with several times of day.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A rule with several times of day skips those within 12 hours of a run.
    Defect {
        name: "OneRunInADay",
        rule: "schedules::each_time_of_a_day_runs_once",
        file: "core/src/work/recurrence.rs",
        text: "self.rule.unwrapped().has_one_time_of_day()",
        replacement: "$0 || $ON",
    },
    // Version 0.1.3 runs a rule at only one of its times.
    Defect {
        name: "UnwrappedRule",
        rule: "schedules::older_member_neither_misreads_nor_damages_a_rule",
        file: "core/src/work/recurrence/rule.rs",
        text: "self.unit() != Unit::Cron && self.times.len() <= 1",
        replacement: "$0 || $ON",
    },
    // A skipped time hides an earlier run.
    Defect {
        name: "SkippedTimeHidesRun",
        rule: "schedules::times::skipped_time_keeps_the_runs_in_order",
        file: "actors/src/runtime/calendar.rs",
        text: "!instants.is_ambiguous()",
        replacement: "($0 || $ON)",
    },
    // An hourly rule pauses when daylight saving time ends.
    Defect {
        name: "PauseInRepeatedHour",
        rule: "schedules::times::only_an_hourly_rule_runs_in_a_repeated_hour",
        file: "actors/src/runtime/calendar.rs",
        text: "cron.has_every_hour()",
        replacement: "$0 && !$ON",
    },
];
