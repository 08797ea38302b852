//! Members whose memory budget cannot be met, or is too small for the grains in use.

use gristmill::report::Level;

use super::problem::{About, Facts, Problem};
use crate::document::format::capitalized;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, node) in facts.view.reports() {
        let Some(memory) = node.report.diagnostics.as_ref().and_then(|it| it.memory.as_ref()) else { continue };
        let problem = |condition, text: &str| Problem::new(Level::Warning, condition, About::Member(name), text);
        if memory.exceeded_since.is_some() {
            let effect = format!("It may run out of memory. {}.", capitalized(&memory.cause));
            let exceeded = problem("memory_exceeded", "cannot meet its memory budget");
            problems.push(exceeded.since(memory.exceeded_since).effect(effect));
        }
        if memory.thrashing_since.is_some() {
            let effect = "Calls wait for grains to be loaded again. Give it more memory, or add members.";
            let thrashing = problem("memory_thrashing", "keeps deactivating the same grains for its memory budget");
            problems.push(thrashing.since(memory.thrashing_since).effect(effect));
        }
    }
    problems
}
