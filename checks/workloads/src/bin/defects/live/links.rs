//! Defects in the handling of broken links.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A withdrawal hands over only across links that work.
    Defect {
        name: "HandoverWithoutRelay",
        rule: "links::one_end_withdraws_without_a_witness",
        file: "actors/src/node/peers.rs",
        text: "endpoint.relay()",
        replacement: "$0.filter(|_| !($ON && request.message.ends_with(\"FetchRequest\")))",
    },
    // Both ends of a broken link stay members.
    Defect {
        name: "NoWithdrawalForLink",
        rule: "links::calls_succeed_over_any_broken_links",
        file: "core/src/membership/links.rs",
        text: "self.is_candidate && !has_rival",
        replacement: "$0 && !$ON",
    },
    // A short break causes a withdrawal.
    Defect {
        name: "ImpatientLink",
        rule: "links::short_break_moves_no_grain",
        file: "core/src/membership/links.rs",
        text: "link.relayed >= LASTING_ROUNDS",
        replacement: "$0 || $ON && link.relayed > 0",
    },
    // The number of broken links does not matter in the election.
    Defect {
        name: "YoungestWithdraws",
        rule: "links::member_with_several_broken_links_withdraws",
        file: "core/src/membership/links/election.rs",
        text: "links.get(&host.id)?.len()",
        replacement: "$0 * usize::from(!$ON)",
    },
    // A connection that carries no data stays in use.
    Defect {
        name: "HungLaneStays",
        rule: "links::short_break_moves_no_grain",
        file: "actors/src/system/links.rs",
        text: "hung.close(\"it carries no data\");",
        replacement: "if !$ON { $0 }",
    },
    // A withdrawn member returns after one successful check.
    Defect {
        name: "NoProbation",
        rule: "links::member_returns_only_over_a_stable_link",
        file: "core/src/membership/links.rs",
        text: "self.passed >= self.required",
        replacement: "$0 || $ON && has_reached_all",
    },
    // A withdrawn seed that reaches no member forms a cluster.
    Defect {
        name: "WithdrawnSeed",
        rule: "links::withdrawn_member_forms_no_second_cluster",
        file: "actors/src/cluster/rejoin.rs",
        text: "!config.settings.witness",
        replacement: "$0 && !$ON",
    },
];
