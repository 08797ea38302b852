//! Work of every sort is counted once in the statistics and the charts of its kind.
#![allow(deprecated, reason = "reminders are counted too")]

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::run_once;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admin::AdminApi;
use crate::harness::{MINUTE, SECOND, Service, Work, distribute, matrix};

const STORED: Topic<u8> = Topic::durable("stored");
const LIVE: Topic<bool> = Topic::at_most_once("live");

/// Each is called once.
const METHODS: [&str; 11] =
    ["atomic", "durable", "keyed", "live", "one_way", "recurring", "reminded", "scheduled", "start", "stored", "tick"];

/// The end of the job counts too.
const JOB_STEPS: usize = 3;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Meter {}

#[gristmill::grain]
impl Meter {
    async fn start(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&STORED);
        turn.subscribe(&LIVE);
        turn.send(turn.me().durable());
        turn.send(turn.me().job());
        turn.after(SECOND).send(turn.me().scheduled());
        turn.every(SECOND).send(turn.me().recurring());
        turn.start_timer(SECOND, turn.me().tick());
        turn.remind("reminded", SECOND).await.unwrap();
    }

    fn scheduled(&mut self, turn: &Turn<Self>) {
        turn.publish(&STORED, &1);
        turn.publish(&LIVE, &true);
    }

    fn recurring(&mut self, turn: &Turn<Self>) {
        turn.cancel(turn.me().recurring());
    }

    fn tick(&mut self, turn: &Turn<Self>) {
        turn.stop_timer(turn.me().tick());
    }

    async fn job(job: &Job<Self>) {
        job.step("first", |_| async { Ok(()) }).await;
        job.update("second", |_, _| ()).await;
    }

    #[call(subscriber)]
    fn stored(&mut self, _message: u8) {}

    #[call(subscriber)]
    fn live(&mut self, _message: bool) {}

    fn atomic(&mut self) {}

    fn durable(&mut self) {}

    fn keyed(&mut self) {}

    fn one_way(&mut self) {}

    fn reminded(&mut self) {}
}

#[test]
fn work_of_every_sort_is_counted_once() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::of::<Meter>()]).await;
        let admin = AdminApi::new(world);
        let meter = MeterClient::new(&context, "meter");
        meter.start().await.unwrap();
        meter.keyed().once("key").await.unwrap();
        meter.one_way().one_way().await.unwrap();
        context.atomically(vec![meter.atomic()]).await.unwrap();

        let kind = admin.wait_for("cluster", |it| methods(&it["kinds"][0]) == METHODS).await["kinds"][0].take();
        assert!(kind["job_steps"].as_f64() > Some(0.0) && kind["work"]["calls"].as_f64() > kind["calls"].as_f64());

        world.jump(MINUTE);
        let in_last_minute = |history: &Value| history["work"]["meter"]["calls"][58].as_f64().unwrap() * 60.0;
        let history = admin.wait_for("history", |history| in_last_minute(history) > 0.0).await;
        assert_eq!(in_last_minute(&history).round() as usize, METHODS.len() + JOB_STEPS);
    });
}

matrix!(failing_work_has_an_error_rate);
async fn failing_work_has_an_error_rate(world: &World, work: Work) {
    let context = world.start(1, [Service::new(world, async |_, _| Err("no route".into())).kind()]).await;
    let admin = AdminApi::new(world);
    distribute(&context, work, [0]).await;

    let cluster = admin.wait_for("cluster", |it| it["kinds"][0]["work"]["errors"].as_f64() > Some(0.0)).await;
    assert_eq!(cluster["kinds"][0]["errors"], 0.0, "no caller has seen an error");
    let history = admin.get("history").await;
    assert!(history["work"]["worker"]["errors"][59].as_f64() > Some(0.0));
    assert_eq!(history["kinds"]["worker"]["errors"][59], 0.0);
}

fn methods(kind: &Value) -> Vec<&str> {
    let mut names: Vec<_> = kind["methods"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}
