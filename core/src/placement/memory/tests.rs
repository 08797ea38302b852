use core::num::NonZeroU64;

use super::*;

const INTERVAL: Duration = Duration::from_secs(5);

/// Grains of 100 bytes. The higher the id, the longer it has been unused.
fn grains(count: u64) -> Vec<(ActivationId, MemoryUse)> {
    let grain = |id| (ActivationId::new(NonZeroU64::new(id).unwrap()), MemoryUse { bytes: 100, last_use: count - id });
    (1..=count).map(grain).collect()
}

#[test]
fn nothing_is_deactivated_within_the_budget() {
    let checked = Budget::new(1_000, INTERVAL).check(Timestamp::ZERO, None, grains(10), |_| panic!("deactivated"));
    assert_eq!(
        checked,
        Checked {
            bytes: 1_000,
            limit: 1_000,
            allowed_growth: 62,
            allowed_resident: usize::MAX,
            delay: INTERVAL,
            exceeded: None
        }
    );
}

#[test]
fn only_a_refusal_passes_on_to_a_more_recent_grain() {
    let mut asked = Vec::new();
    let checked = Budget::new(1_000, INTERVAL).check(Timestamp::ZERO, None, grains(12), |activation| {
        asked.push(activation.get());
        match activation.get() {
            12 => Reclaim::Refused,
            11 => Reclaim::Storing,
            10 => Reclaim::AlreadyDeactivating,
            _ => Reclaim::Deactivating,
        }
    });
    assert_eq!(asked, [12, 11, 10, 9]);
    assert_eq!(checked.bytes, 1_000);
}

#[test]
fn lasting_excess_backs_off_and_is_reported() {
    let mut budget = Budget::new(1_000, INTERVAL);
    let mut elapsed = Duration::ZERO;
    let mut checks = 0;
    while elapsed < Duration::from_secs(130) {
        let checked = budget.check(Timestamp::new(elapsed), None, grains(11), |_| Reclaim::Refused);
        assert_eq!(checked.exceeded, (elapsed.as_secs() >= 5).then_some(Exceeded::Grains));
        elapsed += checked.delay;
        checks += 1;
    }
    assert_eq!(checks, 33);
}

#[test]
fn checks_of_a_scan_take_linear_work() {
    for answer in [Reclaim::Deactivating, Reclaim::Refused] {
        let mut budget = Budget::new(100_000, INTERVAL);
        let mut active = 0;
        let mut loaded = 0;
        let mut visited = 0;
        while loaded < 10_000 {
            visited += active;
            let checked = budget.check(Timestamp::ZERO, None, grains(active as u64), |_| answer);
            let new = checked.allowed_growth / 100 + 1;
            loaded += new;
            active = checked.bytes / 100 + new;
        }
        assert!(visited < 17 * loaded, "{answer:?}: {visited}");
    }
}
