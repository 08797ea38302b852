//! A browser game without a database, whose rooms survive the replacement of every member. This command starts three
//! members, and replaces the oldest every five seconds while you play:
//!
//! ```text
//! $ cargo run -p gristmill-example-game --example game -- 127.0.0.1:8080
//! play at http://127.0.0.1:8080
//! ```
//!
//! Each tab is a player, and `/?room=NAME` opens another room. Without arguments, the example plays by itself:
//!
//! ```text
//! $ cargo run -p gristmill-example-game --example game
//! on member 2, alice has a score of 1
//! on member 6, alice has a score of 1
//! ok: the room has outlived all its members
//! ```
//!
//! Start with `room.rs`. `docs/guide/websockets.md` explains the pattern of `gateway.rs`.

#[path = "../support/child.rs"]
mod child;
mod gateway;
#[path = "../support/members.rs"]
mod members;
mod nodes;
mod room;

use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tracing_subscriber::filter::LevelFilter;

use crate::members::TIMEOUT;
use crate::nodes::Deployment;
use crate::room::{Frame, MemberNumber, RoomClient};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(LevelFilter::WARN).init();
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [] => timeout(2 * TIMEOUT, check()).await?,
        [address] => serve(address).await,
        [number, address, seeds] => nodes::run_member(MemberNumber(number.parse()?), address, seeds).await,
        _ => Err("the only argument is the address of the page".into()),
    }
}

async fn serve(address: &str) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await?;
    let mut deployment = Deployment::start().await?;
    let (_client, cluster) = deployment.connect().await?;
    println!("play at http://{}", listener.local_addr()?);
    tokio::spawn(gateway::serve(listener, cluster));
    loop {
        sleep(REPLACEMENT_INTERVAL).await;
        deployment.replace_oldest().await?;
    }
}

/// Collects a coin, replaces all members, and compares the room with what it was.
async fn check() -> Result<(), Failure> {
    let mut deployment = Deployment::start().await?;
    let (_client, cluster) = deployment.connect().await?;
    let room = RoomClient::new(&cluster, "lobby");
    let mut frames = room.play("alice".into()).follow().await?;
    let mut wait_for = async |condition: &dyn Fn(&Frame) -> bool| loop {
        let frame = frames.next().await.ok_or("the stream has ended")??;
        if condition(&frame) {
            return Ok::<_, Failure>(frame);
        }
    };

    let coin = wait_for(&|frame| frame.room.ticks > 0).await?.room.coins.pop().ok_or("there is no coin")?;
    room.steer("alice".into(), coin).await?;
    let before = wait_for(&|frame| frame.room.players.values().any(|alice| alice.position == coin)).await?;
    for _ in 0..3 {
        deployment.replace_oldest().await?;
    }
    let after = wait_for(&|frame| frame.member.0 > 3 && frame.room.ticks > before.room.ticks).await?;

    for frame in [&before, &after] {
        let alice = frame.room.players.get("alice").ok_or("alice is missing")?;
        println!("on member {}, alice has a score of {}", frame.member.0, alice.score);
        assert!(alice.score > 0 && alice.position == coin, "the room has lost its memory");
    }
    println!("ok: the room has outlived all its members");
    Ok(())
}
