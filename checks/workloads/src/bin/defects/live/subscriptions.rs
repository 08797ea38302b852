//! Defects of the subscriptions that are not stored.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A topic moves without its grains.
    Defect {
        name: "SubscribersLeftBehind",
        rule: "topics::moves::grains_miss_nothing_in_a_rolling_restart",
        file: "actors/src/system/topic/untyped/actor.rs",
        text: "grains::hand_over(&state.context, &state.topic, state.has_unstored_grains);",
        replacement: "if !$ON { $0 }",
    },
    // A topic that stops does not report the subscriptions that it ends.
    Defect {
        name: "SilentlyEndedSubscriptions",
        rule: "topics::moves::deactivated_topic_counts_the_loss_of_unstored_grains",
        file: "actors/src/system/topic/untyped/actor.rs",
        text: "grains::report_loss(&self.context, &self.topic);",
        replacement: "if !$ON { $0 }",
    },
    // An idle topic accepts a subscription after it has decided to stop.
    Defect {
        name: "SubscribedWhileStopping",
        rule: "topics::moves::subscription_is_kept_if_its_topic_is_just_stopping",
        file: "actors/src/system/topic/untyped/actor.rs",
        text: "state.is_stopping = true;",
        replacement: "if !$ON { $0 }",
    },
    // A message is lost if it reaches the previous owner of its grain at the end of a shutdown.
    Defect {
        name: "DeliveryToStoppedOwner",
        rule: "topics::moves::late_delivery_follows_its_grain_to_the_next_owner",
        file: "actors/src/system/topic/untyped/queue.rs",
        text: "if owner() == Some(asked)",
        replacement: "$0 || $ON",
    },
];
