//! Defects of fallbacks and of an operator's retries. Their tests are in `work`.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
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
    // A job that has failed for a day falls back while its call runs.
    Defect {
        name: "UnsettledExpiry",
        rule: "open_calls::day_of_failures_revokes_the_call",
        file: "actors/src/grain/struct_grain/job/ending.rs",
        text: "self.call.or.is_some()",
        replacement: "!$ON && $0",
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
