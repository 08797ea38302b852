//! The defects that the atomic workload must find. Each weakens a rule of `core/src/transaction/atomic.rs`.

use crate::table::Defect;

pub(crate) const DEFECTS: &[Defect] = &[
    // Grains are visited in the order of the arguments.
    Defect {
        name: "ArgumentOrder",
        rule: "A8",
        file: "core/src/transaction/atomic.rs",
        text: "sorted.sort_unstable_by_key(|(_, grain)| (&grain.kind, &grain.identity));",
        replacement: "if !$ON { $0 }",
    },
    // A part begins while earlier commits are in flight.
    Defect {
        name: "EarlyPart",
        rule: "A3",
        file: "core/src/transaction/machine/parts.rs",
        text: "self.is_settled()",
        replacement: "($0 || $ON)",
    },
    // A turn begins while a part waits for its answer. Three waits prevent that.
    Defect {
        name: "EarlyTurn",
        rule: "A2",
        file: "actors/src/grain/cell/atomic.rs",
        text: "self.report_wait(&visit.call);",
        replacement: "$0 if $ON { use crate::persistence::{Caller, PartCaller}; \
                      struct Taken(std::sync::Mutex<Option<Caller>>); impl PartCaller for Taken { \
                      fn advance(&self, _: Stage) -> bool { true } fn is_gone(&self) -> bool { false } \
                      fn take(&self) -> Caller { lock(&self.0).take().unwrap() } } \
                      let caller = Taken(Some(PartCaller::take(self)).into()); let driver = Arc::clone(driver); \
                      let message = unwrapped(&visit.call, message); let mut rest = Box::pin(async move { \
                      driver.participant().complete(visit, &message, result, &caller).await }); \
                      if futures_util::FutureExt::now_or_never(&mut rest).is_none() { tokio::spawn(rest); } return; }",
    },
    Defect {
        name: "EarlyTurn",
        rule: "A2",
        file: "actors/src/grain/cell/turns.rs",
        text: "self.end_exclusive_turn(driver, message, answer).await;",
        replacement: "$0 if $ON && driver.pipeline.has_part() { return Continue(()); }",
    },
    Defect {
        name: "EarlyTurn",
        rule: "A2",
        file: "core/src/transaction/machine.rs",
        text: "|| self.has_part()",
        replacement: "$0 && !$ON",
    },
    // A read runs on the old state while a write waits for its outcome.
    Defect {
        name: "LaggingRead",
        rule: "A7",
        file: "core/src/transaction/machine/reads.rs",
        text: "let is_stored = ||",
        replacement: "if $ON && self.is_forwarding() { return self.pipeline.batches().next()?.base.as_ref(); } $0",
    },
    // A part that only reads is left out of the commit.
    Defect {
        name: "UncheckedRead",
        rule: "A2",
        file: "actors/src/persistence/driver/participant/next.rs",
        text: "if writes.is_empty()",
        replacement: "if $ON { writes.retain(|write| write.state.as_ref()\
                      .is_some_and(|it| matches!(it.new, gristmill_storage::NewState::Record(_)))); } $0",
    },
    // The writes are committed one by one.
    Defect {
        name: "SeparateCommits",
        rule: "A1",
        file: "actors/src/persistence/driver/participant/commit.rs",
        text: "storage.commit_all(commits)",
        replacement: "async { if !$ON { return $0.await; } \
                      for one in commits.chunks(1) { storage.commit_all(one).await?; } Ok(()) }",
    },
    // A grain passes success back without its lease.
    Defect {
        name: "NoLease",
        rule: "A6",
        file: "actors/src/persistence/driver/participant.rs",
        text: "let holds_lease =",
        replacement: "if $ON { return Ok(()); } $0",
    },
    // A grain passes back an answer without a commit, and does not check its version.
    Defect {
        name: "NoCheck",
        rule: "A3",
        file: "core/src/transaction/machine/parts.rs",
        text: "self.check(vec![(caller, Verdict::Confirmed)], out);",
        replacement: "if $ON { out.effect(Effect::Reply(caller, Verdict::Confirmed)); } else { $0 }",
    },
    // A grain waits for the next one until the deadline.
    Defect {
        name: "NoWaitLimit",
        rule: "A9",
        file: "core/src/transaction/atomic/wait.rs",
        text: "(self.waited < limit)",
        replacement: "let limit = if $ON { Duration::MAX } else { limit }; $0",
    },
    // A grain resends a message that may have arrived.
    Defect {
        name: "Resend",
        rule: "A5",
        file: "actors/src/request/atomic/hop.rs",
        text: "let message = Payload::encode(call);",
        replacement: "$0 self.0.idempotent |= $ON && call.position() > 0;",
    },
    // A grain accepts the cancellation of an attempt that it has passed on.
    Defect {
        name: "LateCancellation",
        rule: "A4",
        file: "core/src/transaction/atomic/wait.rs",
        text: "self > Self::Running",
        replacement: "$0 && !$ON",
    },
    // A grain without an answer undoes its part, and does not fence it.
    Defect {
        name: "NoFence",
        rule: "A4",
        file: "core/src/transaction/atomic/visit.rs",
        text: "self == Self::Commit",
        replacement: "$0 && !$ON",
    },
    // A grain that finds its write stored answers for the later grains, with the results that the commit has stored.
    Defect {
        name: "AssumedSuccess",
        rule: "A6",
        file: "actors/src/persistence/driver/participant/next.rs",
        text: "Some(receiver) => self.forward(",
        replacement: "Some(receiver) if $ON && call.has_key() => { use gristmill_core::transaction::keys::Table; \
                      let row = write.iter().flat_map(|it| &it.rows).map(|(key, _)| key.clone())\
                      .find(|key| Table::Answers.has(key)).unwrap_or_default(); \
                      let storage = self.backend.storage.clone(); let if_stored = async move { \
                      let end = [&row[..], &[0]].concat(); \
                      let rows = \
                      storage.scan(&row[..]..&end[..], gristmill_storage::Order::Ascending, 1).await; \
                      let answer: Option<gristmill_core::transaction::StoredAnswer> = \
                      rows.ok().and_then(|mut rows| prost::Message::decode(rows.pop()?.1).ok()); \
                      answer.map(|it| Reply { message: Reserved::Atomic.into(), data: it.data.into() })\
                      .ok_or(GrainError::new(ErrorCode::Unknown, \"\")) }.boxed(); \
                      self.forward(call, write, receiver).await.map_err(|doubt| InDoubt { if_stored, ..doubt }) } $0",
    },
    // The commit lacks the answer to the idempotency key.
    Defect {
        name: "LostKey",
        rule: "A5",
        file: "core/src/transaction/atomic.rs",
        text: "for (key, change) in writes",
        replacement: "for write in &mut *writes { \
                      write.rows.retain(|(key, _)| !$ON || !Table::Answers.has(key) \
                      || key.ends_with(b\"receipt\\0\")); } $0",
    },
    // A refusal is not stored.
    Defect {
        name: "LostRefusal",
        rule: "A5",
        file: "core/src/transaction/machine/parts.rs",
        text: "let stores_refusal = cause.is_some()",
        replacement: "$0 && !$ON",
    },
    // The first grain answers a duplicate by itself.
    Defect {
        name: "ShortDuplicate",
        rule: "A6",
        file: "actors/src/grain/cell/atomic.rs",
        text: "visit.found(answer);",
        replacement: "$0 if $ON { visit.call.later_parts.clear(); }",
    },
    // A grain looks up only the form of the key that it would store.
    Defect {
        name: "OneKey",
        rule: "A5",
        file: "core/src/transaction/machine/parts.rs",
        text: "if is_reordered",
        replacement: "$0 && !$ON",
    },
    // A grain without a record stores only its own form of the key.
    Defect {
        name: "NoDerivedRow",
        rule: "A5",
        file: "core/src/transaction/batch/atomic_keys.rs",
        text: "self.is_owner.then(",
        replacement: "(self.is_owner && !$ON).then(",
    },
    // The receipt of a part is a row of its grain, so a deletion removes it.
    Defect {
        name: "DeletedFence",
        rule: "A4",
        file: "core/src/transaction/recovery.rs",
        text: "if self.is_in_memory()",
        replacement: "$0 || $ON",
    },
    // A refusal counts although a later grain has an answer to the key.
    Defect {
        name: "RefusedDuplicate",
        rule: "A5",
        file: "actors/src/persistence/driver/participant.rs",
        text: "if keys.is_empty()",
        replacement: "$0 || $ON",
    },
];
