//! A member in a process with the common limit of 1,024 open files, and more idle connections than that on each port.
//!
//! The test runs itself twice more: as the clients, with a higher limit, and from there as the member.
#![cfg(unix)]

use std::env;
use std::io::{Read as _, Write as _, read_to_string, stdin};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use gristmill::{ClusterActor, ClusterConfig};
use gristmill_admin::{Admin, Role};
use gristmill_support::process::{KilledOnDrop, this_test};

use crate::node::{AccountClient, DEADLINE, PASSWORD, member};
use crate::server::{TestServer, run};

const ROLE: &str = "GRISTMILL_TEST_ROLE";
const SECRET: &str = "0123456789abcdef";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_do_not_take_a_member_out() {
    match env::var(ROLE).as_deref() {
        Ok("member") => run_member().await,
        Ok(_) => run_clients().await,
        Err(_) if run(Command::new("sh").args(["-c", "ulimit -n 4096"])).code != 0 => {
            println!("skipped: a process may not open 4,096 files");
        }
        Err(_) => drop(run(&mut with_limit("clients", 4096)).assert_text(0, "1 passed")),
    }
}

fn with_limit(role: &str, open_files: u32) -> Command {
    let test = this_test();
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!(r#"ulimit -n {open_files} && exec "$0" "$@""#)).arg(test.get_program());
    command.args(test.get_args()).arg("--nocapture").env(ROLE, role);
    command
}

/// Prints its addresses, and runs until its input is closed.
async fn run_member() {
    // Below the ephemeral ports, so that no other test is assigned it in the meantime.
    let ports = (10_000 + std::process::id() % 10_000..).map(|port| format!("127.0.0.1:{port}"));
    let health = ports.into_iter().find(|address| TcpListener::bind(address).is_ok()).unwrap();
    let config = member().secret(SECRET).health_checks(&health).build().unwrap();
    let admin = Admin::new(&config).user("oncall", PASSWORD, Role::Operator).serve("127.0.0.1:0").await.unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    println!("\naddresses {} {health} {}", admin.address(), context.address());
    read_to_string(stdin()).unwrap();
}

async fn run_clients() {
    let mut process = KilledOnDrop::spawn(with_limit("member", 1024).stdout(Stdio::piped()));
    let mut lines = process.lines();
    let line = lines.find(|line| line.starts_with("addresses ")).unwrap();
    let [_, admin, health, cluster] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };

    let login = format!("Basic {}", BASE64_STANDARD.encode(format!("oncall:{PASSWORD}")));
    let mut command = begin_command(admin, &login);
    let connect = |address: &str| TcpStream::connect_timeout(&address.parse().unwrap(), DEADLINE).unwrap();
    let _idle: Vec<_> = (0..1_050).flat_map(|_| [admin, health, cluster].map(connect)).collect();

    let [admin, health] = [admin, health].map(|address| TestServer(format!("http://{address}")));
    admin.get("/livez").assert_text(200, "ok");
    health.get("/livez").assert_text(200, "ok");
    admin.request("GET", "/api/cluster", &[("authorization", &login)]).assert_text(200, cluster);
    command.write_all(b"{}").unwrap();
    let response = read_to_string(command).unwrap();
    assert!(response.contains("Requested deactivation"), "{response}");

    let config = ClusterConfig::builder("shop").secret(SECRET).seeds([cluster]).request_timeout(DEADLINE);
    let (_client, context) = ClusterActor::start_client(config.build().unwrap()).await.unwrap();
    assert_eq!(AccountClient::new(&context, "alice").deposit(5).await, Ok(5));
    assert!(process.0.wait().unwrap().success());
}

/// Returns once the handler of a command waits for its body, which has two bytes.
fn begin_command(address: &str, login: &str) -> TcpStream {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let mut stream = TcpStream::connect(address).unwrap();
    let token = "0".repeat(32);
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let head = format!(
        "POST /api/grains/account/bob/end HTTP/1.1\nauthorization: {login}\ngristmill-token: {token}\n\
         cookie: gristmill-token={token}\nexpect: 100-continue\ncontent-length: 2\nconnection: close\n\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = [0; CONTINUE.len()];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(response, CONTINUE);
    stream
}
