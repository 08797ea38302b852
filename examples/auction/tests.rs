//! Tests three processes over HTTP. All are killed, and restarted only after two auctions have ended.
//!
//! ```text
//! $ cargo run -p gristmill-examples --example auction
//! a subscriber saw the opening and each of 25 bids
//! killed all processes until two auctions had ended
//! each auction was settled once, and no bid was lost
//! ok: auction
//! ```

use std::net::TcpListener;
use std::time::{Duration, SystemTime};

use gristmill::storage::{GrainStorage as _, Sql, SqliteStorage};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::Failure;

/// Much longer than the test takes.
const TIMEOUT: Duration = Duration::from_secs(100);

/// The duration of the auctions that end during the outage.
const SECONDS: u64 = 6;

pub(crate) async fn run() -> Result<(), Failure> {
    let folder = std::env::temp_dir().join(format!("gristmill-auction-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let checked = timeout(TIMEOUT, check(&folder.join("auction.sqlite").to_string_lossy())).await;
    std::fs::remove_dir_all(folder)?;
    checked??;
    println!("ok: auction");
    Ok(())
}

async fn check(file: &str) -> Result<(), Failure> {
    // Ports below the ephemeral range, so that no outgoing connection takes them before the restart.
    let addresses = (10_000 + std::process::id() % 20_000..).map(|port| format!("127.0.0.1:{port}"));
    let mut free = addresses.filter(|address| TcpListener::bind(address).is_ok());
    let [gateways, seeds] = [(); 2].map(|()| [(); 3].map(|()| free.next().unwrap_or_default()));
    let [first, second, third] = &gateways;
    let mut members = start(file, &gateways, &seeds).await?;

    let mut live = BufReader::new(send(third, "GET /auctions/vase/live", "").await?).lines();
    assert_eq!(live.next_line().await?.as_deref(), Some("HTTP/1.0 200 OK"));
    let mut changed = async || {
        while live.next_line().await?.ok_or("the event stream was closed")? != "data: changed" {}
        Ok::<_, Failure>(())
    };
    assert_eq!(put(first, "vase/bids/early", bid(1)).await?, "the auction is not open");
    assert_eq!(put(first, "vase", json!(3_600)).await?, "");
    changed().await?;
    assert_eq!(put(second, "vase", json!(1)).await?, "the name is taken");
    for (cents, gateway) in (1..=25).zip(gateways.iter().cycle()) {
        assert_eq!(put(gateway, &format!("vase/bids/{cents}"), bid(cents)).await?, "");
        changed().await?;
        assert_eq!(get(third, "/vase", "/auction/price").await?, cents);
    }
    assert_eq!(put(second, "vase/bids/25", bid(25)).await?, "", "a retry gets the stored reply");
    assert_eq!(put(first, "vase/bids/another", bid(25)).await?, "the bid must be more than 25 cents");
    let rival = put(first, "vase/bids/25", json!({ "bidder": "rival", "cents": 25 })).await?;
    assert_eq!(rival, "the bid must be more than 25 cents", "each bidder has their own keys");
    for bidder in [" ", "\0"] {
        let answer = put(first, "vase/bids/nameless", json!({ "bidder": bidder, "cents": 26 })).await?;
        assert_eq!(answer, "the bidder needs a printable name");
    }
    println!("a subscriber saw the opening and each of 25 bids");

    for lot in ["clock", "lamp"] {
        assert_eq!(put(first, lot, json!(SECONDS)).await?, "");
        assert_eq!(put(second, &format!("{lot}/bids/1"), bid(70)).await?, "");
    }
    assert_eq!(get(third, "", "/names").await?, json!(["clock", "lamp", "vase"]));
    let ends: SystemTime = serde_json::from_value(get(first, "/lamp", "/auction/ends").await?)?;
    for member in &mut members {
        member.kill().await?;
    }
    assert_eq!(sales(file).await?, [""; 0]);
    sleep(ends.duration_since(SystemTime::now()).unwrap_or_default()).await;
    println!("killed all processes until two auctions had ended");

    let _members = start(file, &gateways, &seeds).await?;
    while get(second, "", "/names").await? != json!(["vase"]) {
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(put(first, "lamp/bids/late", bid(99)).await?, "the auction is not open");
    assert_eq!(put(first, "lamp", json!(1)).await?, "the name is taken");
    let row = |cents| json!([cents, "alice"]);
    assert_eq!(get(first, "/vase", "/bids").await?, (6..=25).rev().map(row).collect::<Value>());
    assert_eq!(get(first, "/vase?6", "/bids").await?, (1..6).rev().map(row).collect::<Value>());
    assert_eq!(sales(file).await?, ["clock alice 70", "lamp alice 70"]);
    println!("each auction was settled once, and no bid was lost");
    Ok(())
}

async fn start(file: &str, gateways: &[String], seeds: &[String]) -> Result<Vec<Child>, Failure> {
    let mut members = Vec::new();
    for (gateway, listen) in gateways.iter().zip(seeds) {
        let arguments = [file, gateway, listen, &seeds.join(",")];
        members.push(Command::new(std::env::current_exe()?).args(arguments).kill_on_drop(true).spawn()?);
    }
    for gateway in gateways {
        while !ask(gateway, "GET /", "").await.is_ok_and(|page| page.contains("<title>Auctions")) {
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(members)
}

async fn sales(file: &str) -> Result<Vec<String>, Failure> {
    let sales = Sql::new("SELECT concat_ws(' ', lot, buyer, cents) AS sale FROM sales ORDER BY lot");
    SqliteStorage::open(file)?.select(&sales).await?.iter().map(|row| Ok(row.get("sale")?)).collect()
}

fn bid(cents: i64) -> Value {
    json!({ "bidder": "alice", "cents": cents })
}

/// Returns the error message, which is empty on success.
async fn put(gateway: &str, path: &str, body: Value) -> Result<String, Failure> {
    ask(gateway, &format!("PUT /auctions/{path}"), &body.to_string()).await
}

async fn get(gateway: &str, path: &str, pointer: &str) -> Result<Value, Failure> {
    let body = ask(gateway, &format!("GET /auctions{path}"), "").await?;
    Ok(body.parse::<Value>().ok().and_then(|all| all.pointer(pointer).cloned()).ok_or(body)?)
}

async fn ask(gateway: &str, request: &str, body: &str) -> Result<String, Failure> {
    let mut answer = String::new();
    send(gateway, request, body).await?.read_to_string(&mut answer).await?;
    Ok(answer.split_once("\r\n\r\n").ok_or("no answer")?.1.into())
}

async fn send(gateway: &str, request: &str, body: &str) -> Result<TcpStream, Failure> {
    let mut stream = TcpStream::connect(gateway).await?;
    let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
    Ok(stream)
}
