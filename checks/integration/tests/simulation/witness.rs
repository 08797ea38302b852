//! Members that use the witness, under random faults and in the failures that the documentation gives times for.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill_testkit::simulation::witness::{Action, Defect, Family, Plan};
use gristmill_testkit::simulation::{Fault, Host, Kind};

const LASTING: Duration = Duration::from_secs(100);

#[test]
#[ignore = "long"]
fn random_plans_violate_no_rule() {
    for (family, seed) in Family::ALL.into_iter().flat_map(|family| (0..25).map(move |seed| (family, seed))) {
        assert_eq!(Plan::random(family, seed).run(None).err(), None, "{family:?} {seed}");
    }
}

#[test]
fn same_plan_gives_same_history() {
    let trace = |seed| Plan::random(Family::Faults, seed).run(None);
    assert_eq!(trace(11), trace(11));
    assert_ne!(trace(11), trace(12));
}

#[test]
fn every_planted_defect_is_found() {
    for (defect, rule, family, known) in Defect::PLANTED {
        let breaks_rule = |seed: &u64| Plan::random(family, *seed).run(Some(defect)).is_err_and(|it| it.rule == rule);
        // The recorded seed is tried first, but a code change may have altered its history.
        let seed = [known].into_iter().chain(0..2000).find(breaks_rule);
        println!("{defect:?} violates {rule} with seed {known}, now {seed:?}");
        assert_eq!(seed.map(|seed| Plan::random(family, seed).run(None).err()), Some(None), "{defect:?}");
    }
}

#[test]
fn every_rule_has_a_defect() {
    let module = include_str!("../../../../simulator/src/witness.rs");
    let rules = module.lines().filter_map(|line| line.strip_prefix("//! | ")?.split(' ').next()).skip(2);
    assert_eq!(rules.collect::<BTreeSet<_>>(), Defect::PLANTED.iter().map(|(_, rule, ..)| *rule).collect());
}

/// The longest simulated time until the others serve alone, after the first `failed` of `members` have this fault.
fn slowest_recovery(members: usize, failed: usize, kind: Kind) -> Duration {
    let survivors: Vec<_> = (failed..members).map(Host).collect();
    let faults = || (0..failed).map(|host| Action::Fault(Fault::new(kind, [Host(host)], LASTING)));
    (0..10).map(|seed| Plan::of(seed, members, faults()).time_to_recover(&survivors).unwrap()).max().unwrap()
}

#[test]
#[ignore = "drill"]
fn lost_hosts_are_replaced_within_the_bounds() {
    for kind in [Kind::Crash, Kind::Stall] {
        for (members, failed, seconds) in [(2, 1, 5), (3, 1, 5), (5, 2, 5), (3, 2, 8), (5, 3, 8), (5, 4, 8)] {
            let time = slowest_recovery(members, failed, kind);
            assert!(time < Duration::from_secs(seconds), "{kind:?} of {failed} of {members}: {time:?}");
        }
    }
}

#[test]
fn killed_processes_are_replaced_within_the_bounds() {
    for (members, failed, seconds) in [(2, 1, 1), (5, 2, 1), (3, 2, 3)] {
        let time = slowest_recovery(members, failed, Kind::Kill);
        assert!(time < Duration::from_secs(seconds), "{failed} of {members}: {time:?}");
    }
    let restart = [Action::Fault(Fault::new(Kind::Restart, [Host(0)], Duration::ZERO))];
    assert!(Plan::of(1, 1, restart).time_to_recover(&[Host(0)]).unwrap() < Duration::from_secs(3));
}

#[test]
fn larger_side_continues_behind_a_refusing_firewall() {
    for seed in 0..20 {
        let plan = Plan::of(seed, 5, [Action::Reject(vec![Host(0), Host(1)], LASTING)]);
        assert_eq!(plan.time_to_recover(&[Host(2), Host(3), Host(4)]).err(), None, "seed {seed}");
    }
}

#[test]
fn smaller_side_continues_if_only_it_has_the_database() {
    for seed in 0..20 {
        let partition = Fault::new(Kind::Partition, [Host(0), Host(1), Host(2)], LASTING);
        let plan = Plan::of(seed, 4, [Action::Fault(partition)]);
        assert_eq!(plan.time_to_recover(&[Host(3)]).err(), None, "seed {seed}");
    }
}

#[test]
fn members_without_the_database_withdraw_within_the_bound() {
    let cut = |host| Action::Fault(Fault::new(Kind::Cut, [Host(host), Plan::DATABASE], LASTING));
    for (members, failed) in [(2, 1), (3, 1), (3, 2), (5, 4)] {
        let survivors: Vec<_> = (failed..members).map(Host).collect();
        for seed in 0..10 {
            let time = Plan::of(seed, members, (0..failed).map(cut)).time_to_recover(&survivors).unwrap();
            assert!(time < Duration::from_secs(10), "{failed} of {members}, seed {seed}: {time:?}");
        }
    }
}
