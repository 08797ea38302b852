//! The programs that users copy are safe with a secret, and run on localhost without one.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{ConnectRequest, Frame, Lane};
use gristmill_support::postgres::Server;
use gristmill_support::process::{Node, WAIT_TIMEOUT, test_named};
use gristmill_support::wait::eventually_blocking;
use prost::Message as _;

use crate::free_address;

/// Set for the processes that run the template with the witness.
const IS_REPLICA: &str = "GRISTMILL_TEST_REPLICA";

#[allow(dead_code, missing_docs, unreachable_pub)]
mod replica {
    include!("../../../../examples/containers/replica.rs");

    pub(super) fn run() {
        main();
    }
}

fn replica(url: &str) -> Command {
    let mut command = test_named("templates::the_witness_template_is_safe_and_runs_locally");
    command.arg("--nocapture").env(IS_REPLICA, "1").env("DATABASE_URL", url);
    command
}

fn start(command: Command) -> Node {
    let node = Node::launch(command, &[]);
    eventually_blocking("the member is up", || {
        assert_eq!(node.ended(), None, "{:?}", node.lines());
        node.lines().iter().any(|line| line.contains("formed a new cluster"))
    });
    node
}

fn stop(node: &Node) {
    node.signal("TERM");
    eventually_blocking("the member has exited", || node.ended().is_some());
    assert_eq!(node.ended(), Some(0));
}

/// Connects as a client of version 0.1.0, and returns the first frame of the member.
fn connect_unencrypted(address: &str) -> MessageType {
    let request = ConnectRequest {
        cluster_name: "shop".into(),
        member_id: "1".repeat(32),
        min_version: 4,
        max_version: 4,
        lane: Lane::Control.into(),
        nonce: [1_u8; 16].into_iter().collect(),
        ..ConnectRequest::default()
    };
    let frame = Frame { message_type: Some(MessageType::ConnectRequest(request)) }.encode_to_vec();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(&u32::try_from(frame.len()).unwrap().to_be_bytes()).unwrap();
    stream.write_all(&frame).unwrap();

    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut reply = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
    stream.read_exact(&mut reply).unwrap();
    Frame::decode(&reply[..]).unwrap().message_type.unwrap()
}

fn assert_safe_and_runs_locally(template: impl Fn() -> Command) {
    for secret in [None, Some("")] {
        let mut local = template();
        local.env("LISTEN", "127.0.0.1:0").env_remove("SECRET").envs(secret.map(|secret| ("SECRET", secret)));
        stop(&start(local));
    }

    let address = free_address();
    let mut deployed = template();
    deployed.env("LISTEN", &address).env("SECRET", "a secret of sixteen bytes or more");
    let _member = start(deployed);
    let reply = connect_unencrypted(&address);
    assert!(matches!(&reply, MessageType::ConnectResponse(it) if it.detail.contains("does not encrypt")), "{reply:?}");
}

#[test]
fn the_seeds_template_is_safe_and_runs_locally() {
    assert_safe_and_runs_locally(|| Command::new(env!("CARGO_BIN_EXE_shop")));
}

#[test]
fn the_witness_template_is_safe_and_runs_locally() {
    if env::var_os(IS_REPLICA).is_some() {
        return replica::run();
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let Some(server) = runtime.block_on(Server::shared()) else { return };
    let url = runtime.block_on(server.create("template", ""));
    assert_safe_and_runs_locally(|| replica(&url));
}

#[tokio::test]
async fn the_witness_template_reads_its_password_from_a_file() {
    let Some(server) = Server::shared().await else { return };
    // The server asks only this role for a password.
    server.session("postgres").await.batch_execute("CREATE ROLE secret LOGIN PASSWORD 'mounted'").await.unwrap();
    let url = server.create("mounted", "OWNER TO secret").await.replace("test@", "secret@");
    let file = server.folder.0.join("database-password");
    fs::write(&file, "mounted").unwrap();

    let mut command = replica(&url);
    command.env("DATABASE_PASSWORD_FILE", file);
    stop(&start(command));
}

fn pages_and_programs(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| pages_and_programs(&entry.unwrap().path())).collect();
    }
    if path.extension().is_some_and(|it| it == "md" || it == "rs") { vec![path.into()] } else { Vec::new() }
}

#[test]
fn each_listing_with_a_secret_requires_encryption() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut unencrypted = Vec::new();
    for path in ["README.md", "docs", "examples"].iter().flat_map(|name| pages_and_programs(&root.join(name))) {
        let text = fs::read_to_string(&path).unwrap();
        let is_page = path.extension().unwrap() == "md";
        let listings = if is_page { text.split("```").skip(1).step_by(2).collect() } else { vec![text.as_str()] };
        if listings.iter().any(|code| code.contains(".secret(") && !code.contains(".require_encryption()")) {
            unencrypted.push(path);
        }
    }
    assert_eq!(unencrypted, Vec::<PathBuf>::new());
}
