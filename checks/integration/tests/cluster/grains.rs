//! Typed grains: calls between grains, background work, and unit tests without an activation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{
    ClusterContext, ClusterEvent, DeactivationReason, ErrorCode, GrainContext, GrainError, HostedCall, Kind, Reply,
    RequestError,
};
use gristmill_testkit::TestCluster;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

/// The grains that a call visits, in order.
#[derive(Clone, PartialEq, prost::Message)]
struct Route {
    #[prost(string, repeated, tag = "1")]
    stops: Vec<String>,
}

fn route(stops: &[&str]) -> Route {
    Route { stops: stops.iter().map(ToString::to_string).collect() }
}

#[gristmill::grain]
trait Visitor {
    /// Returns how many stops were left.
    async fn visit(&mut self, route: Route, context: &GrainContext) -> Result<u64, GrainError>;
    /// A one-way message that does nothing.
    #[call(one_way)]
    async fn send(&mut self, route: Route, context: &GrainContext);
}

struct Tourist;

impl Visitor for Tourist {
    async fn visit(&mut self, mut route: Route, context: &GrainContext) -> Result<u64, GrainError> {
        if route.stops.is_empty() {
            return Ok(0);
        }
        let next = VisitorClient::new(context.cluster(), route.stops.remove(0));
        if route.stops.is_empty() {
            // One-way messages are not awaited, so they form no cycle.
            next.send(route.clone()).await?;
        }
        Ok(next.visit(route).await? + 1)
    }

    async fn send(&mut self, _: Route, _: &GrainContext) {}
}

#[tokio::test(start_paused = true)]
async fn call_cycle_fails_instead_of_deadlocking() {
    let cluster = TestCluster::builder().members(2).kind(Tourist::kind(|| Tourist)).start().await;
    let name = |owner| cluster.owned_by(owner, "visitor").next().unwrap().identity;
    let near = name(0);
    let far = name(1);
    let visit = async |stops: &[&str]| {
        let began = Instant::now();
        let visited = VisitorClient::new(cluster.member(0).context(), &near).visit(route(stops)).await;
        assert!(began.elapsed() < Duration::from_secs(1), "{stops:?} took {:?}", began.elapsed());
        visited
    };
    assert_eq!(visit(&[&far, "b", "c"]).await, Ok(3));
    for (stops, cycle) in [
        (vec![&*near], format!("visitor/{near} calls visitor/{near}")),
        (vec![&far, &near], format!("visitor/{near} calls visitor/{far} calls visitor/{near}")),
        (vec![&far, "b", &far], format!("visitor/{far} calls visitor/b calls visitor/{far}")),
    ] {
        let Err(RequestError::Rejected(error)) = visit(&stops).await else { panic!("{stops:?} is a cycle") };
        assert_eq!(
            (error.code, error.message),
            (ErrorCode::Aborted, format!("call cycle would deadlock; make the last call one-way: {cycle}"))
        );
    }
}

/// The actions of a [`Worker`], in order.
type ActionLog = Arc<Mutex<Vec<&'static str>>>;

#[gristmill::grain]
trait Work {
    async fn begin(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    async fn fail(&mut self) -> Result<(), GrainError>;
}

struct Worker(ActionLog);

/// Appends to the log when it is dropped.
struct DropGuard(ActionLog);

impl Drop for DropGuard {
    fn drop(&mut self) {
        self.0.lock().unwrap().push("the work has ended");
    }
}

impl Work for Worker {
    async fn begin(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let log = Arc::clone(&self.0);
        let ends = DropGuard(Arc::clone(&self.0));
        context.spawn(async move {
            log.lock().unwrap().push("it works");
            let _ends = ends;
            std::future::pending().await
        });
        Ok(())
    }

    async fn fail(&mut self) -> Result<(), GrainError> {
        panic!("told to")
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
        self.0.lock().unwrap().push("deactivated");
    }
}

#[tokio::test(start_paused = true)]
async fn deactivation_cancels_background_work() {
    let log = ActionLog::default();
    let kind = Worker::kind({
        let log = Arc::clone(&log);
        move || Worker(Arc::clone(&log))
    });
    let cluster = TestCluster::builder().kind(kind).start().await;
    let grain = WorkClient::new(cluster.member(0).context(), "a");
    for panics in [false, true] {
        grain.begin().await.unwrap();
        cluster.eventually("it works", |_| log.lock().unwrap().len() == 1).await;
        if panics {
            grain.fail().await.unwrap_err();
        } else {
            grain.grain().deactivate().await.unwrap();
        }
        let ended: &[_] = if panics {
            &["it works", "the work has ended"]
        } else {
            &["it works", "the work has ended", "deactivated"]
        };
        cluster.eventually("the work is cancelled", |_| *log.lock().unwrap() == ended).await;
        log.lock().unwrap().clear();
    }
}

#[tokio::test(start_paused = true)]
async fn a_grain_is_tested_without_an_activation() {
    let cluster = TestCluster::builder().kind(Tourist::kind(|| Tourist)).start().await;
    let context = cluster.member(0).grain_context(("visitor", "a"));
    assert_eq!(context.identity().identity, "a");
    assert_eq!(Tourist.visit(route(&["b", "c"]), &context).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_has_its_old_address() {
    let mut cluster = TestCluster::builder().members(3).kind(Tourist::kind(|| Tourist)).start().await;
    let id = cluster.member(1).id();
    let address = cluster.member(1).context().address().clone();
    cluster.restart(1).await;
    cluster.eventually("it is a member again", TestCluster::all_agree).await;
    assert_ne!(cluster.member(1).id(), id);
    assert_eq!(cluster.member(1).context().address(), &address);
    assert_eq!(VisitorClient::new(cluster.member(1).context(), "a").visit(route(&["b"])).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn calls_to_a_stalled_member_wait() {
    let cluster = TestCluster::builder().members(3).kind(Tourist::kind(|| Tourist)).start().await;
    let far = cluster.owned_by(1, "visitor").next().unwrap().identity;
    let visitor = VisitorClient::new(cluster.member(0).context(), far);
    assert_eq!(visitor.visit(route(&[])).await, Ok(0));
    cluster.stall(1);
    let visit = tokio::spawn(async move { visitor.visit(route(&[])).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!visit.is_finished());
    cluster.heal();
    assert_eq!(visit.await.unwrap(), Ok(0));
}

/// Calls the grain of the same name in another cluster, if one is configured.
struct Mirror(Option<ClusterContext>);

impl Visitor for Mirror {
    async fn visit(&mut self, route: Route, context: &GrainContext) -> Result<u64, GrainError> {
        let Some(other) = &self.0 else { return Ok(0) };
        Ok(VisitorClient::new(other, &context.identity().identity).visit(route).await? + 1)
    }

    async fn send(&mut self, _: Route, _: &GrainContext) {}
}

#[tokio::test(start_paused = true)]
async fn the_same_name_in_another_cluster_is_another_grain() {
    let there = TestCluster::builder().kind(Mirror::kind(|| Mirror(None))).start().await;
    let other = there.member(0).context().clone();
    let here = TestCluster::builder().kind(Mirror::kind(move || Mirror(Some(other.clone())))).start().await;
    assert_eq!(VisitorClient::new(here.member(0).context(), "a").visit(route(&[])).await, Ok(1));
}

#[gristmill::grain]
trait Patience {
    /// Calls the other grain, and cancels the call after a timeout.
    async fn ask(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError>;
    /// Calls the other grain with a short deadline.
    async fn ask_briefly(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError>;
    /// Calls back later.
    async fn answer(&mut self, caller: String, context: &GrainContext) -> Result<(), GrainError>;
    async fn heard(&mut self) -> Result<(), GrainError>;
}

struct Hasty(ActionLog);

impl Patience for Hasty {
    async fn ask(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError> {
        let other = PatienceClient::new(context.cluster(), other);
        let answer = other.answer(context.identity().identity.clone());
        assert!(tokio::time::timeout(Duration::from_millis(50), answer).await.is_err());
        Ok(())
    }

    async fn ask_briefly(&mut self, other: String, context: &GrainContext) -> Result<(), GrainError> {
        let other = PatienceClient::new(context.cluster(), other).deadline(Duration::from_millis(50));
        let answer = other.answer(context.identity().identity.clone()).await;
        assert!(matches!(answer, Err(RequestError::DeadlineExceeded { .. })), "{answer:?}");
        Ok(())
    }

    async fn answer(&mut self, caller: String, context: &GrainContext) -> Result<(), GrainError> {
        tokio::time::sleep(Duration::from_millis(500)).await;
        Ok(PatienceClient::new(context.cluster(), caller).deadline(Duration::from_secs(5)).heard().await?)
    }

    async fn heard(&mut self) -> Result<(), GrainError> {
        self.0.lock().unwrap().push("heard");
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gave_up_can_be_called_back() {
    let log = ActionLog::default();
    let kind = Hasty::kind({
        let log = Arc::clone(&log);
        move || Hasty(Arc::clone(&log))
    });
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    let name = |owner, slot| cluster.owned_by(owner, "patience").nth(slot).unwrap().identity;
    let one = PatienceClient::new(cluster.member(0).context(), name(0, 0));
    for other in [name(0, 1), name(1, 0)] {
        assert_eq!(one.ask(other.clone()).await, Ok(()));
        cluster.eventually("it is called back", |_| log.lock().unwrap().pop().is_some()).await;
        assert_eq!(one.ask_briefly(other).await, Ok(()));
        cluster.eventually("it is called back again", |_| log.lock().unwrap().pop().is_some()).await;
    }
}

/// A ractor actor that either fails to start after spawning work, or exposes its context to the test.
struct Hosted(ActionLog, Option<Arc<Mutex<Option<Arc<GrainContext>>>>>);

struct Called(HostedCall);

impl From<HostedCall> for Called {
    fn from(call: HostedCall) -> Self {
        Self(call)
    }
}

impl Actor for Hosted {
    type Msg = Called;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<Called>, context: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        if let Some(slot) = &self.1 {
            *slot.lock().unwrap() = Some(context);
            return Ok(());
        }
        let work = (DropGuard(Arc::clone(&self.0)), Arc::clone(&context));
        context.spawn(async move {
            let _work = work;
            std::future::pending().await
        });
        Err("told not to start".into())
    }

    async fn handle(&self, _: ActorRef<Called>, Called(call): Called, (): &mut ()) -> Result<(), ActorProcessingErr> {
        call.open(|_, answer| answer.send(Reply::empty()));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn hosted_actor_cancels_its_work_when_it_stops() {
    let log = ActionLog::default();
    let slot = Arc::default();
    let kind = |name, slot: Option<&Arc<_>>| {
        let log = Arc::clone(&log);
        let slot = slot.cloned();
        Kind::actor(name, move || Hosted(Arc::clone(&log), slot.clone()))
    };
    let cluster = TestCluster::builder().kind(kind("fails", None)).kind(kind("starts", Some(&slot))).start().await;
    let context = cluster.member(0).context();
    assert!(context.request::<_, ()>(("fails", "a"), ()).await.is_err());
    cluster.eventually("its work ends", |_| log.lock().unwrap().pop().is_some()).await;

    let _: () = context.request(("starts", "a"), ()).await.unwrap();
    context.grain(("starts", "a")).deactivate().await.unwrap();
    let stopped = |event: &ClusterEvent| matches!(event, ClusterEvent::ActivationTerminated { .. });
    cluster.eventually("the actor stops", |cluster| cluster.member(0).saw(stopped)).await;
    let late = DropGuard(Arc::clone(&log));
    let kept = slot.lock().unwrap().take().unwrap();
    kept.spawn(async move {
        let _late = late;
        std::future::pending().await
    });
    assert_eq!(log.lock().unwrap().len(), 1, "no work starts after deactivation");
}
