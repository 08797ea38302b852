//! A shop in which you can cause incidents, and resolve them with the dashboard or the `gristmill` command.
//!
//! Start each node in its own terminal, in the same directory. ADDRESS is the address of the first member. The gateway
//! simulates customers. A node shuts down when its stdin is closed.
//!
//! ```text
//! $ cargo run -p gristmill-examples --example on_call -- member
//! 127.0.0.1:43001 serves its dashboard at http://127.0.0.1:43002
//! $ cargo run -p gristmill-examples --example on_call -- gateway ADDRESS
//! gateway serves its dashboard at http://127.0.0.1:43003
//! ```
//!
//! Type commands into the terminal of any node:
//!
//! | incident | cause it | resolve it |
//! | --- | --- | --- |
//! | dead letters | `pay 140`, while the members run with `VERSION=1.1` | replace them with 1.0, then retry the calls; `revenue` counts the payments |
//! | failing calls and jobs | `carrier down`, then `ship 3` | `carrier up`, then retry them; `parcels` counts the bookings |
//! | a job sleeps for too long | `refund bob` | look at the job of `account/bob`, and end its sleep |
//! | a stuck subscriber | `return 501` | discard the first message; `pickups` counts the others |
//! | a backlog | `print 5000` | wait, or discard the calls |
//! | a hot grain | `sale on` | `sale off` |
//! | a stuck method | `export` | deactivate the grain |
//! | a version that panics | add a member with `VERSION=1.2` | drain or stop it |
//! | a customer asks for her data | `open alice` | look at `account/alice`, and erase it |
//! | the database is down | stop PostgreSQL | start it |
//! | a replica is lost | `kill -STOP` the first of two members, with and without `WITNESS=1` | kill it, and start the members that have ended |
//!
//! | variable | meaning |
//! | --- | --- |
//! | `DATABASE_URL` | a PostgreSQL URL, or the path of an SQLite file; `on_call.sqlite` by default |
//! | `LISTEN`, `ADMIN_LISTEN` | the addresses of the node and of its dashboard; free ports on localhost by default |
//! | `ADMIN_PASSWORD` | requires a login: as `oncall`, who has data access, or as `deployer`, who has none |

mod grains;
mod incidents;

use std::env;
use std::time::Duration;

use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
use gristmill_admin::{Admin, Role};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

use crate::grains::{Account, Carrier, Courier, Merchant, Printer, Product as _, Report, Shelf, Version};
use crate::incidents::Incidents;

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::WARN).init();
    let is_member = match env::args().nth(1).as_deref() {
        Some(role @ ("member" | "gateway")) => role == "member",
        _ => return Err("usage: on_call member|gateway [SEEDS]".into()),
    };
    let config = configure(is_member, &env::args().nth(2).unwrap_or_default()).await?;
    let dashboard = admin(&config).serve(variable("ADMIN_LISTEN", "127.0.0.1:0")).await?.address();
    let (cluster, context) =
        if is_member { ClusterActor::start_member(config).await? } else { ClusterActor::start_client(config).await? };
    let name = if is_member { context.address().as_str() } else { "gateway" };
    println!("{name} serves its dashboard at http://{dashboard}");

    if !is_member {
        tokio::spawn(incidents::customers(context.clone()));
    }
    tokio::select! {
        read = run_commands(Incidents::new(context)) => read?,
        // For example after an eviction. Returning would wait for the next line of stdin.
        _ = cluster.ended() => std::process::exit(1),
    }
    Ok(cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await?)
}

async fn run_commands(mut incidents: Incidents) -> std::io::Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        println!("{line}: {}", incidents.run(&line).await.unwrap_or_else(|error| format!("failed: {error}")));
    }
    Ok(())
}

async fn configure(is_member: bool, seeds: &str) -> Result<ClusterConfig, Failure> {
    let name = variable("VERSION", "1.0");
    let version = match name.as_str() {
        "1.0" => Version::Good,
        "1.1" => Version::RefusesPayments,
        "1.2" => Version::Panics,
        _ => return Err("VERSION must be 1.0, 1.1 or 1.2".into()),
    };
    let config =
        ClusterConfig::builder("shop").listen(variable("LISTEN", "127.0.0.1:0")).seeds(seeds.split(',')).version(name);
    if !is_member {
        return Ok(config.build()?);
    }
    let config = config
        .kind(Kind::with::<Account>(version))
        .kind(Kind::with::<Merchant>(version))
        .kind(Kind::of::<Carrier>())
        .kind(Kind::of::<Courier>())
        .kind(Kind::of::<Printer>())
        .kind(Kind::of::<Report>())
        .kind(Shelf::kind(Shelf::default));
    let config = match variable("DATABASE_URL", "on_call.sqlite") {
        url if url.contains("://") => config.storage(PostgresStorage::connect(&url).await?),
        path => config.storage(SqliteStorage::open(path)?),
    };
    Ok(if variable("WITNESS", "") == "1" { config.witness() } else { config }.build()?)
}

/// Seeing stored data, discarding calls and erasing grains need data access, which no role includes.
fn admin(config: &ClusterConfig) -> Admin {
    let admin = Admin::new(config);
    let Ok(password) = env::var("ADMIN_PASSWORD") else { return admin.data_access("localhost") };
    admin.user("oncall", &password, Role::Operator).user("deployer", &password, Role::Operator).data_access("oncall")
}

fn variable(name: &str, default: &str) -> String {
    env::var(name).unwrap_or_else(|_| default.into())
}
