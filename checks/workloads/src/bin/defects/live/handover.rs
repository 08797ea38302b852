//! Defects of the handover.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // The end of a grain that has moved while it was activating is not announced.
    Defect {
        name: "UnannouncedHandover",
        rule: "handover::activating_grain_is_handed_over_without_delay",
        file: "actors/src/system/placement/directory.rs",
        text: "self.announce_handover(node, activation, identity);",
        replacement: "if !$ON { $0 }",
    },
    // A grain that a call waits for is drained in the order of its age.
    Defect {
        name: "NoDrainRequest",
        rule: "handover::called_grain_overtakes_the_others_of_a_leaving_member",
        file: "actors/src/system/placement/directory.rs",
        text: "self.request_drain(node, member, hash, activation)",
        replacement: "if !$ON { $0 }",
    },
    // Topics and singletons wait behind all older grains.
    Defect {
        name: "DrainInOrderOfAge",
        rule: "handover::shutdown_drains_topics_and_singletons_first",
        file: "actors/src/system/placement/directory.rs",
        text: "configure(InternalInput::DrainFirst(kind.name().clone()));",
        replacement: "if !$ON { $0 }",
    },
];
