//! How often each thing has happened, which shows what a workload does not reach.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

/// Clones share their counts.
#[derive(Clone, Default)]
pub(crate) struct Counts(Arc<Mutex<BTreeMap<String, u64>>>);

impl Counts {
    pub(crate) fn add(&self, name: impl Into<String>) {
        *self.0.lock().unwrap().entry(name.into()).or_default() += 1;
    }

    pub(crate) fn add_all(&self, other: &Self) {
        let mut counts = self.0.lock().unwrap();
        for (name, count) in &*other.0.lock().unwrap() {
            *counts.entry(name.clone()).or_default() += count;
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.lock().unwrap().contains_key(name)
    }

    pub(crate) fn clear(&self) {
        self.0.lock().unwrap().clear();
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &*self.0.lock().unwrap() {
            writeln!(f, "{count:>8}  {name}")?;
        }
        Ok(())
    }
}
