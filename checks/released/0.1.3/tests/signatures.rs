//! Imports each documented path that 0.1.3 added, and uses the new functions, variants and trait implementations with
//! their exact types. The code is only compiled.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::ops::{Deref, Range};
use std::path::Path;
use std::time::{Duration, SystemTime};

use axum::http::HeaderValue;
use bytes::Bytes;
use gristmill::calls::{Blob, DecodeError, MetadataKey, MetadataValue, Request, StreamRequest};
use gristmill::durable::{DurableCall, Job, Later, Recurrence, RecurrenceError};
use gristmill::hosting::{DeactivationReason, GrainState};
use gristmill::membership::MemberId;
use gristmill::monitoring::{ClusterEvent, OperatorError, Unhealthy};
use gristmill::pubsub::{ReceiveError, Subscription, Topic};
use gristmill::query::FindError;
use gristmill::storage::{Sql, SqlRow};
use gristmill::{
    CallError, ClusterConfigBuilder, ClusterContext, Collection, GrainError, Kind, RequestError, Shutdown,
    ShutdownError, Turn, View,
};
use gristmill_grpc::Gateway;
use gristmill_http::Api;
use gristmill_messages::membership::{StorageAccessRequest, StorageAccessResponse};
use gristmill_testkit::{ContractCheck, FaultKind, TestTurn, World, WorldBuilder, simulate};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::type_of;

fn trait_implementations() {
    fn value<T: Debug + Clone + Eq + Send + Sync + Unpin + 'static>() {}
    fn error<T: Error>() {}
    fn key<T: Copy + Hash>() {}
    fn handle<T: Debug + Clone + Send + Sync + Unpin + 'static>() {}
    fn message<T: prost::Name + Default + Copy + Eq + Hash>() {}
    fn blob<T>()
    where
        T: Default + Ord + Hash + Serialize + DeserializeOwned + JsonSchema + Deref<Target = [u8]> + AsRef<[u8]>,
        T: From<Vec<u8>> + From<Bytes> + for<'a> From<&'a [u8]>,
        Vec<u8>: From<T>,
        Bytes: From<T>,
    {
    }
    value::<(Blob, Recurrence, RecurrenceError, ReceiveError, FaultKind)>();
    error::<RecurrenceError>();
    error::<ReceiveError>();
    key::<FaultKind>();
    handle::<(World, WorldBuilder)>();
    message::<StorageAccessRequest>();
    message::<StorageAccessResponse>();
    blob::<Blob>();
}

fn variants_and_fields(id: MemberId) {
    use FaultKind::*;
    use RecurrenceError::*;
    let _ = [Crash, Stall, Network, ClockSkew, Commit, Outage, Restart, Rollback];
    let _ = [PeriodTooShort, UnknownZone(String::new()), InvalidDays, InvalidTime, Unsupported];
    let _: fn(u64) -> ReceiveError = ReceiveError::Missed;
    let _: fn(DecodeError) -> ReceiveError = ReceiveError::Decode;
    let _: fn(String) -> Unhealthy = Unhealthy::Withdrawn;
    let _: fn(MemberId) -> OperatorError = OperatorError::Restarted;
    let _ = DeactivationReason::MemoryPressure;
    let _ = ShutdownError::UnsavedState { grains: 1_usize };
    let _ = ClusterEvent::WithdrawalEnded { old: id, new: id };
    let _ = StorageAccessRequest {};
    let _ = StorageAccessResponse { is_stable: true };
}

fn plain_functions() {
    let _: fn(ClusterConfigBuilder, Shutdown) -> ClusterConfigBuilder = ClusterConfigBuilder::on_stop;
    let _: fn(ClusterConfigBuilder, usize) -> ClusterConfigBuilder = ClusterConfigBuilder::memory_budget;
    let _: fn(Kind) -> Kind = Kind::local;
    let _: [fn(Kind, Duration) -> Kind; 2] = [Kind::write_behind_delay, Kind::deactivation_timeout];
    let _: fn(Kind, bool) -> Kind = Kind::hold_diverged_jobs;
    let _: [fn(Duration) -> Recurrence; 2] = [Recurrence::interval, Recurrence::from];
    let _: [fn(u32, &str) -> Recurrence; 3] = [Recurrence::days, Recurrence::weeks, Recurrence::months];
    let _: fn(Recurrence, u8, u8) -> Recurrence = Recurrence::at;
    let _: fn(Recurrence, SystemTime) -> Recurrence = Recurrence::starting;
    let _: fn(Recurrence, bool) -> Recurrence = Recurrence::catch_up;
    let _: fn(&Recurrence, SystemTime) -> Result<SystemTime, RecurrenceError> = Recurrence::next_after;
    let _: fn(&DurableCall) -> Option<&str> = DurableCall::recurrence;
    let _: fn(Api, HeaderValue) -> Api = Api::challenge;
    let _: fn() -> WorldBuilder = World::builder;
    let _: fn(WorldBuilder, FaultKind) -> WorldBuilder = WorldBuilder::without_fault;
    let _: fn(&World, Duration) = World::jump;
    let _: fn(&World) -> SystemTime = World::now;
}

const fn const_config(config: ClusterConfigBuilder) -> ClusterConfigBuilder {
    config.on_stop(Shutdown::immediate()).memory_budget(1)
}

const fn const_key<T: MetadataValue>(key: MetadataKey<T>) -> MetadataKey<T> {
    key.idempotency_scope()
}

const fn const_gateway(gateway: Gateway) -> Gateway {
    gateway.redact_errors()
}

const fn const_world(builder: WorldBuilder, seeds: u64) -> WorldBuilder {
    builder.seeds(seeds).without_database().without_witness()
}

fn kind<G, Build, Name, Timeout, Limit>()
where
    G: GrainState,
    Build: Fn(ClusterContext) -> G::Services + Send + Sync + 'static,
    Name: Display,
    Timeout: Into<Option<Duration>>,
    Limit: Into<Option<NonZeroUsize>>,
{
    let _: fn(Build) -> Kind = Kind::with_context::<G>;
    let _: fn(Kind, Name) -> Kind = Kind::singleton;
    let _: fn(Kind, Timeout) -> Kind = Kind::step_timeout;
    let _: [fn(Kind, Limit) -> Kind; 2] = [Kind::max_concurrent_jobs, Kind::max_concurrent_durable_calls];
}

fn any_grain<G, T, E, Rule: Into<Recurrence>, Days: IntoIterator<Item = u8>>() {
    let _: fn(&Turn<G>, Rule) -> Later<'_> = Turn::<G>::every;
    let _: fn(Recurrence, Days) -> Recurrence = Recurrence::on;
    let _: fn(StreamRequest<T, E>) -> StreamRequest<T, E> = StreamRequest::follow;
    let _: fn(&TestTurn<G>, Request<T, E>) -> Option<Duration> = TestTurn::timer_period::<T, E>;
}

fn struct_grain<G: GrainState, T, E, U, F, Filter: Fn(&str) -> bool>() {
    let _: fn(&Turn<G>, Duration, Request<T, E>) = Turn::<G>::start_timer::<T, E>;
    let _: fn(&Turn<G>, Request<T, E>) = Turn::<G>::stop_timer::<T, E>;
    let _: fn(&View<G>, Request<T, E>, Request<U, F>) = View::track_presence::<T, E, U, F>;
    let _: fn(&Job<G>, Filter) = Job::removed_steps;
    let _: fn(&Job<G>) -> Option<SystemTime> = Job::due;
}

async fn subscription<M>(this: &mut Subscription<M>) {
    let _: fn(&Subscription<M>) -> u64 = Subscription::missed;
    type_of(&this.receive().await).is::<Option<Result<M, ReceiveError>>>();
}

fn contract<K: JsonSchema, T: JsonSchema + Serialize + DeserializeOwned, P: AsRef<Path>>() {
    let _: fn() -> ContractCheck = ContractCheck::of::<super::grains::Depot>;
    let _: fn(ContractCheck, &Topic<T>) -> ContractCheck = ContractCheck::topic::<T>;
    let _: fn(ContractCheck, MetadataKey<T>) -> ContractCheck = ContractCheck::metadata::<T>;
    let _: fn(ContractCheck, Collection<K, T>) -> ContractCheck = ContractCheck::collection::<K, T>;
    let _: fn(ContractCheck, &str, &str) -> ContractCheck = ContractCheck::step::<T>;
    let _: fn(ContractCheck, P) = ContractCheck::assert;
}

fn world_builder<Test, Script, Configure>()
where
    Test: AsyncFn(&World) + Sync,
    Script: Into<String>,
    Configure: Fn(ClusterConfigBuilder) -> ClusterConfigBuilder + Send + Sync + 'static,
{
    let _: fn(Test) = simulate;
    let _: fn(WorldBuilder, Test) = WorldBuilder::simulate;
    let _: fn(WorldBuilder, Script) -> WorldBuilder = WorldBuilder::tables;
    let _: fn(WorldBuilder, Configure) -> WorldBuilder = WorldBuilder::configure;
}

async fn world<K: IntoIterator<Item = Kind>, N: TryFrom<i128> + TryInto<i128>, Text: Display>(
    this: &World,
    kinds: K,
    sql: Sql,
) {
    let _: fn(&World, K) = World::next_version;
    let _: fn(&World, Range<N>) -> N = World::random::<N>;
    let _: fn(&World, Text) = World::note;
    type_of(&this.start::<K>(1_usize, kinds).await).is::<ClusterContext>();
    type_of(&this.settle().await).is::<()>();
    type_of(&this.query(sql).await).is::<Vec<SqlRow>>();
}

async fn retry<T, E, F>(this: &World, call: impl FnMut() -> F, value: impl Fn() -> T)
where
    E: Error + Serialize + DeserializeOwned + Send + 'static,
    F: IntoFuture<Output = Result<T, CallError<E>>>,
{
    type_of(&this.retry::<T, CallError<E>, F>(call).await).is::<Result<T, E>>();
    type_of(&this.retry(|| async { Ok::<_, CallError>(value()) }).await).is::<T>();
    type_of(&this.retry(|| async { Ok::<_, RequestError>(value()) }).await).is::<T>();
    type_of(&this.retry(|| async { Ok::<_, GrainError>(value()) }).await).is::<T>();
    type_of(&this.retry(|| async { Ok::<_, FindError>(value()) }).await).is::<T>();
}
