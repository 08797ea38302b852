//! `events --follow`.

use std::collections::HashSet;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::sync::mpsc;

use gristmill_admin::{Admin, Role, User};
use gristmill_support::process::KilledOnDrop;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::node::{DEADLINE, Node, WAIT, member};
use crate::server::TestServer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_event_is_printed_once_across_a_server_restart() {
    let node = Node::start(member()).await;
    // The port stays bound across the restart, so that no other test can take it.
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    port.set_nonblocking(true).unwrap();
    let server = TestServer(port.local_addr().unwrap().to_string());
    let mut follower = KilledOnDrop(server.command(&["events", "--follow", "--json"]).spawn().unwrap());
    let output = BufReader::new(follower.0.stdout.take().unwrap());
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));

    let mut ids = HashSet::new();
    for (why, restarts) in [("before the restart", true), ("after the restart", false)] {
        node.context.operator("oncall").reason(why).end(("account", "alice")).await.unwrap();
        let admin = Admin::new(&node.config).login(|_| Some(User::new("guest", Role::Viewer)));
        let listener = tokio::net::TcpListener::from_std(port.try_clone().unwrap()).unwrap();
        let (stop, stopped) = oneshot::channel();
        let serving = axum::serve(listener, admin.router::<()>().unwrap());
        let task = tokio::spawn(serving.with_graceful_shutdown(async { stopped.await.unwrap() }).into_future());
        let next = || {
            let event: Value = serde_json::from_str(&lines.recv_timeout(DEADLINE).unwrap()).unwrap();
            assert!(ids.insert(event["id"].to_string()), "printed twice: {event}");
            event
        };
        WAIT.value_blocking(next, |event| event["why"] == why);
        stop.send(()).unwrap();
        task.await.unwrap().unwrap();
        if restarts {
            // Drop one request without responding.
            drop(WAIT.value_blocking(|| port.accept(), Result::is_ok));
        }
    }
}
