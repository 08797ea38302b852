//! The defects that the explorations in `live`, `membership` and `work` must find. Each names a test as its rule.
//!
//! The rules of moves are those of `core/src/placement/moves.rs`.

use crate::table::Defect;

pub(crate) const DEFECTS: &[Defect] = &[
    // Moves, rule 1: a confirmation omits a parcel.
    Defect {
        name: "UnlistedParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: "running: self.table.iter().filter(is_listed)",
        replacement: "$0.filter(|slot| !($ON && slot.is_parked() && slot.location(self.me).epoch.get() > 0))",
    },
    // Moves, rule 2: a member fetches before all others know it.
    Defect {
        name: "FetchBeforeServing",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.handover.serves()",
        replacement: "($0 || $ON)",
    },
    // Moves, rule 3: an evicted member offers its parcels.
    Defect {
        name: "OfferWithoutLease",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "now >= poll.lease_end",
        replacement: "$0 && !$ON",
    },
    // Moves, rule 3: a holder does not keep what it has offered.
    Defect {
        name: "OfferedOnce",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.answer_fetch(now, asker, poll, Vec::new(), has_more, out);",
        replacement: "$0 if $ON { for it in self.parcels.all_for(asker)\
                      .take(1).collect::<Vec<_>>() { self.unpark(it, out); } }",
    },
    // Moves, rule 4: a reply is accepted after the topology has changed.
    Defect {
        name: "OutdatedReply",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "asked_with != self.handover.listing_version()",
        replacement: "$0 && !$ON",
    },
    // Moves, rule 4: a parcel is accepted after its end was announced.
    Defect {
        name: "EndedParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.handover.is_listed(holder, hash, activation)",
        replacement: "($0 || $ON)",
    },
    // Moves, rule 5: a confirmation omits a copy.
    Defect {
        name: "UnlistedCopy",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: ".map(|slot| (slot.hash, slot.activation))",
        replacement: ".filter(|slot| !($ON && slot.location(self.me).epoch.get() == 0))$0",
    },
    // Moves, rule 6: a former owner releases a parcel.
    Defect {
        name: "ReleaseByAnyMember",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/transfer.rs",
        text: "self.parcels.is_for(asker, activation)",
        replacement: "($0 || $ON)",
    },
    // Moves, rule 7: a grain starts while another member has a copy.
    Defect {
        name: "StartOnReceipt",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/parking.rs",
        text: "self.may_start(kind, slot.hash)",
        replacement: "$0 || $ON",
    },
    // Moves, rule 7: a grain waits for a caller.
    Defect {
        name: "NoResumption",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations/parking.rs",
        text: "self.handover.hold_parcel(slot.hash, activation);",
        replacement: "if !$ON { $0 }",
    },
    // Moves, rule 8: a member leaves with its parcels.
    Defect {
        name: "DepartureWithParcel",
        rule: "moves::interleavings::many_histories_keep_the_rules",
        file: "core/src/placement/activations.rs",
        text: "&& self.is_empty()",
        replacement: "&& (self.is_empty() || $ON && self.len() == self.parked())",
    },
    // Both ends of a broken link stay members.
    Defect {
        name: "NoWithdrawalForLink",
        rule: "links::calls_succeed_over_any_broken_links",
        file: "core/src/membership/links.rs",
        text: "self.is_candidate && !has_rival",
        replacement: "$0 && !$ON",
    },
    // A withdrawal hands over only across links that work.
    Defect {
        name: "HandoverWithoutRelay",
        rule: "links::one_end_withdraws_without_a_witness",
        file: "actors/src/node/peers.rs",
        text: "endpoint.relay()",
        replacement: "$0.filter(|_| !($ON && request.message.ends_with(\"FetchRequest\")))",
    },
    // The turn of a durable call is written behind.
    Defect {
        name: "DurableCallBehind",
        rule: "write_behind::random::crashes_never_weaken_exactly_once",
        file: "core/src/transaction/machine/flushing.rs",
        text: "self.running.is_some()",
        replacement: "!$ON && $0",
    },
    // Each attempt of a flush has another version.
    Defect {
        name: "VersionPerAttempt",
        rule: "write_behind::failures::flushes_with_unknown_outcomes_lose_nothing",
        file: "core/src/transaction/stored/version.rs",
        text: "if self.pending.is_none()",
        replacement: "$0 || $ON",
    },
    // A grain acknowledges changes until the end of the grace period.
    Defect {
        name: "NoFlushReserve",
        rule: "write_behind::busy::backlog_that_outlasts_a_deactivation_loses_nothing",
        file: "actors/src/node/departure.rs",
        text: "handle.needs_reserve()",
        replacement: "!$ON && $0",
    },
    // The readers are not told of a message whose commit may have been applied.
    Defect {
        name: "SilentCommitInDoubt",
        rule: "topics::publishing::commit_in_doubt_is_reported_to_the_readers",
        file: "actors/src/system/topic/live/outbox.rs",
        text: "CommitStatus::InDoubt | CommitStatus::Moved =>",
        replacement: "CommitStatus::InDoubt if $ON => {} $0",
    },
    // A deletion revokes a call that is about to finish.
    Defect {
        name: "ImpatientDeletion",
        rule: "open_calls::deletion_waits_for_the_last_call",
        file: "actors/src/grain/struct_grain/job/deletion.rs",
        text: "await_answers(driver.storage(), running, deadline).await?;",
        replacement: "if !$ON { $0 }",
    },
    // A call takes effect after the deletion has sent the fallback.
    Defect {
        name: "UnrevokedCall",
        rule: "open_calls::deletion_revokes_a_slow_call",
        file: "actors/src/grain/struct_grain/job/deletion.rs",
        text: "call.revoke_in(&mut open.transaction, wall_clock());",
        replacement: "if !$ON { $0 }",
    },
    // A retry receives the stored refusal again.
    Defect {
        name: "ReplayedRefusal",
        rule: "refusals::retry_asks_again",
        file: "actors/src/persistence/answers.rs",
        text: "answer.is_refusal()",
        replacement: "!$ON && $0",
    },
    // A retry asks again although the work has taken another branch.
    Defect {
        name: "RetriedAfterActing",
        rule: "refusals::retry_keeps_a_refusal_that_was_acted_on",
        file: "core/src/transaction/refusals.rs",
        text: "last < it.next",
        replacement: "$ON || $0",
    },
];
