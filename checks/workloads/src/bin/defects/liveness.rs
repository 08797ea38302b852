//! The defects that the liveness workload must find. Each removes a rule of `core/src/admission.rs`.

use crate::table::Defect;

pub(crate) const DEFECTS: &[Defect] = &[
    // Background work may fill the window of calls.
    Defect {
        name: "UnlimitedBacklog",
        rule: "isolation",
        file: "core/src/admission/window.rs",
        text: "class != Class::Background || is_within_share()",
        replacement: "$ON || $0",
    },
    // Background work gets only what a flood of calls leaves.
    Defect {
        name: "StarvedBacklog",
        rule: "background_progress",
        file: "core/src/admission/window.rs",
        text: "self.background.rows < self.calls.rows.max(FLOOR)",
        replacement: "!$ON && $0",
    },
    // A commit that hangs keeps its permit.
    Defect {
        name: "NoOvertaking",
        rule: "isolation",
        file: "core/src/admission/permits.rs",
        text: "self.uncount_overtaken(now, grant, outcome, window);",
        replacement: "if !$ON { $0 }",
    },
    // Slow commits raise the baseline only after two periods.
    Defect {
        name: "NoJump",
        rule: "no_harm",
        file: "core/src/admission/estimate.rs",
        text: "pause > MIN_JUMP.max(JUMP_FACTOR * earlier)",
        replacement: "!$ON && $0",
    },
    // The baseline includes the queue of a flood.
    Defect {
        name: "NoDrain",
        rule: "flood_is_shed",
        file: "core/src/admission/queue.rs",
        text: "causes_load && self.permits.has_committed",
        replacement: "!$ON && $0",
    },
];
