//! A live map of vehicles, with geofences and presence. This command starts three members, and serves the map:
//!
//! ```text
//! $ cargo run -p gristmill-example-fleet --example fleet -- fleet.sqlite 127.0.0.1:8080
//! the map is at http://127.0.0.1:8080
//! ```
//!
//! Without arguments, it runs a small drill on a temporary PostgreSQL:
//!
//! ```text
//! $ cargo run -p gristmill-example-fleet --example fleet
//! ok: …
//! ```
//!
//! Start with `grains.rs`. `README.md` describes the design.

#[path = "../support/child.rs"]
mod child;
mod city;
mod drill;
mod grains;
mod nodes;
mod web;

use tracing_subscriber::EnvFilter;

use crate::city::Traffic;
use crate::grains::MemberNumber;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter(EnvFilter::from_default_env()).init();
    let ended = run().await;
    if let Err(error) = &ended {
        eprintln!("{error}");
    }
    std::process::exit(i32::from(ended.is_err()))
}

async fn run() -> Result<(), Failure> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [database, address] => web::serve(database, address).await,
        ["member", database, number, vehicles] => {
            nodes::run_member(database, MemberNumber(number.parse()?), Traffic { vehicles: vehicles.parse()? }).await
        }
        [] => drill::run(&drill::SMALL).await,
        ["drill"] => drill::run(&drill::FULL).await,
        _ => Err("arguments: DATABASE ADDRESS, or `drill`".into()),
    }
}
