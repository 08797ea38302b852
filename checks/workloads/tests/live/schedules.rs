//! Scheduled calls and their order, and series with a cron expression or with several times of day.

mod expiry;
mod times;

use std::time::{Duration, UNIX_EPOCH};

use gristmill::durable::Recurrence;
use gristmill::{Kind, Turn};
use gristmill_core::work::recurrence::{Rule, TimeOfDay, Timetable, Unit};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::World;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, run};

/// When a simulation begins, since 1970.
const START: Duration = Duration::from_secs(1_893_456_000);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Bell {
    /// The minutes since the start for which the runs were due.
    runs: Vec<u64>,
}

#[gristmill::grain]
impl Bell {
    fn schedule(&mut self, turn: &Turn<Self>, rule: &Recurrence) {
        turn.every(rule.clone()).send(turn.me().ring());
    }

    /// Scheduling the same rule again must not drop the missed runs.
    fn ring(&mut self, turn: &Turn<Self>, rule: &Recurrence) {
        self.runs.push(turn.due().duration_since(UNIX_EPOCH + START).unwrap().as_secs() / 60);
        self.schedule(turn, rule);
    }

    fn schedule_twice(&mut self, turn: &Turn<Self>, second: String, name: Option<String>) {
        turn.every(Recurrence::cron("0 9 * * MON", "UTC")).send(turn.me().ring());
        let later = turn.every(Recurrence::cron(&second, "UTC"));
        match name {
            Some(name) => later.named(&name).send(turn.me().ring()),
            None => later.send(turn.me().ring()),
        };
    }

    fn runs(&self) -> Vec<u64> {
        self.runs.clone()
    }
}

async fn runs_after_outage(world: &World, rule: Recurrence, minutes: u32) -> Vec<u64> {
    let bell = BellClient::new(&world.start(1, [Kind::with::<Bell>(rule)]).await, "a");
    bell.schedule().await.unwrap();
    world.jump(minutes * MINUTE);
    sleep(10 * SECOND).await;
    bell.runs().await.unwrap()
}

#[test]
fn each_time_of_a_day_runs_once() {
    for (rule, expected) in [
        (Recurrence::days(1, "UTC").at(2, 0).and_at(0, 30), [30, 120]),
        (Recurrence::cron("0,1 2 * * *", "Europe/Berlin"), [60, 61]),
        (Recurrence::cron("@hourly", "UTC"), [60, 120]),
    ] {
        run(async |world| assert_eq!(runs_after_outage(world, rule.clone(), 150).await, expected));
    }
}

#[test]
fn only_the_last_missed_time_runs_without_catch_up() {
    let rule = Recurrence::cron("*/5 * * * *", "UTC").catch_up(false);
    run(async |world| assert_eq!(runs_after_outage(world, rule.clone(), 100_004).await, [100_000]));
}

#[test]
fn second_rule_for_one_call_in_a_turn_is_reported() {
    run(async |world| {
        capture_log();
        let bell = BellClient::new(&world.start(1, [Kind::with::<Bell>(Recurrence::interval(MINUTE))]).await, "a");
        for (second, name, warns) in
            [("0 9 * * MON", None, false), ("0 12 * * SAT", Some("weekend"), false), ("0 12 * * SAT", None, true)]
        {
            bell.schedule_twice(second.to_owned(), name.map(str::to_owned)).await.unwrap();
            assert_eq!(take_log().contains("only the last applies"), warns, "{second} {name:?}");
        }
    });
}

/// The fields that version 0.1.3 keeps when it rewrites a series.
#[derive(Message)]
struct ReleasedTimetable {
    #[prost(message, required, tag = "1")]
    rule: ReleasedRule,
    #[prost(uint64, tag = "2")]
    anchor: u64,
    #[prost(uint64, tag = "3")]
    next: u64,
}

#[derive(Message)]
struct ReleasedRule {
    #[prost(int32, tag = "1")]
    unit: i32,
    #[prost(uint64, tag = "2")]
    count: u64,
    #[prost(string, tag = "3")]
    zone: String,
    #[prost(uint32, repeated, tag = "4")]
    days: Vec<u32>,
    #[prost(message, optional, tag = "5")]
    time: Option<TimeOfDay>,
    #[prost(uint64, optional, tag = "6")]
    start: Option<u64>,
    #[prost(bool, tag = "7")]
    catches_up: bool,
}

#[test]
fn older_member_neither_misreads_nor_damages_a_rule() {
    let daily = |hours: &[u32]| {
        let times = hours.iter().map(|&hour| TimeOfDay { hour, minute: 0 }).collect();
        Rule { unit: Unit::Days.into(), count: 1, zone: "UTC".into(), times, start: Some(999), ..Rule::default() }
    };
    let cron = Rule { unit: Unit::Cron.into(), cron: "0 9 * * *".into(), ..daily(&[]) };
    for (rule, is_evaluated) in [(daily(&[9]), true), (daily(&[9, 17]), false), (cron, false)] {
        let stored = Timetable::new(rule, 0, |_, _, earliest| Ok(earliest)).unwrap().encode_to_vec();
        let released = ReleasedTimetable::decode(stored.as_slice()).unwrap();
        assert_eq!(released.rule.unit <= Unit::Months as i32, is_evaluated);
        assert_eq!(released.encode_to_vec(), stored);
    }
}
