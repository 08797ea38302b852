//! A session in each form of grain. It counts its calls, and saves the count when it is deactivated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gristmill::pubsub::Topic;
use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{
    Call, CallError, ClusterContext, DeactivationReason, Grain, GrainContext, GrainError, HostedCall, Kind, Reply,
    RequestError, Turn,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::harness::SECOND;

pub(super) const COUNTS: Topic<u64> = Topic::at_most_once("counts");
pub(super) const FORMS: [Form; 3] = [Form::Struct, Form::Trait, Form::Hosted];

#[derive(Debug, Clone, Copy)]
pub(super) enum Form {
    Struct,
    Trait,
    Hosted,
}

impl Form {
    pub(super) fn kind(self, store: &Store) -> Kind {
        let store = store.clone();
        match self {
            Self::Struct => Kind::with::<Session>(store),
            Self::Trait => Kind::new("session", move || TraitSession { store: store.clone(), count: 0 }),
            Self::Hosted => Kind::actor("session", move || HostedSession(store.clone())),
        }
    }
}

/// What a session does with its count.
#[derive(Debug, Clone, Copy)]
pub(super) enum Hook {
    /// The store takes one write at a time, each for this long.
    Write(Duration),
    /// The store takes any number of writes at a time.
    WriteConcurrently(Duration),
    CallLedger,
    /// All call one grain, which handles ten calls per second.
    CallSlowLedger,
    CallOtherSession,
    Publish,
    Fail,
    Panic,
}

/// An external store.
#[derive(Clone)]
pub(super) struct Store {
    hook: Hook,
    connection: Arc<Mutex<()>>,
    saved: Arc<AtomicU64>,
}

impl Store {
    pub(super) fn new(hook: Hook) -> Self {
        Self { hook, connection: Arc::default(), saved: Arc::default() }
    }

    /// The sum of the counts.
    pub(super) fn saved(&self) -> u64 {
        self.saved.load(Ordering::Relaxed)
    }

    async fn save(&self, context: &GrainContext, count: u64) -> Result<(), GrainError> {
        let name = &context.identity().identity;
        let cluster = context.cluster();
        match self.hook {
            _ if name == "hung" => std::future::pending().await,
            Hook::Write(duration) => {
                let _connection = self.connection.lock().await;
                sleep(duration).await;
                self.saved.fetch_add(count, Ordering::Relaxed);
            }
            Hook::WriteConcurrently(duration) => {
                sleep(duration).await;
                self.saved.fetch_add(count, Ordering::Relaxed);
            }
            Hook::CallLedger => {
                sleep(SECOND).await;
                LedgerClient::new(cluster, name).record(count).await.map_err(GrainError::internal)?;
            }
            Hook::CallSlowLedger => {
                LedgerClient::new(cluster, "slow").record_slowly(count).await.map_err(GrainError::internal)?
            }
            Hook::CallOtherSession => add(cluster, u64::from(name == "0")).await?,
            Hook::Publish => COUNTS.publish(cluster, &count).await.map_err(GrainError::internal)?,
            Hook::Fail => return Err(GrainError::internal("the store is full")),
            Hook::Panic => panic!("the store is broken"),
        }
        Ok(())
    }
}

pub(super) async fn add(context: &ClusterContext, name: impl ToString) -> Result<(), RequestError> {
    let session = context.grain(("session", name.to_string()));
    session.request_encoded("add", "{}".into()).await.map(drop)
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Session {
    calls: u64,
    #[serde(skip)]
    count: u64,
}

#[gristmill::grain]
impl Session {
    pub(super) fn add(&mut self) {
        self.calls += 1;
        self.count += 1;
    }

    pub(super) async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }

    pub(super) fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    #[call(on_deactivate)]
    async fn save(&mut self, turn: &Turn<Self>, store: &Store) -> Result<(), CallError> {
        store.save(turn, self.count).await.map_err(CallError::failed)
    }
}

struct TraitSession {
    store: Store,
    count: u64,
}

impl Grain for TraitSession {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        if call.name() == "hang" {
            std::future::pending::<()>().await;
        }
        self.count += 1;
        Reply::empty()
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        self.store.save(context, self.count).await.unwrap();
    }
}

struct HostedSession(Store);

struct HostedState {
    context: Arc<GrainContext>,
    count: u64,
}

impl Actor for HostedSession {
    type Msg = HostedCall;
    type State = HostedState;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<HostedCall>,
        context: Arc<GrainContext>,
    ) -> Result<HostedState, ActorProcessingErr> {
        Ok(HostedState { context, count: 0 })
    }

    async fn handle(
        &self,
        _: ActorRef<HostedCall>,
        call: HostedCall,
        state: &mut HostedState,
    ) -> Result<(), ActorProcessingErr> {
        let (hangs, answer) = call.open(|call, answer| (call.name() == "hang", answer));
        if hangs {
            std::future::pending::<()>().await;
        }
        state.count += 1;
        answer.send(Reply::empty());
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<HostedCall>, state: &mut HostedState) -> Result<(), ActorProcessingErr> {
        Ok(self.0.save(&state.context, state.count).await?)
    }
}

/// A kind without `on_deactivate`.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Ledger {
    total: u64,
}

#[gristmill::grain]
impl Ledger {
    #[call(subscriber)]
    pub(super) fn record(&mut self, store: &Store, count: u64) {
        self.total += count;
        store.saved.fetch_add(count, Ordering::Relaxed);
    }

    pub(super) async fn record_slowly(&mut self, store: &Store, count: u64) {
        sleep(SECOND / 10).await;
        self.record(store, count);
    }

    pub(super) fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&COUNTS);
    }

    pub(super) async fn add_after(&mut self, turn: &Turn<Self>, delay: Duration) -> Result<(), CallError> {
        sleep(delay).await;
        add(turn.cluster(), 0).await.map_err(CallError::failed)
    }
}
