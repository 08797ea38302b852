//! The rules for topics, metadata keys and the steps of jobs.

use std::collections::BTreeMap;

use super::{Check, Tolerate};
use crate::contract::finding::Direction;
use crate::contract::version::{KnownStep, metadata_path, step_path, topic_path};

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
        for job in self.old.methods.keys() {
            let before = old.steps_of(job);
            let mut now = new.steps_of(job);
            if old.atomic_steps.is_none() {
                // A file of 0.1.4 omits these steps, so they need not be new.
                now.retain(|name, step| step.parts.is_none() || step.result.is_some() || before.contains_key(name));
            }
            self.renamed_steps(job, &before, &now);
        }
    }

    pub(super) fn atomic_parts(&mut self) {
        let Some((old, new)) = self.details() else { return };
        for job in self.old.methods.keys() {
            let steps = new.steps_of(job);
            for (name, before) in old.steps_of(job) {
                // In a file of 0.1.4, a step that the test has added may be atomic.
                let is_known = old.atomic_steps.is_some() || before.result.is_none();
                if let Some(now) = steps.get(name).filter(|now| is_known && now.parts != before.parts) {
                    let problem = format!(
                        "the step was {}, but is now {}, so jobs that have recorded it would be held, or get the \
                         results of another call",
                        describe_parts(before),
                        describe_parts(*now)
                    );
                    let remedy = "Keep this job until none is stored, and make the change in a new job. Accept it if \
                                  stored jobs still get the same parts";
                    self.report(&step_path(job, name), problem, remedy);
                }
            }
        }
    }

    /// A step whose result has another type needs a new name, so that is reported only for an atomic call.
    fn renamed_steps(&mut self, job: &str, old: &BTreeMap<&str, KnownStep<'_>>, new: &BTreeMap<&str, KnownStep<'_>>) {
        for (name, before) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
            let path = step_path(job, name);
            let is_atomic = before.parts.is_some();
            let mut added = new.iter().filter(|(name, _)| !old.contains_key(*name));
            if let Some((other, _)) = added.find(|(_, now)| is_atomic || !self.has_other_result(&path, before, now)) {
                let problem = format!("the step seems to be renamed to `{other}`, so stored jobs would run it again");
                let remedy = if is_atomic {
                    "Keep its name, because its call would take effect twice. If the steps are unrelated, accept \
                     this change, and declare the old name with `job.removed_steps`"
                } else {
                    "Accept this change if its result has another type, or if they may run it, and declare the old \
                     name with `job.removed_steps`. Otherwise keep its name"
                };
                self.report(&path, problem, remedy);
            }
        }
    }

    /// `false` unless both types are declared.
    fn has_other_result(&self, path: &str, old: &KnownStep<'_>, new: &KnownStep<'_>) -> bool {
        let Some((old, new)) = old.result.zip(new.result) else { return false };
        let differs = |direction| !self.mismatches(path, old, new, direction).is_empty();
        differs(Direction::Backward) || differs(Direction::Forward)
    }
}

fn describe_parts(step: KnownStep<'_>) -> String {
    step.parts.map_or_else(|| "no atomic call".into(), |parts| format!("an atomic call of ({})", parts.join(", ")))
}

/// Pairs the removed names with the added ones.
fn renames<'a, T>(
    old: &'a BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    removed.zip(new.keys().filter(|name| !old.contains_key(*name)))
}
