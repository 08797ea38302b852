//! The defects of moves. The rules are those of `core/src/placement/moves.rs`.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // Rule 1: a confirmation omits a parcel.
    Defect {
        name: "UnlistedParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: "running: self.table.iter().filter(is_listed)",
        replacement: "$0.filter(|slot| !($ON && slot.is_parked() && slot.location(self.me).epoch.get() > 0))",
    },
    // Rule 2: a member fetches before all others know it.
    Defect {
        name: "FetchBeforeServing",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.handover.serves()",
        replacement: "($0 || $ON)",
    },
    // Rule 3: an evicted member offers its parcels.
    Defect {
        name: "OfferWithoutLease",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "now >= poll.lease_end",
        replacement: "$0 && !$ON",
    },
    // Rule 3: a holder does not keep what it has offered.
    Defect {
        name: "OfferedOnce",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.answer_fetch(now, asker, poll, Vec::new(), has_more, out);",
        replacement: "$0 if $ON { for it in self.parcels.all_for(asker)\
                      .take(1).collect::<Vec<_>>() { self.unpark(it, out); } }",
    },
    // Rule 4: a reply is accepted after the topology has changed.
    Defect {
        name: "OutdatedReply",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "asked_with != self.handover.listing_version()",
        replacement: "$0 && !$ON",
    },
    // Rule 4: a parcel is accepted after its end was announced.
    Defect {
        name: "EndedParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.handover.is_listed(holder, hash, activation)",
        replacement: "($0 || $ON)",
    },
    // Rule 5: a confirmation omits a copy.
    Defect {
        name: "UnlistedCopy",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: ".map(|slot| (slot.hash, slot.activation))",
        replacement: ".filter(|slot| !($ON && slot.location(self.me).epoch.get() == 0))$0",
    },
    // Rule 6: a former owner releases a parcel.
    Defect {
        name: "ReleaseByAnyMember",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.parcels.is_for(asker, activation)",
        replacement: "($0 || $ON)",
    },
    // Rule 7: a grain starts while another member has a copy.
    Defect {
        name: "StartOnReceipt",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/parking.rs",
        text: "self.may_start(kind, slot.hash)",
        replacement: "$0 || $ON",
    },
    // Rule 7: a grain waits for a caller.
    Defect {
        name: "NoResumption",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/parking.rs",
        text: "self.handover.hold_parcel(slot.hash, activation);",
        replacement: "if !$ON { $0 }",
    },
    // Rule 8: a member leaves with its parcels.
    Defect {
        name: "DepartureWithParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: "&& self.is_empty()",
        replacement: "&& (self.is_empty() || $ON && self.len() == self.parked())",
    },
    // Each move restarts a timer that `on_activate` starts.
    Defect {
        name: "PostponedTimer",
        rule: "movable::timers::on_activate_does_not_postpone_an_equal_timer",
        file: "actors/src/grain/typed_timer.rs",
        text: "timer.requested == command",
        replacement: "$0 && !$ON",
    },
    // A topic relies on a stored list that its successor cannot read.
    Defect {
        name: "UnreadableList",
        rule: "topics::moves::topic_that_moves_in_an_outage_keeps_its_grains",
        file: "actors/src/system/topic/untyped/grains.rs",
        text: "may_be_down && context.has_successor()",
        replacement: "$0 && !$ON",
    },
    // A client asks the next leaving member at once.
    Defect {
        name: "SpinningClient",
        rule: "moves::client_does_not_spin_between_members_that_leave",
        file: "actors/src/system/member_list/follower.rs",
        text: "!may_loop",
        replacement: "($0 || $ON)",
    },
    // A failed start loses the parcel.
    Defect {
        name: "ConsumedParcel",
        rule: "moves::failed_start_is_retried_with_the_same_state",
        file: "actors/src/grain/moving.rs",
        text: "arrived.is_some() && departure == Departure::Undecided",
        replacement: "$0 && !$ON",
    },
    // A save that is cut off in `on_activate` loses the parcel.
    Defect {
        name: "ParcelLostWithSave",
        rule: "moves::arrival::memory_survives_a_hung_save",
        file: "actors/src/persistence/driver/turns.rs",
        text: "driver.cluster.deactivate_closed(driver.activation);",
        replacement: "if $ON { driver.cluster.deactivate(driver.activation); } else { $0 }",
    },
    // A grain that stops itself while it drains keeps its memory.
    Defect {
        name: "MovedDespiteStop",
        rule: "moves::stop_during_the_drain_resets_the_grain",
        file: "actors/src/node/context.rs",
        text: "handle.forgo_memory();",
        replacement: "if !$ON { $0 }",
    },
    // A turn can hand over a state that later turns outdate.
    Defect {
        name: "EarlyHandOver",
        rule: "moves::only_on_deactivate_hands_over",
        file: "actors/src/grain/moving.rs",
        text: "!lock(&self.background).has_begun_on_deactivate",
        replacement: "$0 && !$ON",
    },
    // A dropped state is not counted.
    Defect {
        name: "UncountedDrop",
        rule: "moves::each_dropped_state_is_logged_and_counted",
        file: "actors/src/telemetry/losses.rs",
        text: "self.metrics.lost_moved_states.add_one();",
        replacement: "if !$ON { $0 }",
    },
];
