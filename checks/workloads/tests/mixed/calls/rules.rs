//! The sections "Calls" and "Ordering" of `docs/semantics.md`.

use crate::caller::Returned;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::History;

pub(super) const RULES: &[Rule] = rules![reply_follows_its_commit];

fn reply_follows_its_commit(history: &History) -> Verdict {
    for returned in history.observed::<Returned>() {
        let Ok(execution) = returned.result else { continue };
        ensure!(history.committed_at(execution).is_some_and(|at| at < returned.at), "{returned:?}");
    }
    Ok(())
}
