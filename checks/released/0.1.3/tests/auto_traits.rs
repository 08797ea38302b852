//! The auto traits and lifetimes of returned futures, which no signature shows. Each line has the traits that its value
//! had in 0.1.3. The code is only compiled.

use std::cell::Cell;

use gristmill::calls::{EncodedStream, MessageStream, ReplyStream, Request};
use gristmill::discovery::Discovery;
use gristmill::durable::{DurableCall, DurableCalls, Job, RefusedCall};
use gristmill::hosting::GrainState;
use gristmill::membership::{ClusterGossip, ConsensusHandle, GossipUpdates};
use gristmill::monitoring::{EventStream, Operator};
use gristmill::pubsub::{Producer, Subscription, Topic};
use gristmill::query::Find;
use gristmill::storage::{PostgresBuilder, PostgresStorage, RedbStorage, SqliteStorage, copy_storage};
use gristmill::{
    Cluster, ClusterActor, ClusterContext, Collection, GrainContext, GrainError, GrainRef, Rows, State, Turn, View,
};
use gristmill_admin::{Admin, Server};
use gristmill_testkit::{TestCluster, World};

use super::calls::EchoClient;
use super::van::{Van, VanClient};

const GRAIN: (&str, &str) = ("kind", "name");
const ROWS: Collection<u64, String> = Collection::new("rows");

fn any<T>() -> T {
    unreachable!()
}

fn send(_: impl Send) {}

fn send_sync(_: impl Send + Sync) {}

fn owned(_: impl Sized + 'static) {}

fn unpin(_: impl Unpin) {}

fn lifetimes(context: &ClusterContext, van: &VanClient, view: &View<Van>, topic: &Topic<u64>, message: &u64) {
    owned(van.advance().into_future());
    owned(van.advance().one_way());
    owned(van.position().into_future());
    owned(van.viewers().into_future());
    owned(view.changes());
    owned(topic.publish(context, message));
}

fn pinning(van: &VanClient, view: &View<Van>) {
    unpin(van.advance().into_future());
    unpin(van.position().into_future());
    unpin(van.viewers().into_future());
    unpin(view.changes());
}

fn start() {
    send(ClusterActor::start_member(any()));
    send(ClusterActor::start_client(any()));
    send(TestCluster::builder().start());
    send(any::<PostgresBuilder>().connect());
    send_sync(any::<Admin>().serve(""));
    send_sync(any::<Server>().stop());
    send(PostgresStorage::connect(""));
    send(PostgresStorage::with_pool(any()));
    send(copy_storage(any(), any()));
}

fn cluster(this: &Cluster) {
    send_sync(this.shutdown(any()));
    send_sync(this.ended());
}

fn cluster_context(this: &ClusterContext) {
    send_sync(this.members());
    send_sync(this.explain(any()));
    send_sync(this.request::<u64, u64>(GRAIN, 1));
    send_sync(this.notify(GRAIN, 1_u64));
    send(this.refused_calls());
    send_sync(this.report(any()));
    send(this.report_of(any(), any()));
    send(this.report_through(any(), any(), any()));
    send(this.grain_report(GRAIN));
    send_sync(this.grain_counts());
    send_sync(this.subscribe::<u64>(""));
    send_sync(this.subscribe_grain("", GRAIN));
    send_sync(this.unsubscribe_grain("", GRAIN));
    send_sync(this.publish("", 1_u64));
    send_sync(this.publish_batch("", [1_u64]));
}

fn grain_ref(this: &GrainRef) {
    send_sync(this.request::<u64, u64>(1));
    send_sync(this.notify(1_u64));
    send_sync(this.request_encoded("", any()));
    send_sync(this.notify_encoded("", any()));
    send_sync(this.stream_encoded("", any()));
    send_sync(this.deactivate());
    send(this.delete());
}

fn grain_context(this: &GrainContext) {
    send(this.remind("", any()));
    send(this.remind_every("", any()));
    send(this.cancel_reminder(""));
    send(this.reminders());
    send(this.query(any()));
    send(Rows::<u64, u64>::open(this, ""));
    send(State::<u64>::load(this));
}

fn state(this: &mut State<u64>) {
    send_sync(this.save(|_| ()));
    send(this.clear());
}

fn rows(this: &Rows<u64, u64>) {
    send(this.get(&1));
    send(this.ascending(.., 1));
    send(this.descending(.., 1));
}

fn turn<G: GrainState>(this: &Turn<G>) {
    send_sync(any::<Turn<G>>());
    send(this.query(any()));
    send_sync(this.cancelled());
    send(ROWS.get(this, &1));
    send(ROWS.ascending(this, .., 1));
    send(ROWS.descending(this, .., 1));
}

fn view<G: GrainState>(this: &View<G>) {
    send_sync(any::<View<G>>());
    send(this.query(any()));
    send_sync(this.changes());
    send(ROWS.get(this, &1));
    send(ROWS.ascending(this, .., 1));
    send(ROWS.descending(this, .., 1));
}

fn job<G: GrainState>(this: &Job<G>) {
    send_sync(any::<Job<G>>());
    send(this.step("", |_| async { Ok(1) }));
    send(this.call("", any::<Request<u64>>()));
    send(this.update("", |_, _| 1));
    send(this.until("", any(), |_| Some(1)));
    send(this.sleep("", any()));
}

fn job_with_values_that_are_not_sync<G: GrainState>(this: &Job<G>) {
    send(this.step("", |_| async { Ok(Cell::new(1)) }));
    send(this.call("", any::<Request<Cell<u64>>>()));
    send(this.update("", |_, _| Cell::new(1)));
    send(this.until("", any(), |_| Some(Cell::new(1))));
}

fn struct_client(this: &VanClient) {
    send_sync(this.clone());
    send_sync(this.advance());
    send_sync(this.advance().into_future());
    send_sync(this.advance().one_way());
    send_sync(this.position());
    send_sync(this.position().into_future());
    send_sync(this.viewers());
    send_sync(this.viewers().into_future());
    send_sync(any::<Request<Cell<u64>>>().into_future());
}

fn trait_client(this: &EchoClient) {
    send_sync(this.clone());
    send_sync(this.say(any()));
    send_sync(this.say(any()).into_future());
}

fn streams() {
    send_sync(any::<ReplyStream<u64>>().next());
    send_sync(any::<MessageStream<u64>>().next());
    send_sync(any::<EncodedStream>().next());
    send_sync(any::<EventStream>().next());
    send_sync(any::<GossipUpdates<u64>>().next());
    send_sync(any::<Subscription<u64>>().next());
    send_sync(any::<Subscription<u64>>().receive());
}

fn topic(this: &Topic<u64>) {
    send_sync(this.publish(any::<&ClusterContext>(), &1));
    send_sync(this.subscribe(any()));
    send_sync(this.remove_subscriber(any(), GRAIN));
    send_sync(any::<Producer<u64>>().send(&1));
    send_sync(any::<Producer<u64>>().close());
}

fn durable_call(this: &DurableCall) {
    send(this.run_now());
    send(this.remove());
    send(any::<DurableCalls>().page(1));
    send(any::<RefusedCall>().send_again());
    send(any::<RefusedCall>().remove());
}

fn find(this: &Find<VanClient, u64>) {
    send(this.page(1));
    send(this.count());
}

fn operator(this: &Operator) {
    send(this.plan_drain(any()));
    send(this.drain(any()));
    send(this.host(any()));
    send(this.end(GRAIN));
}

fn gossip(this: &ClusterGossip) {
    send_sync(this.consensus::<u64>(""));
    send_sync(this.subscribe::<u64>(""));
    send_sync(this.set("", &1_u64));
    send_sync(this.remove(""));
    send_sync(this.get::<u64>(""));
    send_sync(any::<ConsensusHandle<u64>>().wait(any()));
    send_sync(any::<ConsensusHandle<u64>>().changed());
    send_sync(any::<Discovery>().closed());
}

fn backends() {
    send(any::<PostgresStorage>().execute_batch(""));
    send_sync(any::<SqliteStorage>().execute_batch(""));
    send_sync(any::<SqliteStorage>().backup(""));
    send_sync(any::<RedbStorage>().backup(""));
}

fn test_cluster(this: &mut TestCluster) {
    send(this.query(any()));
    send(this.add_member());
    send(this.add_member_with(|config| config));
    send(this.add_client());
    send(this.restart(0));
    send_sync(this.shutdown(0));
    send_sync(this.crash(0));
    send_sync(this.settled());
    send_sync(this.eventually("", |_| true));
    send(this.member(0).turn_for::<Van>(""));
    send(this.member(0).view_for::<Van>(""));
}

fn world(this: &World) {
    send(this.start(1, Vec::new()));
    send_sync(this.retry(|| any::<Request<u64>>()));
    send_sync(this.retry(|| async { Ok::<_, GrainError>(1) }));
    send(this.settle());
    send(this.query(any()));
}
