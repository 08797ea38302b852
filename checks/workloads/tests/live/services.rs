//! Services that are built from the cluster context.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill::calls::MetadataKey;
use gristmill::{CallError, ClusterActor, ClusterConfig, Kind, RequestError, StartError, View};
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::{Instant, sleep};

use crate::harness::{SECOND, inject, run_with, with_rejoin, without_database};

const USER: MetadataKey<String> = MetadataKey::new("user");

#[derive(Default)]
struct Counts {
    built: AtomicUsize,
    dropped: AtomicUsize,
}

/// Holds a client of the kind that it serves.
struct Services {
    back_office: DeskClient,
    counts: Arc<Counts>,
}

impl Drop for Services {
    fn drop(&mut self) {
        self.counts.dropped.fetch_add(1, Ordering::SeqCst);
    }
}

#[derive(Default, Clone)]
struct Desk {
    waited: Duration,
}

#[gristmill::grain(memory, kind = "desk")]
impl Desk {
    fn user(&self, view: &View<Self>) -> Option<String> {
        view.metadata(USER)
    }

    async fn pause(&mut self, time: Duration) -> Duration {
        sleep(time).await;
        self.waited
    }

    async fn ask_user(&mut self, services: &Services) -> Result<Option<String>, CallError> {
        services.back_office.user().await
    }

    /// Returns whether the call was a cycle.
    async fn await_pause(&mut self, services: &Services) -> bool {
        let began = Instant::now();
        let result = services.back_office.pause(SECOND * 3).await;
        self.waited = began.elapsed();
        matches!(result, Err(CallError::Failed(RequestError::CallCycle { .. })))
    }
}

fn kind(counts: &Arc<Counts>) -> Kind {
    let counts = Arc::clone(counts);
    Kind::with_context::<Desk>(move |context| {
        counts.built.fetch_add(1, Ordering::SeqCst);
        Services { back_office: DeskClient::new(&context, "back"), counts: Arc::clone(&counts) }
    })
}

#[test]
fn services_are_built_once_and_outlast_a_rejoin() {
    run_with(with_rejoin, async |world| {
        let counts = Arc::default();
        let context = world.start(2, [kind(&counts).local()]).await;
        let before = context.topology().hash();
        inject(world, Action::Disconnect, 0, SECOND * 20).await;
        world.await_recovery().await;
        assert_ne!(context.topology().hash(), before);

        for member in 0..2 {
            let call = async |context| DeskClient::new(&context, "back").await_pause().await;
            assert!(world.spawn_on(member, call).await.unwrap().unwrap(), "it has another member's context");
            let call = async |context| DeskClient::new(&context, "front").ask_user().await;
            world.spawn_on(member, call).await.unwrap().unwrap();
        }
        assert_eq!(counts.built.load(Ordering::SeqCst), 2);
    });
}

#[test]
fn calls_of_services_inherit_from_the_turn() {
    run_with(without_database, async |world| {
        let context = world.start(2, [kind(&Arc::default())]).await;
        let front = DeskClient::new(&context, "front");
        assert_eq!(front.ask_user().with(USER, "ada".into()).await.unwrap().as_deref(), Some("ada"));
        assert!(DeskClient::new(&context, "back").await_pause().await.unwrap());

        drop(front.await_pause().deadline(SECOND).await);
        let waited = front.pause(Duration::ZERO).await.unwrap();
        assert!((SECOND / 2..SECOND * 2).contains(&waited), "{waited:?}");
    });
}

#[test]
fn services_are_dropped_after_a_shutdown() {
    run_with(without_database, async |world| {
        let counts = Arc::default();
        let context = world.start(1, [kind(&counts)]).await;
        DeskClient::new(&context, "front").ask_user().await.unwrap();
        inject(world, Action::Restart, 0, Duration::ZERO).await;
        world.await_recovery().await;
        assert_eq!(counts.dropped.load(Ordering::SeqCst), 1);
    });
}

#[tokio::test]
async fn panic_while_building_services_fails_the_start() {
    let kind = Kind::with_context::<Desk>(|_| panic!("no licence"));
    let config = ClusterConfig::builder("test").kind(kind).build().unwrap();
    let error = ClusterActor::start_member(config).await.unwrap_err();
    let StartError::Part { part: "services", reason } = error else { panic!("{error}") };
    assert!(reason.contains("`desk`") && reason.contains("no licence"), "{reason}");
}
