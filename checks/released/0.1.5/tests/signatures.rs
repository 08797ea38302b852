//! Imports each documented path that 0.1.5 added, and uses the new functions, variants and fields with their exact
//! types and auto traits. The code is only compiled.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::{Debug, Display};
use std::time::{Duration, SystemTime};

use gristmill::calls::MetadataKey;
use gristmill::durable::{ChildError, Job, JobCall, JobCount, JobLimit, OutgoingCall, QueueName, StepError};
use gristmill::membership::{JoinError, MemberId};
use gristmill::monitoring::{Erasure, ErasureBuilder, ErasureCounts, ErasureError, Operation, Operator, Unhealthy};
use gristmill::network::Address;
use gristmill::storage::StorageFuture;
use gristmill::{ClusterConfigBuilder, ClusterContext, ClusterIdentity, GrainStorage, Kind, Shutdown, Turn, View};
use gristmill_testkit::WorldBuilder;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::children::CarrierClient;
use super::grains::{Clerk, ClerkClient, Mailer, MailerClient};
use super::operators::HooksClient;
use super::queues::SenderClient;
use crate::type_of;

fn any<T>() -> T {
    unreachable!()
}

fn send(_: impl Send) {}

fn owned<T: Debug + Send + Sync + Unpin + 'static>() {}

fn value<T: Debug + Clone + Eq + Send + Sync + Unpin + 'static>() {}

fn output<F: Future>(_: F) -> F::Output {
    unreachable!()
}

fn traits() {
    fn plain<T: Copy + Default>() {}
    fn stored<T: Error + Serialize + DeserializeOwned>() {}
    value::<JobLimit>();
    value::<JobCount>();
    value::<ChildError>();
    value::<ErasureCounts>();
    value::<ErasureError>();
    plain::<JobLimit>();
    plain::<JobCount>();
    stored::<ChildError>();
    owned::<JobCall<u64, String>>();
    owned::<Erasure>();
    owned::<ErasureBuilder>();
    let _: (&dyn Error, &dyn Display) = (&any::<ErasureError>(), &any::<Erasure>().clone());
    let _: (ErasureCounts, ErasureBuilder) = (ErasureCounts::default(), any::<ErasureBuilder>().clone());
}

const fn constant_limit(jobs: usize, priority: i32) -> JobLimit {
    JobLimit::new().concurrency(jobs).max_open(jobs).priority(priority)
}

fn limits(time: impl Into<Option<SystemTime>>) {
    let _: fn(JobLimit, u32, Duration) -> JobLimit = JobLimit::rate;
    let _: fn(StepError, Duration) -> StepError = StepError::retry_after;
    type_of(&JobLimit::new().not_before(time)).is::<JobLimit>();
}

const fn counts(count: JobCount) -> [u64; 3] {
    [count.queued, count.open, count.total()]
}

fn counting(turn: &Turn<Mailer>, view: &View<Mailer>, name: impl QueueName<String> + Copy) {
    let _: [JobCount; _] = [turn.job_count(), view.job_count(), turn.job_count_in(name), view.job_count_in(name)];
    let _: [JobCount; _] = [any::<&Turn<Clerk>>().job_count(), any::<&View<Clerk>>().job_count()];
}

fn job_calls(mailer: &MailerClient, sender: &SenderClient, hooks: &HooksClient, clerk: &ClerkClient) {
    type_of(&mailer.deliver(any())).is::<JobCall<usize, String>>();
    type_of(&sender.deliver(any(), 0)).is::<JobCall<u32, String>>();
    type_of(&hooks.deliver(false)).is::<JobCall<(), (u32, String)>>();
    type_of(&clerk.print(any())).is::<JobCall>();
    type_of(&any::<CarrierClient>().label(0)).is::<JobCall<String>>();
    mailer.deliver(any()).queue("text").queue(String::new()).queue(&String::new());
    hooks.deliver(false).queue((1, String::new())).queue(&(1, String::new()));
}

fn generic_job_call<T, Q>(call: JobCall<T, Q>, queue: impl QueueName<Q>) -> impl OutgoingCall {
    let call = call.queue(queue).named("name").with(any::<MetadataKey<u64>>(), 1);
    type_of(&call).is::<JobCall<T, Q>>();
    call
}

fn jobs<Q>(job: &Job<Clerk>) {
    type_of(&output(job.child::<u64, Q>("step", any()))).is::<Result<u64, ChildError>>();
    send(job.child("step", any::<JobCall<u64, String>>()));
    let _: fn(&Job<Clerk>, &str) -> bool = Job::patched;
    let _: [ChildError; _] = [ChildError::Failed(any::<String>()), ChildError::Cancelled];
}

fn erasures(operator: &Operator, kinds: impl IntoIterator<Item = impl Into<String>>, part: impl Serialize) {
    let _: fn(ErasureBuilder) -> Erasure = ErasureBuilder::whole_kind;
    let builder: ErasureBuilder = operator.erase_all(kinds);
    let erasure: Erasure = builder.first_part(part).on_progress(|_: &ErasureCounts| ());
    type_of(&output(erasure.dry_run())).is::<Result<ErasureCounts, ErasureError>>();
    type_of(&output(erasure.run())).is::<Result<ErasureCounts, ErasureError>>();
    send(erasure.dry_run());
    send(erasure.run());

    let ErasureCounts { grains, scheduled_calls, unknown_kinds, .. } = any();
    let _: (BTreeMap<String, u64>, u64, Vec<String>) = (grains, scheduled_calls, unknown_kinds);
    let _: fn(&ErasureCounts) -> u64 = ErasureCounts::total_grains;
}

fn variants(grain: ClusterIdentity, reason: String, member: MemberId, address: Address) {
    let _: [fn(String) -> ErasureError; _] = [ErasureError::Invalid, ErasureError::Unsupported, ErasureError::Failed];
    let _: fn(ClusterIdentity) -> ErasureError = ErasureError::Recreated;
    let _: ErasureError = ErasureError::NotDeleted { grain, reason };
    let _: [fn(String) -> Operation; _] =
        [Operation::WakeJob, Operation::EraseAll, Operation::PauseJobs, Operation::ResumeJobs];
    let _: [Unhealthy; _] = [Unhealthy::MovedState(any::<String>()), Unhealthy::WarmingUp];
    let _: JoinError = JoinError::DatabaseUnconfirmed { member, address };
}

const fn config(builder: ClusterConfigBuilder, warm_up: Duration, member: MemberId) -> ClusterConfigBuilder {
    builder.warm_up(warm_up).same_database_as(member)
}

const fn shutdown(builder: WorldBuilder, shutdown: Shutdown) -> WorldBuilder {
    builder.shutdown(shutdown.wait_for_successor())
}

fn settings<S: GrainStorage>() {
    let _: [fn(Kind, bool) -> Kind; _] = [Kind::create_on_read, Kind::idle_ignores_ractor_messages];
    let _: [fn(WorldBuilder) -> WorldBuilder; _] = [WorldBuilder::surges, WorldBuilder::crashing_version];
    let _: for<'a> fn(&'a S) -> StorageFuture<'a, BTreeSet<String>> = S::stored_kinds;
}

fn metrics(context: &ClusterContext) {
    let metrics = context.metrics().unwrap();
    let _: [u64; _] = [
        metrics.departed_failed_deactivations,
        metrics.departed_lost_memory_states,
        metrics.departed_lost_messages,
        metrics.departed_lost_moved_states,
        metrics.departed_lost_unsaved_states,
        metrics.departed_missed_topic_messages,
    ];
}
