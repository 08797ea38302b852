//! The limits of jobs hold across processes on PostgreSQL, as their receiver measures them.

mod program;
mod receiver;

use std::ops::Range;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext, GrainClient as _};
use gristmill_support::postgres::Server;
use gristmill_support::process::{Node, WAIT_TIMEOUT, this_test};
use gristmill_support::wait::eventually_blocking;
use tokio::runtime::Runtime;

use self::program::{CONCURRENCY, DATABASE, MailerClient, RATE};
use self::receiver::{HELD, Receiver};
use crate::free_address;

const TENANTS: [&str; 3] = [HELD, "second", "third"];

/// The mails of each tenant in one batch.
const BATCH: u32 = 20;

struct Service {
    addresses: [String; 3],
    members: Vec<Node>,
    database: String,
    receiver: Receiver,
    context: ClusterContext,
    mailer: MailerClient,
    runtime: Runtime,
}

impl Service {
    fn start(runtime: Runtime, database: String) -> Self {
        let receiver = Receiver::start();
        let addresses = [(); 3].map(|()| free_address());
        let members = addresses.iter().map(|listen| launch(listen, &addresses, &database, &receiver)).collect();
        let config = ClusterConfig::builder("mail").seeds(addresses.clone()).request_timeout(WAIT_TIMEOUT);
        let (_, context) = runtime.block_on(ClusterActor::start_client(config.build().unwrap())).unwrap();
        let mailer = MailerClient::new(&context, "smtp");
        let service = Self { addresses, members, database, receiver, context, mailer, runtime };
        service.await_members();
        service
    }

    fn await_members(&self) {
        let has_joined =
            |member: &Node| self.context.topology().members().iter().any(|known| known.id.to_string() == member.id());
        eventually_blocking("all members have joined", || self.members.iter().all(has_joined));
    }

    fn owner(&self) -> usize {
        let owner = self.context.owner(("mailer", self.mailer.grain_name())).unwrap();
        self.addresses.iter().position(|address| address == owner.address.as_str()).unwrap()
    }

    fn restart(&mut self, member: usize, signal: &str) {
        self.members[member].signal(signal);
        self.replace(member);
    }

    fn replace(&mut self, member: usize) {
        eventually_blocking("the member has exited", || self.members[member].ended().is_some());
        self.members[member] = launch(&self.addresses[member], &self.addresses, &self.database, &self.receiver);
        self.await_members();
    }

    fn call<T, E: std::fmt::Debug>(&self, call: impl IntoFuture<Output = Result<T, E>>) -> T {
        self.runtime.block_on(async { call.await }).unwrap()
    }

    fn enqueue(&self, tenants: &[&str], batch: u32) {
        for &tenant in tenants {
            self.call(self.mailer.enqueue(tenant.into(), numbers(batch)).once(format!("{tenant} {batch}")));
        }
    }

    /// Returns when the held tenant has all its permits in use, and a backlog.
    fn enqueue_and_hold(&self, tenants: &[&str], batch: u32) {
        self.receiver.hold(true);
        self.enqueue(tenants, batch);
        eventually_blocking("the permits are in use", || self.receiver.in_flight(HELD) >= CONCURRENCY);
    }

    /// It calls no grain, so none is activated by it.
    fn await_batch(&self, tenants: &[&str], batch: u32) {
        let is_complete = |tenant: &&str| self.receiver.has_answered(tenant, numbers(batch));
        eventually_blocking("each mail has arrived", || tenants.iter().all(is_complete));
    }

    fn requests(&self, batch: u32) -> usize {
        TENANTS.iter().map(|tenant| self.receiver.requests(tenant, &numbers(batch))).sum()
    }
}

fn numbers(batch: u32) -> Range<u32> {
    batch * BATCH..(batch + 1) * BATCH
}

fn launch(listen: &str, seeds: &[String], database: &str, receiver: &Receiver) -> Node {
    let mut command = this_test();
    command.env(DATABASE, database).env("LISTEN", listen).env("SEEDS", seeds.join(","));
    command.env("RECEIVER", receiver.address.to_string());
    Node::launch(command, &["--nocapture"])
}

#[test]
#[ignore = "drill"]
fn limits_hold_under_kills_and_a_rolling_restart() {
    program::run_if_member();
    let runtime = Runtime::new().unwrap();
    let Some(server) = runtime.block_on(Server::shared()) else { return };
    let database = runtime.block_on(server.create("queues", "")) + "?sslmode=disable";
    let mut service = Service::start(runtime, database);
    let batch_size = TENANTS.len() * BATCH as usize;

    // The steps on the previous member keep their permits while the next one serves other tenants. None is repeated.
    service.enqueue_and_hold(&[HELD], 0);
    let first = service.owner();
    service.members[first].signal("TERM");
    eventually_blocking("the grain has moved", || service.owner() != first);
    service.enqueue(&TENANTS[1..], 0);
    eventually_blocking("the next member sends mails", || service.receiver.requests(TENANTS[1], &numbers(0)) > 1);
    service.receiver.hold(false);
    service.replace(first);
    for member in 1..3 {
        service.restart((first + member) % 3, "TERM");
    }
    service.await_batch(&TENANTS, 0);
    assert_eq!(service.requests(0), batch_size);

    for batch in 1..3 {
        service.enqueue_and_hold(&TENANTS, batch);
        let owner = service.owner();
        service.members[owner].kill();
        service.receiver.hold(false);
        service.replace(owner);
        service.await_batch(&TENANTS, batch);
    }

    // A pause survives a kill.
    service.call(service.mailer.set_paused(Some(HELD.into())));
    service.enqueue(&[HELD], 3);
    service.restart(service.owner(), "KILL");
    service.enqueue(&TENANTS[1..], 3);
    service.await_batch(&TENANTS[1..], 3);
    assert_eq!(service.receiver.requests(HELD, &numbers(3)), 0);
    service.call(service.mailer.set_paused(None));
    service.await_batch(&[HELD], 3);

    eventually_blocking("no job is left", || service.call(service.mailer.progress()).1 == 0);
    assert_eq!(service.call(service.mailer.progress()).0, 4 * batch_size as u64, "each is counted once");
    let concurrency = service.receiver.max_concurrency();
    let rate = service.receiver.max_arrivals(Duration::from_secs(1));
    let requests: usize = (0..4).map(|batch| service.requests(batch)).sum();
    println!("{requests} requests for {} mails; at most {concurrency} at a time, {rate} in a second", 4 * batch_size);
    assert_eq!(concurrency, CONCURRENCY);
    // A step that has begun in one second can arrive in the next. It holds its permit meanwhile.
    assert!(rate <= RATE as usize + TENANTS.len() * CONCURRENCY, "{rate} requests in a second");
}
