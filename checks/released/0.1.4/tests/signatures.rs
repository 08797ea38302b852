//! Imports each documented path that 0.1.4 added, and uses the new functions, variants and fields with their exact
//! types and auto traits. The code is only compiled.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gristmill::calls::{AtomicParts, AtomicRequest, MappedParts, MappedRequest, MetadataKey, Never};
use gristmill::durable::{Job, Recurrence, RecurrenceError};
use gristmill::storage::{Commit, PostgresBuilder, StorageFuture};
use gristmill::{CallError, ClusterContext, GrainContext, GrainStorage, Kind, StorageError};
use gristmill_testkit::storage::check_commit_all;
use gristmill_testkit::{World, WorldBuilder};

use super::atomic::NotSold;
use super::grains::{Card, CardClient, Missing};
use crate::type_of;

fn any<T>() -> T {
    unreachable!()
}

fn send(_: impl Send) {}

fn owned(_: impl Debug + Send + Sync + Unpin + 'static) {}

fn output<F: Future>(_: F) -> F::Output {
    unreachable!()
}

fn generic_parts<P: AtomicParts>(context: &ClusterContext, job: &Job<Card>, key: impl AsRef<str>) {
    let request = context.atomically::<P>(any()).once(key).deadline(Duration::ZERO).with(any::<MetadataKey<u64>>(), 1);
    type_of(&request).is::<AtomicRequest<P>>();
    type_of(&output(request)).is::<Result<P::Output, CallError<P::Refusal>>>();
    type_of(&output(job.atomically::<P>("step", any()))).is::<Result<P::Output, P::Refusal>>();
    type_of(&any::<P>().map_refusal::<NotSold>(|_: P::Refusal| any())).is::<MappedParts<P, NotSold>>();
}

fn refusals(context: &ClusterContext, card: &CardClient, captured: NotSold) {
    type_of(&card.spend(1).map_refusal(move |_| captured)).is::<MappedRequest<u64, NotSold>>();
    type_of(&card.check(1).map_refusal(NotSold)).is::<MappedRequest<(), NotSold>>();
    type_of(&output(any::<MappedRequest<u64, NotSold>>())).is::<Result<u64, CallError<NotSold>>>();
    type_of(&output(context.atomically((card.add(1), card.points())))).is::<Result<(u64, u64), CallError<Never>>>();
    type_of(&output(context.atomically((card.add(1), card.check(1))))).is::<Result<(u64, ()), CallError<Missing>>>();
}

fn auto_traits(context: &ClusterContext, job: &Job<Card>, card: &CardClient, world: &World) {
    owned(context.atomically((card.add(1), card.check(1))));
    owned(card.spend(1).map_refusal(NotSold));
    owned(vec![card.spend(1)].map_refusal(NotSold));
    send(job.atomically("step", (card.add(1), card.check(1))));
    send(world.start_with(1, Vec::new));
    send(world.may_crash(card.add(1)));
    send(check_commit_all(any()));
}

fn moves<M: prost::Message + Default>(context: &GrainContext, message: &M) {
    type_of(&context.hand_over(message)).is::<()>();
    type_of(&context.handed_over::<M>()).is::<Option<M>>();
}

fn rules() {
    let _: fn(&str, &str) -> Recurrence = Recurrence::cron;
    let _: fn(Recurrence, u8, u8) -> Recurrence = Recurrence::and_at;
    let _: fn(String) -> RecurrenceError = RecurrenceError::InvalidCron;
}

fn storage<S: GrainStorage>(builder: PostgresBuilder, path: impl Into<PathBuf>) {
    let _: for<'a> fn(&'a S, &'a [Commit]) -> StorageFuture<'a, ()> = S::commit_all;
    let _: StorageError = StorageError::NoAtomicCalls;
    type_of(&output(check_commit_all(any::<Arc<dyn GrainStorage>>()))).is::<()>();
    let builder = builder.password_file(path).password_with(|| async { any::<std::io::Result<String>>() });
    type_of(&builder.password_with(|| async { any::<Result<String, String>>() })).is::<PostgresBuilder>();
}

const fn citus(builder: PostgresBuilder) -> PostgresBuilder {
    builder.citus_direct()
}

const fn faults(builder: WorldBuilder) -> WorldBuilder {
    builder.long_faults().only_rolling_restarts()
}

fn simulation<K: IntoIterator<Item = Kind> + 'static, F: IntoFuture>(world: &World, kinds: fn() -> K, caller: F) {
    type_of(&output(world.start_with(1_usize, kinds))).is::<ClusterContext>();
    type_of(&output(world.may_crash(caller))).is::<Option<F::Output>>();
}

fn metrics(context: &ClusterContext) {
    let metrics = context.metrics().unwrap();
    let _: [u64; _] = [
        metrics.atomic_fences,
        metrics.atomic_retries,
        metrics.failed_deactivations,
        metrics.lost_memory_states,
        metrics.lost_moved_states,
        metrics.parked_states,
        metrics.unhandled_errors,
    ];
}
