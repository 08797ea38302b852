//! Defects of the idleness of hosted actors.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // Only calls keep an actor active.
    Defect {
        name: "IgnoredRactorMessages",
        rule: "idle_actors::ractor_messages_keep_an_actor_active",
        file: "actors/src/grain/hosted/activity.rs",
        text: "self.0.idle_sweeps.store(0, Ordering::Relaxed);",
        replacement: "if !$ON { $0 }",
    },
    // An actor is idle in the middle of a handler.
    Defect {
        name: "IdleInHandler",
        rule: "idle_actors::long_handler_keeps_an_actor_active",
        file: "actors/src/grain/hosted/activity.rs",
        text: "self.running_handler().is_none()",
        replacement: "($0 || $ON)",
    },
];
