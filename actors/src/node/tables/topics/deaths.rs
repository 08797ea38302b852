//! The members that were recently declared dead. A quiet topic may look only after their quarantine has ended.

use std::collections::VecDeque;
use std::sync::Mutex;

use gristmill_messages::MemberId;

use crate::runtime::sync::lock;

/// A topic that misses older deaths still reports a gap for the newer ones.
const CAPACITY: usize = 256;

/// Oldest first, and numbered from one.
#[derive(Default)]
pub(crate) struct Deaths(Mutex<VecDeque<Death>>);

#[derive(Clone, Copy)]
pub(crate) struct Death {
    pub(crate) number: u64,
    pub(crate) member: MemberId,
}

impl Deaths {
    pub(crate) fn add(&self, member: MemberId) {
        let mut deaths = lock(&self.0);
        let number = deaths.back().map_or(1, |last| last.number + 1);
        if deaths.len() == CAPACITY {
            deaths.pop_front();
        }
        deaths.push_back(Death { number, member });
    }

    pub(crate) fn last_number(&self) -> u64 {
        lock(&self.0).back().map_or(0, |last| last.number)
    }

    pub(crate) fn after(&self, number: u64) -> Vec<Death> {
        lock(&self.0).iter().filter(|death| death.number > number).copied().collect()
    }
}
