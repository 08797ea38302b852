//! A step has finished, but its record still waits behind a turn when the grace period ends.

use std::sync::Mutex;

use gristmill::Turn;
use gristmill::durable::Job;

use super::*;

/// The steps that have begun.
type Begun = Arc<Mutex<Vec<&'static str>>>;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Oven {}

#[gristmill::grain]
impl Oven {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().bake());
    }

    async fn occupy(&mut self, duration: Duration) {
        sleep(duration).await;
    }

    async fn bake(job: &Job<Self>, begun: &Begun) {
        tokio::join!(biased; step(job, begun, "short", SECOND), step(job, begun, "long", MINUTE));
    }
}

async fn step(job: &Job<Oven>, begun: &Begun, name: &'static str, duration: Duration) {
    let work = move |_| async move {
        begun.lock().unwrap().push(name);
        sleep(duration).await;
        Ok(())
    };
    job.step(name, work).await;
}

/// The grace period of a drain ends 4 s after the turn has begun.
async fn steps_behind_turn_of(duration: Duration) -> Vec<&'static str> {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let begun = Begun::default();
    let config = |host| site.without_kinds(host).kind(Kind::with::<Oven>(Arc::clone(&begun)));
    let (_first, context) = start(config("a")).await;
    let _second = start(config("b")).await;
    let oven = OvenClient::new(&context, "a");
    oven.start().await.unwrap();
    sleep(SECOND / 10).await;
    oven.occupy(duration).one_way().await.unwrap();
    sleep(2 * SECOND).await;
    context.operator("test").grace(2 * SECOND).drain(context.owner(("oven", "a")).unwrap().id).await.unwrap();
    sleep(15 * SECOND).await;
    begun.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn finished_step_is_recorded_after_the_others_are_aborted() {
    assert_eq!(steps_behind_turn_of(Duration::from_millis(3_700)).await, ["short", "long", "long"]);
}

#[tokio::test(start_paused = true)]
async fn finished_step_is_recorded_after_its_grain_is_cut_off() {
    assert_eq!(steps_behind_turn_of(MINUTE).await, ["short", "long", "long"]);
}
