//! The rules for topics, metadata keys and the steps of jobs.

use std::collections::BTreeMap;

use super::{Check, Tolerate};
use crate::contract::finding::Direction;
use crate::contract::version::{metadata_path, step_path, topic_path};

impl Check<'_> {
    /// Compares the types of those that both versions have.
    pub(super) fn declared_types(&mut self, direction: Direction) {
        let Some((old, new)) = self.details() else { return };
        let new = new.roots();
        for before in old.roots() {
            if let Some(now) = new.iter().find(|now| now.path == before.path) {
                self.flow(&before.path, before.shape, now.shape, direction, Tolerate::AnyLoss);
                if direction == Direction::Forward {
                    self.renamed_fields(&before.path, before.shape, now.shape, None);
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
            let Some(now) = new.steps.get(job) else { continue };
            for (name, other) in renames(before, now) {
                let problem = format!("the step seems to be renamed to `{other}`, so stored jobs would run it again");
                self.report(&step_path(job, name), problem, "Keep its name. If they may run it, accept this change");
            }
        }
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
