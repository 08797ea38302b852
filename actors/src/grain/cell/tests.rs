use std::num::NonZeroU64;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_core::RequestId;
use gristmill_core::ownership::DiscardScope;
use gristmill_core::placement::moves::SealedParcel;
use gristmill_core::placement::{Location, Unresolved};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, Payload};
use gristmill_transport::watch;
use tokio::sync::{Barrier, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::*;
use crate::call::{Answered, Call, Deadline, Ended, ErrorCode, GrainError, Origin, Reply, ReplyTo, Unanswered};
use crate::grain::Grain;
use crate::grain::settings::OnPanic;
use crate::node::{Activator, Node, Parts, PlacementMessage};
use crate::{ClusterContext, test_node};

const TIMEOUT: Duration = Duration::from_secs(30);
const SLOW: Duration = Duration::from_millis(50);
const ACTIVATION: ActivationId = ActivationId::new(NonZeroU64::new(7).unwrap());

/// The state that a test shares with its grain.
struct Observed {
    handled: Mutex<Vec<String>>,
    turns: AtomicU64,
    in_a_turn: AtomicBool,
    deactivated: Mutex<Option<DeactivationReason>>,
    /// A grain exists and has not been dropped.
    is_alive: Arc<AtomicBool>,
    cell: Mutex<Weak<Cell>>,
    /// Permits for turns that wait.
    gate: Semaphore,
}

/// A grain whose behaviour is selected by its name and by the name of each message.
struct Script(Arc<Observed>);

impl Grain for Script {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        match context.identity().identity.as_str() {
            "refuses" => return Err(GrainError::internal("no")),
            "panics" => panic!("scripted panic"),
            "hangs" => std::future::pending().await,
            "quits" => context.stop(),
            "stops" => self.0.cell.lock().unwrap().upgrade().unwrap().end(Cause::DrainTimeout, Start::Deferred),
            _ => {}
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        assert!(!self.0.in_a_turn.swap(true, Ordering::SeqCst), "two turns at once");
        let name = call.name().to_string();
        self.0.turns.fetch_add(1, Ordering::SeqCst);
        match name.as_str() {
            "count" => {}
            "yield" => tokio::task::yield_now().await,
            _ => self.0.handled.lock().unwrap().push(name.clone()),
        }
        match name.as_str() {
            "wait" => self.0.gate.acquire().await.unwrap().forget(),
            _ if name.starts_with("slow") => tokio::time::sleep(SLOW).await,
            "hang" => std::future::pending().await,
            "sleep" => tokio::spawn(tokio::time::sleep(Duration::from_millis(1))).await.unwrap(),
            _ => {}
        }
        self.0.in_a_turn.store(false, Ordering::SeqCst);
        assert!(name != "panic", "scripted panic");
        Ok(Reply::encoded(name, Bytes::new()))
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, context: &GrainContext) {
        *self.0.deactivated.lock().unwrap() = Some(reason);
        assert!(context.identity().identity != "panics last", "scripted panic");
        if context.identity().identity == "hangs last" {
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.0.is_alive.store(false, Ordering::SeqCst);
    }
}

/// A stub placement that only collects the reports of a cell.
struct Reports(mpsc::UnboundedSender<Ended>, Arc<AtomicBool>);

impl Activator for Reports {
    fn parked(&self, node: &Arc<Node>, ended: Ended, _: &ClusterIdentity, _: SealedParcel) {
        self.ended(node, ended);
    }

    fn activated(&self, _: &Arc<Node>, _: ActivationId) {}

    fn ended(&self, _: &Arc<Node>, ended: Ended) {
        assert!(!self.1.load(Ordering::SeqCst), "the grain is dropped first");
        self.0.send(ended).unwrap();
    }

    fn locate(
        &self,
        _: &Arc<Node>,
        _: Arc<ClusterIdentity>,
        _: Demand,
        _: bool,
    ) -> (RequestId, oneshot::Receiver<Located>) {
        unreachable!()
    }

    fn withdraw(&self, _: &Arc<Node>, _: RequestId) {}

    fn find(&self, _: &ClusterIdentity) -> Option<ActivationId> {
        unreachable!()
    }

    fn find_all(
        &self,
        _: &dyn Fn(ActivationId, &ClusterIdentity) -> bool,
    ) -> Vec<(ActivationId, Arc<ClusterIdentity>)> {
        unreachable!()
    }

    fn serves(&self) -> watch::Receiver<bool> {
        unreachable!()
    }

    fn deactivate(&self, _: &Arc<Node>, _: &ClusterIdentity) {}

    fn discard(&self, _: &Arc<Node>, _: DiscardScope) {}

    fn restart_handover(&self, _: &Arc<Node>, _: gristmill_core::placement::activations::internal::MergeStart) {}

    fn is_merging(&self) -> bool {
        false
    }

    fn halt(&self, _: &Arc<Node>, _: Cause) {}

    fn close(&self) {}
}

type Located = Result<Location, Unresolved>;

struct Fixture {
    cell: Arc<Cell>,
    seen: Arc<Observed>,
    reports: mpsc::UnboundedReceiver<Ended>,
    placement: mpsc::UnboundedReceiver<PlacementMessage>,
}

impl Fixture {
    /// Stops the cell as the placement actor does.
    fn stop(&self) {
        self.cell.end(Cause::DrainTimeout, Start::Deferred);
        self.cell.end(Cause::DrainTimeout, Start::Now);
    }

    /// A cell whose task has not run yet, if the test is on one thread.
    async fn start(identity: &str, settings: KindSettings) -> Self {
        let fixture = Self::open(identity, settings).await;
        fixture.cell.begin();
        fixture
    }

    /// A cell whose first message activates it.
    async fn open(identity: &str, settings: KindSettings) -> Self {
        let node = test_node::alone();
        let (reported, reports) = mpsc::unbounded_channel();
        let is_alive = Arc::new(AtomicBool::new(false));
        let (inbox, placement) = test_node::sink().await;
        node.connect(Parts {
            placement: inbox,
            ..test_node::parts(Arc::new(Reports(reported, Arc::clone(&is_alive)))).await
        });
        let context = GrainContext::new(
            Arc::new(ClusterIdentity::new("script", identity)),
            ACTIVATION,
            ActivationEpoch::new(1),
            ClusterContext::new(node),
        );
        let seen = Arc::new(Observed {
            handled: Mutex::default(),
            turns: AtomicU64::new(0),
            in_a_turn: AtomicBool::new(false),
            deactivated: Mutex::default(),
            is_alive,
            cell: Mutex::default(),
            gate: Semaphore::new(0),
        });
        let shared = Arc::clone(&seen);
        let make = move || {
            shared.is_alive.store(true, Ordering::SeqCst);
            Script(Arc::clone(&shared))
        };
        let cell = Cell::new(Arc::new(settings), context, Arc::new(move || Box::new(make())));
        *seen.cell.lock().unwrap() = Arc::downgrade(&cell);
        Self { cell, seen, reports, placement }
    }

    async fn cold(settings: KindSettings) -> Self {
        let fixture = Self::start("a", settings).await;
        fixture.until_cold().await;
        fixture
    }

    /// Calls the grain until it keeps its task, which then is parked.
    async fn busy(&self) {
        for _ in 0..=MAX_BURSTS {
            answers(self.send("a")).await;
        }
        self.until(|fixture| fixture.cell.lock().parked).await;
    }

    async fn until_cold(&self) {
        self.until(|fixture| fixture.cell.lock().cold.is_some()).await;
    }

    /// Waits until this many turns have started.
    async fn until_turn(&self, turns: u64) {
        self.until(|fixture| fixture.turns() >= turns).await;
    }

    async fn until(&self, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out");
            tokio::task::yield_now().await;
        }
    }

    fn turns(&self) -> u64 {
        self.seen.turns.load(Ordering::SeqCst)
    }

    fn handled(&self) -> Vec<String> {
        self.seen.handled.lock().unwrap().clone()
    }

    /// Returns the deactivation reason, or `None` if the activation failed.
    async fn ended(&mut self) -> Option<DeactivationReason> {
        let report = tokio::time::timeout(TIMEOUT, self.reports.recv()).await;
        match report.expect("no report").expect("the cell is gone") {
            Ended::Deactivated(ACTIVATION, reason) => Some(reason),
            Ended::NotActivated(ACTIVATION, _) => None,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a call and asserts that the cell accepts it.
    fn send(&self, name: &str) -> Answer {
        let (delivered, answer) = call(&self.cell, name, TIMEOUT);
        assert_eq!(delivered, Ok(()));
        answer
    }

    fn refuses(&self, name: &str) -> Option<NotDeliveredReason> {
        call(&self.cell, name, TIMEOUT).0.err()
    }
}

type Answer = oneshot::Receiver<Answered>;

fn call(cell: &Cell, name: &str, timeout: Duration) -> (Result<(), NotDeliveredReason>, Answer) {
    let (caller, answer) = oneshot::channel();
    let now = Instant::now();
    let deadline = Some(Deadline { begin: now, end: now + timeout });
    let origin = Origin { deadline, ..Origin::default() };
    let reply = ReplyTo::local(caller);
    let delivered = cell.deliver(Envelope { message: name.into(), data: Payload::default(), origin, reply });
    (delivered.map_err(|(reason, _)| reason), answer)
}

fn settings() -> KindSettings {
    KindSettings {
        mailbox: 1_000,
        on_panic: OnPanic::Deactivate,
        idle_after: None,
        activation_timeout: None,
        turn_timeout: None,
        write_behind_delay: Duration::ZERO,
        deactivation_timeout: None,
        has_on_deactivate: true,
        message_types: Default::default(),
        step_timeout: None,
        max_concurrent_jobs: None,
        max_concurrent_durable_calls: None,
        holds_diverged_jobs: false,
        creates_on_read: true,
        idle_ignores_ractor_messages: None,
        has_warned_of_ractor_messages: Arc::default(),
        hosted: false,
        is_local: false,
    }
}

async fn answered(answer: Answer) -> Answered {
    tokio::time::timeout(TIMEOUT, answer).await.expect("never answered").expect("expired")
}

async fn answers(answer: Answer) -> String {
    answered(answer).await.expect("no reply").name().to_string()
}

async fn failure(answer: Answer) -> Unanswered {
    *answered(answer).await.expect_err("a reply")
}

async fn refusal(answer: Answer) -> NotDeliveredReason {
    match failure(answer).await {
        Unanswered::Failed(Failure::NotDelivered(reason, _)) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_sender_keeps_its_order() {
    let fixture = Arc::new(Fixture::cold(settings()).await);
    let senders = [0, 1, 2, 3].map(|sender| {
        let fixture = Arc::clone(&fixture);
        tokio::spawn(async move {
            let calls: Vec<_> = (0..200).map(|at| fixture.send(&format!("{sender}:{at}"))).collect();
            for call in calls {
                answers(call).await;
            }
        })
    });
    for sender in senders {
        sender.await.unwrap();
    }
    let handled = fixture.handled();
    for sender in 0..4 {
        let own: Vec<_> = handled.iter().filter(|name| name.starts_with(&format!("{sender}:"))).cloned().collect();
        assert_eq!(own, (0..200).map(|at| format!("{sender}:{at}")).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn full_mailbox_rejects_messages() {
    let fixture = Fixture::cold(KindSettings { mailbox: 3, ..settings() }).await;
    let running = fixture.send("wait");
    fixture.until_turn(1).await;
    let queued = [fixture.send("a"), fixture.send("b"), fixture.send("c")];
    assert_eq!(fixture.refuses("d"), Some(NotDeliveredReason::Overloaded));
    fixture.seen.gate.add_permits(1);
    for call in queued.into_iter().chain([running]) {
        answers(call).await;
    }
    answers(fixture.send("e")).await;
    assert_eq!(fixture.handled(), ["wait", "a", "b", "c", "e"]);
}

#[tokio::test]
async fn full_mailbox_is_not_searched_for_each_rejection() {
    let fixture = Fixture::cold(settings()).await;
    let _running = fixture.send("wait");
    fixture.until_turn(1).await;
    let mut queued: Vec<_> = (0..settings().mailbox).map(|_| fixture.send("a")).collect();
    assert_eq!(fixture.refuses("b"), Some(NotDeliveredReason::Overloaded));

    drop(queued.remove(0));
    queued.push(fixture.send("replaces the oldest"));

    drop(queued.remove(500));
    let rejections = (0..100).take_while(|_| fixture.refuses("c").is_some()).count();
    assert_eq!(rejections, 15);
}

#[cfg(feature = "serde")]
#[test]
fn search_for_ticks_visits_each_message_once() {
    let message = |name: &str| Envelope::new(name.into(), Payload::default());
    let tick = || message(crate::call::Reserved::Tick.name());
    let mut work = WorkBatch::default();
    work.queue.extend([tick(), tick()]);
    let mut mailbox = VecDeque::from([message("a")]);
    assert!(work.stays_in_use(true, &mailbox));

    // Only a second visit would notice this.
    mailbox[0] = tick();
    while work.queue.pop_front().is_some() {
        assert!(work.stays_in_use(true, &mailbox));
    }

    assert!(!work.stays_in_use(true, &mailbox), "the search resumes after the known ticks");
}

#[tokio::test]
async fn panic_is_answered_and_ends_the_activation() {
    let mut fixture = Fixture::cold(settings()).await;
    let panics = fixture.send("panic");
    let behind = fixture.send("a");
    match failure(panics).await {
        Unanswered::Rejected(error) => assert_eq!(error.code, ErrorCode::Panicked),
        other => panic!("{other:?}"),
    }
    assert_eq!(refusal(behind).await, NotDeliveredReason::Stopping);
    assert_eq!(fixture.ended().await, Some(DeactivationReason::Panicked));
    assert_eq!(fixture.refuses("b"), Some(NotDeliveredReason::Stopping));
    assert_eq!(fixture.handled(), ["panic"]);
    assert_eq!(*fixture.seen.deactivated.lock().unwrap(), None, "its state may be broken");
}

#[tokio::test]
async fn kind_may_keep_a_panicked_grain() {
    let fixture = Fixture::cold(KindSettings { on_panic: OnPanic::Keep, ..settings() }).await;
    let panics = fixture.send("panic");
    let behind = fixture.send("a");
    assert!(matches!(failure(panics).await, Unanswered::Rejected(_)));
    answers(behind).await;
}

#[tokio::test]
async fn drain_finishes_the_queue_and_rejects_new_messages() {
    let mut fixture = Fixture::cold(settings()).await;
    let queued = [fixture.send("wait"), fixture.send("a"), fixture.send("b")];
    fixture.until_turn(1).await;
    fixture.cell.end(Cause::Idle, Start::Now);
    fixture.cell.end(Cause::MemberLeaves, Start::Now);
    assert_eq!(fixture.refuses("late"), Some(NotDeliveredReason::Stopping));
    assert_eq!(*fixture.seen.deactivated.lock().unwrap(), None);
    fixture.seen.gate.add_permits(1);
    for call in queued {
        answers(call).await;
    }
    assert_eq!(fixture.ended().await, Some(DeactivationReason::Idle), "the first reason counts");
    assert_eq!(*fixture.seen.deactivated.lock().unwrap(), Some(DeactivationReason::Idle));
    assert_eq!(fixture.handled(), ["wait", "a", "b"]);
}

#[tokio::test]
async fn grain_is_dropped_before_its_activation_ends() {
    for how in ["drain", "panic", "stop"] {
        for warm in [false, true] {
            let mut fixture = Fixture::cold(settings()).await;
            if warm {
                fixture.busy().await;
            }
            match how {
                "drain" => fixture.cell.end(Cause::Idle, Start::Now),
                "panic" => drop(failure(fixture.send("panic")).await),
                _ => fixture.stop(),
            }
            assert!(fixture.ended().await.is_some());
            assert!(fixture.reports.try_recv().is_err(), "{how}, {warm}: it ended twice");
        }
    }
}

#[tokio::test]
async fn activation_ends_even_if_on_deactivate_fails() {
    for identity in ["panics last", "hangs last"] {
        let mut fixture = Fixture::start(identity, settings()).await;
        fixture.cell.end(Cause::Idle, Start::Now);
        fixture.until(|fixture| fixture.seen.deactivated.lock().unwrap().is_some()).await;
        if identity == "hangs last" {
            fixture.stop();
        }
        assert!(fixture.ended().await.is_some());
    }
}

#[tokio::test]
async fn stop_leaves_only_the_running_call_unknown() {
    let mut fixture = Fixture::cold(settings()).await;
    let running = fixture.send("wait");
    let taken = fixture.send("a");
    fixture.until_turn(1).await;
    let queued = fixture.send("b");
    fixture.cell.end(Cause::MemberLeaves, Start::Now);
    fixture.stop();
    assert!(matches!(failure(running).await, Unanswered::Failed(Failure::UnknownOutcome(_))));
    assert_eq!(refusal(taken).await, NotDeliveredReason::Stopping);
    assert_eq!(refusal(queued).await, NotDeliveredReason::Stopping);
    assert_eq!(fixture.ended().await, Some(DeactivationReason::Unresponsive));
    assert_eq!(fixture.handled(), ["wait"]);
}

#[tokio::test]
async fn stop_during_activation_hands_the_queue_back() {
    for (identity, runs) in [("a", false), ("hangs", true), ("stops", true)] {
        let mut fixture = Fixture::start(identity, settings()).await;
        let waiting = fixture.send("a");
        if runs {
            tokio::task::yield_now().await;
        }
        fixture.stop();
        assert_eq!(refusal(waiting).await, NotDeliveredReason::Stopping);
        assert_eq!(fixture.ended().await, Some(DeactivationReason::Unresponsive));
        assert_eq!(fixture.refuses("b"), Some(NotDeliveredReason::Stopping));
        assert_eq!(fixture.turns(), 0);
    }
}

#[tokio::test]
async fn failed_activation_is_reported_to_callers() {
    for identity in ["refuses", "panics"] {
        let mut fixture = Fixture::start(identity, settings()).await;
        let waiting = fixture.send("a");
        let failed = failure(waiting).await;
        assert!(matches!(failed, Unanswered::Failed(Failure::Unresolved(Unresolved::ActivationFailed(_)))));
        assert_eq!(fixture.ended().await, None);
        assert_eq!(fixture.refuses("b"), Some(NotDeliveredReason::Stopping));
        assert_eq!(fixture.turns(), 0);
    }
}

#[tokio::test]
async fn activation_keeps_the_deadline_of_its_caller() {
    let mut fixture = Fixture::open("hangs", settings()).await;
    let _waiting = fixture.send("a");
    let message = tokio::time::timeout(TIMEOUT, fixture.placement.recv()).await;
    assert!(matches!(message, Ok(Some(PlacementMessage::ExpireAt(ACTIVATION, _)))));
}

#[tokio::test]
async fn grain_that_stops_needs_no_message_to_end() {
    let mut fixture = Fixture::start("quits", settings()).await;
    fixture.until_cold().await;
    let second = Duration::from_secs(1);
    assert_eq!([fixture.cell.sweep(second), fixture.cell.sweep(second)], [false; 2], "it has no idle timeout");
    let message = tokio::time::timeout(TIMEOUT, fixture.placement.recv()).await;
    assert!(matches!(message, Ok(Some(PlacementMessage::Deactivate(ACTIVATION, DeactivationReason::Stopped)))));
}

// proves VA-3.3
#[tokio::test]
async fn expired_and_cancelled_calls_never_run() {
    let fixture = Fixture::cold(settings()).await;
    let running = fixture.send("wait");
    fixture.until_turn(1).await;
    let (_, expired) = call(&fixture.cell, "expired", Duration::ZERO);
    let (_, later) = call(&fixture.cell, "later", TIMEOUT * 2);
    drop(fixture.send("cancelled"));
    let next = fixture.cell.expire(Instant::now());
    assert!(next.is_some_and(|next| next < Instant::now() + TIMEOUT));
    assert_eq!(refusal(expired).await, NotDeliveredReason::Expired);
    fixture.cell.expire(Instant::now() + TIMEOUT);
    assert!(answered(running).await.is_err(), "the caller times out while the turn continues");
    fixture.seen.gate.add_permits(1);
    answers(later).await;
    assert_eq!(fixture.cell.expire(Instant::now()), None);
    assert_eq!(fixture.handled(), ["wait", "later"]);
}

#[tokio::test(start_paused = true)]
async fn overloaded_grain_sheds_late_calls() {
    let fixture = Fixture::cold(settings()).await;
    let answered = Arc::new(AtomicU64::new(0));
    // Four times as many calls as it can answer.
    for number in 0..1_000 {
        let (_, answer) = call(&fixture.cell, &format!("slow {number:03}"), SLOW * 20);
        let deadline = Instant::now() + SLOW * 20;
        let answered = Arc::clone(&answered);
        tokio::spawn(async move {
            if let Ok(Ok(Ok(_))) = tokio::time::timeout_at(deadline, answer).await {
                answered.fetch_add(1, Ordering::SeqCst);
            }
        });
        tokio::time::sleep(SLOW / 4).await;
    }
    let answered = answered.load(Ordering::SeqCst);
    assert!(answered >= 230, "{answered} of 250");
    assert!(fixture.handled().is_sorted(), "each sender keeps its order");
}

#[tokio::test(start_paused = true)]
async fn long_turn_does_not_trigger_load_shedding() {
    let fixture = Fixture::cold(settings()).await;
    let running = fixture.send("wait");
    fixture.until_turn(1).await;
    let queued: Vec<_> = (0..100).map(|_| fixture.send("a")).collect();
    tokio::time::sleep(TIMEOUT - SLOW).await;
    fixture.seen.gate.add_permits(1);
    answers(running).await;
    for call in queued {
        answers(call).await;
    }
}

#[tokio::test(start_paused = true)]
async fn turn_timeout_ends_the_activation() {
    let mut fixture = Fixture::cold(KindSettings { turn_timeout: Some(SLOW * 2), ..settings() }).await;
    answers(fixture.send("slow")).await;
    let hangs = fixture.send("hang");
    let behind = fixture.send("a");
    match failure(hangs).await {
        Unanswered::Failed(Failure::UnknownOutcome(why)) => assert!(why.contains("took longer than 100ms"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(refusal(behind).await, NotDeliveredReason::Stopping);
    assert_eq!(fixture.ended().await, Some(DeactivationReason::Unresponsive));
}

#[tokio::test]
async fn idle_grain_goes_cold() {
    let fixture = Fixture::cold(settings()).await;
    for _ in 0..3 {
        fixture.busy().await;
        fixture.cell.sweep(Duration::from_secs(1));
        fixture.cell.sweep(Duration::from_secs(1));
        fixture.until_cold().await;
        assert_eq!(fixture.cell.lock().mailbox.capacity(), 0);
        // A single call does not keep the task.
        answers(fixture.send("a")).await;
        fixture.until_cold().await;
        fixture.cell.sweep(Duration::from_secs(1));
        fixture.cell.sweep(Duration::from_secs(1));
    }
}

#[tokio::test]
async fn only_a_grain_without_work_is_idle() {
    let second = Duration::from_secs(1);
    let fixture = Fixture::cold(KindSettings { idle_after: Some(second * 2), ..settings() }).await;
    let running = fixture.send("wait");
    fixture.until_turn(1).await;
    assert_eq!([(); 5].map(|()| fixture.cell.sweep(second)), [false; 5], "a long turn is not idle");
    fixture.seen.gate.add_permits(1);
    answers(running).await;
    fixture.busy().await;
    assert_eq!([(); 2].map(|()| fixture.cell.sweep(second)), [false; 2]);
    answers(fixture.send("a")).await;
    assert_eq!([(); 3].map(|()| fixture.cell.sweep(second)), [false, false, true]);
    assert_eq!(
        fixture.refuses("b"),
        Some(NotDeliveredReason::Stopping),
        "nothing begins in a grain that is about to end"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_message_is_lost_between_cold_and_warm() {
    let fixture = Arc::new(Fixture::cold(settings()).await);
    let done = Arc::new(AtomicBool::new(false));
    #[expect(clippy::disallowed_methods, reason = "the test needs a second thread")]
    let sweeper = std::thread::spawn({
        let fixture = Arc::clone(&fixture);
        let done = Arc::clone(&done);
        move || {
            while !done.load(Ordering::SeqCst) {
                fixture.cell.sweep(Duration::from_secs(1));
            }
        }
    });
    let all = Arc::new(Barrier::new(3));
    let callers = [0, 1, 2].map(|caller| {
        let fixture = Arc::clone(&fixture);
        let all = Arc::clone(&all);
        tokio::spawn(async move {
            for round in 0..1_000 {
                all.wait().await;
                for _ in 0..=caller {
                    answers(fixture.send(if round % 3 == caller { "yield" } else { "count" })).await;
                }
                all.wait().await;
                fixture.until_cold().await;
            }
        })
    });
    for caller in callers {
        caller.await.unwrap();
    }
    done.store(true, Ordering::SeqCst);
    sweeper.join().unwrap();
    assert_eq!(fixture.turns(), 6_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_call_is_answered_when_a_grain_ends() {
    for round in 0..200 {
        let mut fixture = Fixture::start("a", settings()).await;
        let callers = [(); 3].map(|()| {
            let cell = Arc::clone(&fixture.cell);
            tokio::spawn(async move {
                let mut handled = 0;
                loop {
                    let (delivered, answer) = call(&cell, "yield", TIMEOUT);
                    if delivered.is_err() {
                        return (handled, 0);
                    }
                    match answered(answer).await.map_err(|why| *why) {
                        Ok(_) => handled += 1,
                        Err(Unanswered::Failed(Failure::UnknownOutcome(_))) => return (handled, 1),
                        Err(_) => return (handled, 0),
                    }
                }
            })
        });
        fixture.until_turn(round % 20).await;
        match round % 2 {
            0 => fixture.cell.end(Cause::Idle, Start::Now),
            _ => fixture.stop(),
        }
        let mut sum = (0, 0);
        for caller in callers {
            let (handled, unknown) = caller.await.unwrap();
            sum = (sum.0 + handled, sum.1 + unknown);
        }
        assert!((sum.0..=sum.0 + sum.1).contains(&fixture.turns()), "{sum:?} of {}", fixture.turns());
        assert!(round % 2 == 1 || sum.1 == 0, "a drained grain leaves no outcome unknown");
        assert!(fixture.ended().await.is_some());
    }
}

#[test]
fn grain_runs_on_the_runtime_of_its_node() {
    let home = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
    let fixture = home.block_on(Fixture::cold(settings()));
    // This runtime has no timers, and is dropped before the turn ends.
    let visiting = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let calls = visiting.block_on(async { [fixture.send("wait"), fixture.send("sleep")] });
    drop(visiting);
    fixture.seen.gate.add_permits(1);
    for call in calls {
        home.block_on(answers(call));
    }
    assert_eq!(fixture.handled(), ["wait", "sleep"]);
}

#[test]
fn call_fails_after_the_runtime_has_shut_down() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
    let fixture = runtime.block_on(Fixture::cold(settings()));
    let handle = runtime.handle().clone();
    drop(runtime);
    let (sender, delivered) = std::sync::mpsc::channel();
    #[expect(clippy::disallowed_methods, reason = "the test needs a second thread")]
    std::thread::spawn(move || {
        let _inside = handle.enter();
        let answered = fixture.send("a");
        sender.send(refusal(answered).now_or_never()).unwrap();
    });
    let refused = delivered.recv_timeout(TIMEOUT).expect("it hangs");
    assert_eq!(refused, Some(NotDeliveredReason::Stopping));
}

#[tokio::test(start_paused = true)]
async fn no_turn_starts_without_the_lease() {
    let fixture = Fixture::cold(settings()).await;
    let cluster = &fixture.cell.context.cluster;
    cluster.lease().set(Instant::now() + SLOW / 2);
    let running = fixture.send("slow");
    fixture.until_turn(1).await;
    let late = call(&fixture.cell, "late", SLOW * 2).1;
    let patient = fixture.send("a");
    answers(running).await;
    fixture.cell.expire(Instant::now() + SLOW * 3);
    assert!(matches!(failure(late).await, Unanswered::Failed(Failure::NotDelivered(NotDeliveredReason::Expired, _))));
    tokio::time::sleep(SLOW).await;
    assert_eq!(fixture.handled(), ["slow"]);
    cluster.lease().set(Instant::now() + SLOW);
    answers(patient).await;
    assert_eq!(fixture.handled(), ["slow", "a"]);
}

#[tokio::test(start_paused = true)]
async fn discard_during_a_pause_prevents_on_activate() {
    let mut fixture = Fixture::open("a", settings()).await;
    let cluster = fixture.cell.context.cluster.clone();
    cluster.lease().set(Instant::now());
    let waiting = fixture.send("a");
    tokio::time::sleep(SLOW).await;
    fixture.cell.end(Cause::Discarded, Start::Now);
    cluster.lease().set(Instant::now() + TIMEOUT);
    assert_eq!(refusal(waiting).await, NotDeliveredReason::Stopping);
    assert_eq!(fixture.ended().await, None);
}

#[tokio::test]
async fn fenced_node_returns_queued_calls() {
    for activates in [true, false] {
        let open = if activates { Fixture::open("a", settings()).await } else { Fixture::cold(settings()).await };
        let mut fixture = open;
        let cluster = &fixture.cell.context.cluster;
        cluster.lease().set(Instant::now());
        let waiting = [fixture.send("a"), fixture.send("b")];
        tokio::task::yield_now().await;
        fixture.stop();
        for call in waiting {
            assert_eq!(refusal(call).await, NotDeliveredReason::Stopping);
        }
        assert_eq!(fixture.ended().await, Some(DeactivationReason::Unresponsive));
        assert_eq!(fixture.turns(), 0);
        assert_eq!(*fixture.seen.deactivated.lock().unwrap(), None);
    }
}

/// A turn asks under the lock of its driver, which others take under the locks of the cell.
#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "a runtime would wait for a task that has deadlocked")]
async fn request_to_stop_needs_no_lock_of_the_cell() {
    let fixture = Fixture::open("a", settings()).await;
    let _work = lock(&fixture.cell.work);
    let _inner = fixture.cell.lock();
    let cell = Arc::clone(&fixture.cell);
    let (done, returned) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        cell.end(Cause::StopRequested, Start::Deferred);
        done.send(cell.ending().is_reset())
    });
    assert_eq!(returned.recv_timeout(Duration::from_secs(60)), Ok(true));
}
