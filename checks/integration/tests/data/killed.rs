//! Buyers compete for tickets while members are killed, one stalls in a turn, and the table is changed. Afterwards the
//! answers, the states, the rows, the index and the table all agree.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{Read as _, stdin};
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{
    ClusterActor, ClusterConfig, ClusterContext, ErrorCode, GrainClient as _, GrainContext, GrainError, Index,
    PostgresStorage, RequestError, Rows, Sql, SqliteStorage, State, Timing, Turn,
};
use gristmill_support::postgres::free_port;
use gristmill_support::process::{KilledOnDrop, test_named};
use gristmill_support::wait::{TIMEOUT, eventually};

use crate::Database;

const BUYERS: u64 = 6;

const BOUGHT: Index<BuyerClient, u64, u64> = Index::new("bought", |bought| Some(*bought));

#[gristmill::grain]
trait Buyer {
    async fn buy(&mut self, ticket: i64, turn: &Turn) -> Result<(), GrainError>;
    async fn bill(&mut self, ticket: i64, turn: &Turn) -> Result<(), GrainError>;
    /// Buys ticket -1, and stops its process before the commit.
    async fn stall(&mut self, turn: &Turn) -> Result<(), GrainError>;
    /// The sum of the tickets in its rows.
    async fn sum(&self) -> Result<i64, GrainError>;
    /// The number of members that count for the majority on this member.
    async fn settled(&self, context: &GrainContext) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Fan {
    bought: State<u64>,
    tickets: Rows<i64, ()>,
}

impl Buyer for Fan {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.bought = State::load(context).await?;
        self.tickets = Rows::open(context, "tickets").await?;
        Ok(())
    }

    async fn buy(&mut self, ticket: i64, turn: &Turn) -> Result<(), GrainError> {
        self.tickets.insert(turn, &ticket, &());
        turn.execute(Sql::new("INSERT INTO tickets (ticket, buyer) VALUES ($1, $2)").bind(ticket).bind(turn.name()));
        turn.send(BuyerClient::new(turn.cluster(), format!("bank {}", ticket % 3)).bill(ticket));
        Ok(self.bought.save(|bought| *bought += 1).await?)
    }

    async fn bill(&mut self, ticket: i64, turn: &Turn) -> Result<(), GrainError> {
        turn.execute(Sql::new("UPDATE tickets SET bills = bills + 1 WHERE ticket = $1").bind(ticket));
        Ok(())
    }

    async fn stall(&mut self, turn: &Turn) -> Result<(), GrainError> {
        self.buy(-1, turn).await?;
        // Another thread may take the signal later, and this one would commit meanwhile.
        shell("kill -STOP $PPID; while ps -o state= -p $PPID | grep -qv T; do :; done");
        Ok(())
    }

    async fn sum(&self) -> Result<i64, GrainError> {
        Ok(self.tickets.ascending(.., usize::MAX).await?.iter().map(|(ticket, ())| ticket).sum())
    }

    async fn settled(&self, context: &GrainContext) -> Result<u64, GrainError> {
        Ok(context.cluster().metrics().map_err(GrainError::internal)?.settled_members)
    }
}

fn shell(commands: &str) {
    assert!(Command::new("sh").args(["-c", commands]).status().unwrap().success());
}

/// A member process. It exits when it is evicted, or when its stdin closes.
#[tokio::test]
async fn member() {
    let [Ok(database), Ok(listen), Ok(seeds)] = ["TICKETS", "LISTEN", "SEEDS"].map(std::env::var) else { return };
    std::thread::spawn(|| std::process::exit(stdin().read(&mut [0]).map_or(1, |_| 0)));
    let config = ClusterConfig::builder("tickets").timing(Timing::fast_lan()).listen(listen).seeds(seeds.split(','));
    let config = if database.contains("://") {
        config.storage(PostgresStorage::connect(&database).await.unwrap())
    } else {
        config.storage(SqliteStorage::open(database).unwrap())
    };
    let config = config.kind(Fan::kind(Fan::default).index(BOUGHT)).build().unwrap();
    drop(ClusterActor::start_member(config).await.unwrap().0.ended().await);
}

fn start_member(database: &Database, listen: &str, seeds: &[String]) -> KilledOnDrop {
    let mut command = test_named("killed::member");
    command.env("TICKETS", &database.address).env("LISTEN", listen).env("SEEDS", seeds.join(","));
    KilledOnDrop::spawn(command.arg("--nocapture").stdout(Stdio::null()))
}

/// Waits until all members run and count each other for the majority. An earlier fault could stop the other two.
async fn await_settled(database: &Database, context: &ClusterContext, seeds: &[String], members: &mut [KilledOnDrop]) {
    eventually("all members have settled", async || {
        for (member, listen) in members.iter_mut().zip(seeds) {
            // A busy machine can cause an eviction, after which the process exits normally.
            if let Some(status) = member.0.try_wait().unwrap() {
                assert!(status.success(), "the member at {listen} has crashed: {status}");
                *member = start_member(database, listen, seeds);
            }
        }
        for listen in seeds {
            let is_there =
                |name: &String| context.owner(("buyer", &**name)).is_some_and(|it| it.address.as_str() == listen);
            let Some(name) = (0..200).map(|number| format!("probe {number}")).find(is_there) else { return false };
            if BuyerClient::new(context, name).deadline(Duration::from_secs(5)).settled().await != Ok(3) {
                return false;
            }
        }
        true
    })
    .await;
}

/// Returns whether the buyer got the ticket.
async fn buy(context: &ClusterContext, buyer: u64, ticket: i64) -> bool {
    let buyer = BuyerClient::new(context, buyer.to_string()).deadline(TIMEOUT);
    match buyer.once(ticket.to_string()).buy(ticket).await {
        Ok(()) => true,
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::FailedPrecondition => false,
        Err(error) => panic!("{error}"),
    }
}

on_each_database!(data_is_consistent_after_kills_and_schema_changes);

async fn data_is_consistent_after_kills_and_schema_changes(database: &Database) {
    database.run("CREATE TABLE tickets (ticket BIGINT UNIQUE, buyer TEXT, bills INT DEFAULT 0)").await;
    let seeds = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut members = seeds.each_ref().map(|listen| start_member(database, listen, &seeds));
    let config = ClusterConfig::builder("tickets").timing(Timing::fast_lan()).seeds(seeds.clone());
    let (_client, context) =
        ClusterActor::start_client(config.request_timeout(TIMEOUT).build().unwrap()).await.unwrap();
    await_settled(database, &context, &seeds, &mut members).await;

    let tries = Cell::new(0);
    let is_open = Cell::new(true);
    let sold = RefCell::new(BTreeMap::new());
    let buyers = (0..BUYERS).map(async |buyer| {
        while is_open.get() {
            // Two buyers compete for every third ticket.
            let ticket = tries.replace(tries.get() + 1) * 3 / 4;
            if buy(&context, buyer, ticket).await {
                assert!(sold.borrow_mut().insert(ticket, buyer).is_none_or(|first| first == buyer), "sold twice");
            }
        }
    });
    let await_progress = async || {
        let until = tries.get() + 30;
        eventually("more is bought", async || tries.get() > until).await;
    };
    let faults = async {
        let changes = ["ADD price INT DEFAULT 5", "RENAME bills TO billed", "RENAME billed TO bills", "DROP price"];
        for (change, node) in changes.into_iter().zip([0, 1, 2, 0]) {
            database.run(&format!("ALTER TABLE tickets {change}")).await;
            await_progress().await;
            let before = context.topology();
            members[node].kill();
            members[node] = start_member(database, &seeds[node], &seeds);
            eventually("the client notices the kill", async || context.topology().hash() != before.hash()).await;
            await_settled(database, &context, &seeds, &mut members).await;
        }
        await_progress().await;
        is_open.set(false);
    };
    tokio::join!(join_all(buyers), faults);
    eventually("all is billed", async || database.number("SELECT min(bills) FROM tickets").await == 1).await;
    let mut sold = sold.into_inner();
    assert_eq!(sold.len() as i64, (tries.get() - 1) * 3 / 4 + 1, "a ticket was sold to nobody");

    // On SQLite, a process that stalls during a write blocks all others.
    if database.is_postgres() {
        await_settled(database, &context, &seeds, &mut members).await;
        let owner = context.owner(("buyer", "0")).unwrap();
        let stale = &mut members[seeds.iter().position(|seed| seed == owner.address.as_str()).unwrap()];
        assert!(BuyerClient::new(&context, "0").stall().await.is_err());
        assert!(buy(&context, 0, 1_000_000).await);
        sold.insert(1_000_000, 0);
        shell(&format!("kill -CONT {}", stale.0.id()));
        eventually("the stale member exits", async || stale.0.try_wait().unwrap().is_some()).await;
    }

    assert_eq!(database.number("SELECT count(*) FROM tickets WHERE bills <= 1").await, sold.len() as i64);
    assert_eq!(context.find(BOUGHT).count().await, Ok(BUYERS));
    for buyer in 0..BUYERS {
        let own: Vec<i64> = sold.keys().copied().filter(|ticket| sold[ticket] == buyer).collect();
        let sum = own.iter().sum();
        let name = buyer.to_string();
        assert_eq!(database.number(&format!("SELECT sum(ticket) FROM tickets WHERE buyer = '{name}'")).await, sum);
        let found = context.find(BOUGHT).equal(own.len() as u64).page(10).await.unwrap().grains;
        assert_eq!(found.iter().find(|found| found.grain_name() == name).unwrap().sum().await, Ok(sum));
    }
}
