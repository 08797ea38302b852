//! Defects of the statistics of timers and streams.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A timer that cannot keep up is not reported.
    Defect {
        name: "SilentLag",
        rule: "errors::ticks::room_with_a_third_of_its_ticks_is_a_problem",
        file: "core/src/timer/lag.rs",
        text: "missed == 0 && self.0.is_none()",
        replacement: "($0) || $ON",
    },
    // A single stall counts as a lag.
    Defect {
        name: "StallIsLag",
        rule: "errors::ticks::one_long_gap_is_counted_but_is_no_problem",
        file: "core/src/timer/lag.rs",
        text: "observation.longest_gap.max(missed)",
        replacement: "if $ON { 0 } else { $0 }",
    },
    // A stream is still counted after its end.
    Defect {
        name: "ClosedStreamCounts",
        rule: "errors::ticks::open_streams_are_summed_over_the_members",
        file: "actors/src/grain/stream.rs",
        text: "counters.remove_stream();",
        replacement: "if !$ON { $0 }",
    },
];
