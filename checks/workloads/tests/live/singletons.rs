//! A singleton is active without a caller.

use std::panic::resume_unwind;
use std::time::Duration;

use bytes::Bytes;
use gristmill::generated::simulation::ActivityKind;
use gristmill::monitoring::ClusterEvent;
use gristmill::{Call, ClusterConfig, Grain, GrainContext, GrainError, Kind, Reply, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Entry, Event, Host, Internals as _};
use tokio::time::sleep;

use crate::harness::{SECOND, inject, run, run_with, with_rejoin, without_database, without_witness};

const MAIN: (&str, &str) = ("ingress", "main");

/// Its name says how it behaves.
struct Ingress;

impl Grain for Ingress {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        match &*context.identity().identity {
            "failing" => return Err(GrainError::internal("the broker is down")),
            "stopping" => drop(context.timer("stop", Duration::ZERO)),
            _ => {}
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        match call.name() {
            "stop" => context.stop(),
            // Bypasses the panic hook, which would fail the run.
            "panic" => resume_unwind(Box::new("a bug")),
            _ => {}
        }
        Reply::empty()
    }
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Shard {
    offset: u64,
}

#[gristmill::grain(kind = "ingress", name_type = u32)]
impl Shard {
    fn offset(&self) -> u64 {
        self.offset
    }
}

fn ingress() -> Kind {
    Kind::new("ingress", || Ingress).idle_after(SECOND)
}

fn entries(world: &World, is_wanted: fn(&ActivityKind) -> bool) -> Vec<Entry> {
    let mut entries = world.history_from(0);
    entries.retain(|entry| matches!(&entry.event, Event::Activity(activity) if is_wanted(&activity.kind)));
    entries
}

fn activations(world: &World) -> Vec<Entry> {
    entries(world, |kind| *kind == ActivityKind::Activated)
}

fn deactivations(world: &World) -> Vec<Entry> {
    entries(world, |kind| matches!(kind, ActivityKind::Deactivated { .. }))
}

fn last_activation(world: &World) -> Entry {
    activations(world).pop().expect("the singleton was never active")
}

fn host(world: &World) -> usize {
    let Host::Member(member) = last_activation(world).process.unwrap().host else { panic!("it runs on no member") };
    member
}

/// The time from each deactivation to the next activation. The singleton must be active.
fn gaps(world: &World) -> Vec<Duration> {
    let starts = activations(world);
    let ends = deactivations(world);
    assert_eq!(starts.len(), ends.len() + 1, "the singleton is not active exactly once");
    ends.iter().zip(&starts[1..]).map(|(end, start)| start.at.checked_sub(end.at).expect("they overlap")).collect()
}

#[test]
fn singleton_is_never_idle_and_needs_no_database() {
    run_with(without_database, async |world| {
        let context = world.start(1, [ingress().singleton("main").singleton("second")]).await;
        assert_eq!(activations(world).len(), 2);
        context.grain(("ingress", "ordinary")).request_encoded("ping", Bytes::new()).await.unwrap();

        sleep(SECOND * 30).await;
        assert_eq!(activations(world).len(), 3);
        assert_eq!(deactivations(world).len(), 1);
    });
}

#[test]
fn singleton_is_back_within_a_second_of_the_failover() {
    for action in [Action::Crash, Action::HostFailure] {
        for builder in [World::builder, without_database] {
            run_with(builder, async |world| {
                world.start(3, [ingress().singleton("main")]).await;
                let position = world.position();
                let before = activations(world).len();
                inject(world, action, host(world), SECOND * 60).await;
                sleep(SECOND * 25).await;

                let is_failover =
                    |entry: &Entry| matches!(entry.event, Event::Cluster(ClusterEvent::TopologyUpdated(_)));
                let failover = world.history_from(position).into_iter().find(is_failover).unwrap();
                let delay = activations(world)[before].at - failover.at;
                assert!(delay < SECOND, "{delay:?}");
            });
        }
    }
}

#[test]
fn singleton_follows_a_rolling_restart_at_once() {
    run_with(without_database, async |world| {
        world.start(3, [ingress().singleton("main")]).await;
        let before = gaps(world).len();
        for member in 0..3 {
            inject(world, Action::Restart, member, Duration::ZERO).await;
            world.await_recovery().await;
            // Members batch the changes of the topology that follow each other closely.
            sleep(SECOND).await;
        }

        let longest = gaps(world).into_iter().skip(before).max().unwrap();
        assert!(longest < SECOND / 20, "{longest:?}");
    });
}

#[test]
fn singleton_returns_after_a_stop_and_a_panic() {
    run(async |world| {
        let context = world.start(1, [ingress().singleton("main")]).await;
        for method in ["stop", "panic"] {
            sleep(SECOND * 2).await;
            drop(context.grain(MAIN).request_encoded(method, Bytes::new()).await);
        }
        sleep(SECOND).await;

        let gaps = gaps(world);
        assert_eq!(gaps.len(), 2);
        assert!(gaps.iter().all(|gap| *gap < SECOND / 100), "{gaps:?}");
    });
}

#[test]
fn singleton_returns_after_a_discard() {
    run_with(without_witness, async |world| {
        world.start(1, [ingress().singleton("main")]).await;
        inject(world, Action::Outage, 0, SECOND * 20).await;
        inject(world, Action::Stall, 0, SECOND * 5).await;
        sleep(SECOND * 25).await;
        assert!(matches!(gaps(world)[..], [gap] if gap < SECOND), "{:?}", gaps(world));
    });
}

#[test]
fn singleton_runs_on_a_member_that_has_rejoined() {
    run_with(with_rejoin, async |world| {
        world.start(2, [ingress().singleton("main")]).await;
        inject(world, Action::Disconnect, 0, SECOND * 20).await;
        world.await_recovery().await;
        let before = activations(world).len();

        inject(world, Action::HostFailure, 1, SECOND * 60).await;
        sleep(SECOND * 25).await;
        world.spawn_on(0, async |context| context.grain(MAIN).deactivate().await).await.unwrap().unwrap();
        sleep(SECOND).await;
        assert!(activations(world).len() > before);
        assert_eq!(host(world), 0);
    });
}

#[test]
fn failing_singleton_backs_off_and_is_reported() {
    run_with(without_database, async |world| {
        let context = world.start(3, [ingress().singleton("failing")]).await;
        let failures = || entries(world, |kind| matches!(kind, ActivityKind::ActivationFailed { .. })).len();
        let before = failures();
        sleep(SECOND * 40).await;
        assert!((3..=11).contains(&(failures() - before)), "{before} and then {}", failures());

        let report = context.grain_report(("ingress", "failing")).await.unwrap();
        assert!(format!("{:?}", report.failures).contains("the broker is down"), "{report:?}");
    });
}

#[test]
fn singleton_that_keeps_stopping_backs_off() {
    run_with(without_database, async |world| {
        world.start(1, [ingress().singleton("stopping")]).await;
        sleep(SECOND * 10).await;
        let count = activations(world).len();
        assert!((8..=20).contains(&count), "{count}");
    });
}

#[test]
fn stored_singleton_is_back_soon_after_an_outage() {
    run_with(without_witness, async |world| {
        let context = world.start(1, [Kind::of::<Shard>().singleton(7)]).await;
        inject(world, Action::Outage, 0, SECOND * 50).await;
        sleep(SECOND).await;
        context.grain(("ingress", "7")).deactivate().await.unwrap();

        sleep(SECOND * 52).await;
        assert_eq!(activations(world).len(), 2);
        assert_eq!(ShardClient::new(&context, 7).offset().await.unwrap(), 0);
    });
}

#[test]
fn one_member_that_declares_singletons_is_enough() {
    run(async |world| {
        world.next_version([(0..8).fold(ingress(), Kind::singleton)]);
        world.start(3, [ingress()]).await;
        inject(world, Action::Canary, 0, Duration::ZERO).await;
        world.await_recovery().await;
        sleep(SECOND * 15).await;
        let ends = deactivations(world);
        assert!(!ends.is_empty(), "no singleton was idle on a member of the first version");

        sleep(SECOND / 10).await;
        let grain = |entry: &Entry| if let Event::Activity(it) = &entry.event { Some(it.grain.clone()) } else { None };
        for end in ends {
            let soon = end.at..end.at + SECOND / 10;
            let is_back = |start: &Entry| grain(start) == grain(&end) && soon.contains(&start.at);
            assert!(activations(world).iter().any(is_back), "{end}");
        }
    });
}

#[test]
fn invalid_singleton_is_a_configuration_error() {
    for kind in [ingress().singleton(""), ingress().singleton("main").local(), Kind::of::<Shard>().singleton("main")] {
        let error = ClusterConfig::builder("test").kind(kind).build().unwrap_err();
        assert_eq!(error.field, "singleton", "{error}");
    }
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Poller {
    polls: u32,
}

#[gristmill::grain]
impl Poller {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>) {
        if turn.name() == "main" {
            turn.start_timer(SECOND, turn.me().poll());
        }
    }

    async fn poll(&mut self, turn: &Turn<Self>) {
        drop(PollerClient::new(turn, "total").count().await);
    }

    #[call(write_behind)]
    fn count(&mut self) {
        self.polls += 1;
    }

    fn polls(&self) -> u32 {
        self.polls
    }
}

#[test]
fn calls_of_a_tick_resume_no_faults_after_settle() {
    World::builder().seeds(1).simulate(async |world| {
        let context = world.start(1, [Kind::of::<Poller>().singleton("main")]).await;
        world.settle().await;

        let total = PollerClient::new(&context, "total");
        let position = world.position();
        sleep(6 * SECOND).await;
        assert!(total.polls().await.unwrap() > 0);
        assert!(!world.history_from(position).iter().any(|entry| matches!(entry.event, Event::Fault(..))));
    });
}
