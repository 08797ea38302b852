//! The rules for topics, metadata keys and the steps of jobs.

use std::collections::BTreeMap;

use super::{Check, Tolerate};
use crate::contract::finding::Direction;
use crate::contract::version::{Step, metadata_path, step_path, topic_path};

impl Check<'_> {
    /// Compares the types of those that both versions have.
    pub(super) fn declared_types(&mut self, direction: Direction) {
        let Some((old, new)) = self.details() else { return };
        let new = new.roots();
        for before in old.roots() {
            if let Some(now) = new.iter().find(|now| now.path == before.path) {
                self.flow(&before.path, before.shape, now.shape, direction, Tolerate::AnyLoss);
                if direction == Direction::Forward {
                    self.renamed_fields(&before.path, before.shape, now.shape);
                }
            }
        }
    }

    pub(super) fn declared_names(&mut self) {
        let Some((old, new)) = self.details() else { return };
        for (name, before) in &old.topics {
            let problem = match new.topics.get(name) {
                None => "the topic was removed or renamed, but its subscriptions and messages may be stored",
                Some(now) if before.is_durable && !now.is_durable => "the topic is no longer durable",
                Some(_) => continue,
            };
            self.report(&topic_path(name), problem, "Keep its declaration until it has no subscribers");
        }
        for (name, other) in renames(&old.metadata, &new.metadata) {
            let problem = format!("the key seems to be renamed to `{other}`, which old and stored calls do not have");
            self.report(&metadata_path(name), problem, "Keep its name. If they are unrelated, accept this change");
        }
        for (job, before) in &old.steps {
            if let Some(now) = new.steps.get(job) {
                self.renamed_steps(job, before, now);
            }
        }
    }

    /// A step whose result has another type needs a new name, so that is not reported.
    fn renamed_steps(&mut self, job: &str, old: &BTreeMap<String, Step>, new: &BTreeMap<String, Step>) {
        for (name, before) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
            let path = step_path(job, name);
            let mut added = new.iter().filter(|(name, _)| !old.contains_key(*name));
            if let Some((other, _)) = added.find(|(_, now)| !self.has_other_result(&path, before, now)) {
                let problem = format!("the step seems to be renamed to `{other}`, so stored jobs would run it again");
                let remedy = "Accept this change if its result has another type, or if they may run it, and declare \
                              the old name with `job.removed_steps`. Otherwise keep its name";
                self.report(&path, problem, remedy);
            }
        }
    }

    /// `false` unless both types are declared.
    fn has_other_result(&self, path: &str, old: &Step, new: &Step) -> bool {
        let Some((old, new)) = old.result.as_ref().zip(new.result.as_ref()) else { return false };
        let differs = |direction| !self.mismatches(path, old, new, direction).is_empty();
        differs(Direction::Backward) || differs(Direction::Forward)
    }
}

/// Pairs the removed names with the added ones.
fn renames<'a, T>(
    old: &'a BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    removed.zip(new.keys().filter(|name| !old.contains_key(*name)))
}
