//! Random fault schedules: no rule is violated, and the cluster converges.

use gristmill_testkit::simulation::{Bug, Outcome, Schedule, Trial};

fn histories(random: fn(u64, usize) -> Trial) -> Vec<Outcome> {
    let run = |seed| {
        let trial = random(seed, 8);
        let outcome = trial.run();
        if let Some(violation) = &outcome.violation {
            panic!("seed {seed}: {violation}\n{}", trial.shrink().schedule);
        }
        outcome
    };
    (0..40).map(run).collect()
}

// proves MG-2.4
#[test]
fn members_agree_after_any_faults() {
    histories(Trial::random);
}

#[test]
#[ignore = "drill"]
fn minority_stops_before_its_keys_move() {
    let armed = histories(Trial::splits).iter().filter(|outcome| outcome.armed > 0).count();
    assert!(armed >= 10, "P2 was checked in {armed} of 40");
}

/// Partitions a cluster a few milliseconds after new members start, when only some members see them as up.
fn split_while_members_join(bug: Option<Bug>) -> Option<String> {
    let splits = ["n0", "n1", "n0,n2", "n1,n2"].into_iter().flat_map(|side| (1..16).map(move |after| (side, after)));
    let trials = splits.flat_map(|(side, after)| {
        let hosts = if side.len() > 2 { 3 } else { 2 };
        let starts = format!("@1000ms restart n{hosts}\n@1000ms restart n{}\n", hosts + 1);
        let schedule: Schedule = format!("{starts}@{}ms partition {side} for 3000ms", 1000 + after).parse().unwrap();
        (0..4).map(move |seed| Trial { bug, hosts, schedule: schedule.clone(), ..Trial::random(seed, hosts) })
    });
    trials.filter_map(|trial| trial.run().violation.map(|broken| format!("{broken}\n{}", trial.schedule))).next()
}

#[test]
#[ignore = "drill"]
fn partition_during_joins_causes_no_split_brain() {
    assert_eq!(split_while_members_join(None), None);
    let broken = split_while_members_join(Some(Bug::TakesOneConfirmationForAll));
    let broken = broken.expect("newcomers count when all have confirmed them");
    assert!(["P2", "P3"].iter().any(|rule| broken.starts_with(rule)), "{broken}");
}

// proves VA-2.4
#[test]
fn membership_churn_causes_no_duplicate_activation() {
    let outcomes = histories(Trial::deploys);
    let moves: u64 = outcomes.iter().map(|outcome| outcome.grains.moves).sum();
    assert!(moves > 100, "{moves} grains moved");
}

#[test]
fn faults_permit_split_brain_only_after_they_start() {
    let broken = |drift: &str| {
        let schedule = format!("@1000ms partition n0,n1 for 10000ms\n{drift}").parse().unwrap();
        let trial = Trial { bug: Some(Bug::NeverFences), hosts: 5, schedule, ..Trial::random(1, 5) };
        trial.run().violation.map(|violation| violation.rule)
    };
    assert_eq!(broken("@10000ms drift n4 1001"), Some("P2"));
    assert_ne!(broken("@500ms drift n4 1001"), Some("P2"));
}

/// Regression cases: schedules that violated a rule, as shrunk by the simulator.
#[test]
fn regression_schedules_violate_no_rule() {
    let histories = [
        (
            5,
            6378,
            "@2964ms stall n3 for 802ms
            @3086ms kill n4
            @3463ms kill n2
            @3514ms stall n3 for 1876ms
            @3523ms restart n1",
        ),
        (
            10,
            6632,
            "@679ms partition n0,n2,n5,n6,n8 for 653ms
            @858ms restart n3
            @1295ms deaf n0 for 941ms
            @1752ms restart n6",
        ),
        (
            7,
            7475,
            "@1417ms restart n7
            @1509ms deaf n3 for 866ms
            @2594ms partition n1,n5 for 1268ms
            @2950ms restart n2
            @3029ms kill n6
            @3739ms partition n0,n1,n4 for 2316ms",
        ),
        (
            3,
            14_015_327_131_911,
            "@294ms mute n2 for 406ms
            @361ms mute n1 for 2423ms
            @1743ms partition n1,n2 for 1606ms",
        ),
        (
            12,
            29_281_613_614_452,
            "@849ms mute n6 for 101ms
            @1237ms leave n7
            @1442ms deaf n7 for 1793ms
            @2336ms restart n4
            @2668ms restart n7
            @2757ms partition n2,n4,n5,n6,n7,n10 for 2491ms",
        ),
        (
            9,
            28_657_743_774_108,
            "@788ms kill n7
            @1184ms mute n0 for 119ms
            @1373ms partition n0,n1,n5,n7,n8 for 1318ms
            @2409ms partition n0,n1,n2,n3,n5,n8 for 1132ms
            @2486ms restart n10
            @2658ms crash n5
            @3033ms restart n5
            @3176ms mute n5 for 996ms
            @3960ms mute n3 for 1467ms",
        ),
        (
            3,
            14_133_737_645_832,
            "@657ms restart n1
            @1023ms deaf n0 for 1749ms
            @1833ms restart n0
            @2130ms cut n2,n1 for 1753ms
            @2290ms kill n1
            @2914ms kill n0
            @3208ms restart n1
            @3797ms mute n1 for 1942ms",
        ),
        (
            4,
            14_015_327_148_319,
            "@3429ms crash n1
            @3665ms restart n3
            @3958ms restart n0
            @4289ms restart n2",
        ),
    ];
    for (hosts, seed, schedule) in histories {
        let trial = Trial { hosts, schedule: schedule.parse().unwrap(), ..Trial::random(seed, hosts) };
        assert_eq!(trial.run().violation, None, "seed {seed}");
    }
}
