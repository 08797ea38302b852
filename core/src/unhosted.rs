//! Decides when a kind that has stored grains, but no host, is reported.
//!
//! Each member observes this for itself, and stores nothing. So the grace period begins again when the member does.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use crate::wall_time;

/// How long a stored kind may lack a host. An estimate of a slow deploy that stops all its hosts first.
const GRACE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The stored kinds that had no host at the last check.
#[derive(Debug, Default)]
pub struct UnhostedKinds(BTreeMap<String, Absence>);

#[derive(Debug)]
struct Absence {
    since: u64,
    is_reported: bool,
}

impl UnhostedKinds {
    /// Takes the result of a check, and returns the kinds whose report begins with it.
    pub fn observe(&mut self, now: u64, unhosted: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut before = take(&mut self.0);
        let mut begun = Vec::new();
        for kind in unhosted {
            let mut absence = before.remove(&kind).unwrap_or(Absence { since: now, is_reported: false });
            if !absence.is_reported && now >= wall_time::after(absence.since, GRACE_PERIOD) {
                absence.is_reported = true;
                begun.push(kind.clone());
            }
            self.0.insert(kind, absence);
        }
        begun
    }

    /// The reported kinds, each with the time of the first check that found it without a host.
    #[must_use]
    pub fn reported(&self) -> BTreeMap<String, u64> {
        let reported = self.0.iter().filter(|(_, absence)| absence.is_reported);
        reported.map(|(kind, absence)| (kind.clone(), absence.since)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    #[test]
    fn kind_is_reported_once_after_the_grace_period() {
        let mut kinds = UnhostedKinds::default();
        let begun = [1, 5, 6, 7].map(|minute| kinds.observe(minute * MINUTE, ["order".into()]).len());
        assert_eq!(begun, [0, 0, 1, 0]);
        assert_eq!(kinds.reported(), [("order".into(), MINUTE)].into());
    }

    #[test]
    fn absences_do_not_add_up() {
        let mut kinds = UnhostedKinds::default();
        for minute in 0..20 {
            kinds.observe(minute * MINUTE, (minute % 5 > 0).then(|| "order".into()));
            assert!(kinds.reported().is_empty());
        }
    }
}
