//! The defects that the liveness workload must find. Most remove a rule of admission control.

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
        text: "self.background.rows < self.share_of_background()",
        replacement: "!$ON && $0",
    },
    // The window counts permits, whatever their commits write.
    Defect {
        name: "EqualPermits",
        rule: "isolation",
        file: "core/src/admission/permits.rs",
        text: "(self.mean_rows + 0.5) as u16",
        replacement: "if $ON { 1 } else { $0 }",
    },
    // A queue that sheds takes its low throughput for the capacity of the backend.
    Defect {
        name: "SheddingRenews",
        rule: "recovery",
        file: "core/src/admission/round.rs",
        text: "self.slow > 0 && 100 * self.waited >= percent * self.length(now)",
        replacement: "($ON || $0)",
    },
    Defect {
        name: "SheddingRenews",
        rule: "recovery",
        file: "core/src/admission/queue.rs",
        text: "self.permits.is_slow(now, grant, self.overload.is_some(), window)",
        replacement: "$ON || $0",
    },
    Defect {
        name: "SheddingRenews",
        rule: "recovery",
        file: "core/src/admission/queue.rs",
        text: "self.permits.in_flight == 0 && self.waiting() == 0",
        replacement: "!$ON && $0",
    },
    // The queries of a method use the permits of its other calls.
    Defect {
        name: "SharedQueue",
        rule: "flood_is_shed",
        file: "actors/src/node/tables/admission.rs",
        text: "8 * self.subqueue as u32",
        replacement: "if $ON && matches!(self.subqueue, Subqueue::Queries) { 0 } else { $0 }",
    },
    // The query of a stored change is shed after that has begun.
    Defect {
        name: "ShedTwice",
        rule: "flood_is_shed",
        file: "core/src/admission/queue.rs",
        text: "!work.is_admitted",
        replacement: "($ON || $0)",
    },
    // Slow commits raise the baseline only after two periods.
    Defect {
        name: "NoJump",
        rule: "no_harm",
        file: "core/src/admission/estimate.rs",
        text: "pause > earlier * 3 / 2 + MIN_JUMP",
        replacement: "!$ON && $0",
    },
    // The same for commits that grow slower gradually, or whose latency varies.
    Defect {
        name: "NoGradualRise",
        rule: "no_harm",
        file: "core/src/admission/demand.rs",
        text: "if is_within_demand",
        replacement: "$0 && !$ON",
    },
    // The baseline includes the queue of a flood.
    Defect {
        name: "NoDrain",
        rule: "flood_is_shed",
        file: "core/src/admission/queue.rs",
        text: "causes_load && self.permits.has_committed",
        replacement: "!$ON && $0",
    },
    Defect {
        name: "NoDrain",
        rule: "flood_is_shed",
        file: "core/src/admission/baseline.rs",
        text: "!has_backlog || self.drain.has_emptied",
        replacement: "$ON || $0",
    },
    // Members that start together with the first one warm up.
    Defect {
        name: "ColdStartWarmsUp",
        rule: "deploy_completes",
        file: "core/src/membership/machine/warm_up.rs",
        text: "formed_at.is_some() || self.warm_up.has_read_roster_before(founder)",
        replacement: "($0) && !$ON",
    },
];
