//! Health checks and metrics across the lifecycle of a node.

use gristmill::{ClusterActor, ClusterConfig, Shutdown};
use gristmill_admin::{Admin, Role};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::node::{DEADLINE, PASSWORD, WAIT, member};
use crate::server::TestServer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_respond_before_start_and_after_shutdown() {
    let config = member().build().unwrap();
    let server = TestServer::serve(Admin::new(&config)).await;
    server.get("/livez").assert_text(200, r#""ok":true"#);
    assert_not_ready(&server);

    let (cluster, _context) = ClusterActor::start_member(config).await.unwrap();
    server.get("/livez").assert_text(200, r#""ok":true"#);
    WAIT.value_blocking(|| server.get("/readyz"), |it| it.code == 200);
    WAIT.value_blocking(|| server.get("/metrics"), |it| it.text.contains("\ngristmill_ready 1"));

    cluster.shutdown(Shutdown::graceful(DEADLINE)).await.unwrap();
    WAIT.value_blocking(|| server.get("/livez"), |it| it.code == 503).assert_text(503, r#""reason":"#);
    assert_not_ready(&server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alive_and_ready_are_aliases_that_need_no_login() {
    let config = member().build().unwrap();
    let server = TestServer::serve(Admin::new(&config).user("oncall", PASSWORD, Role::Operator)).await;
    let assert_aliases = |liveness, readiness| {
        for (path, alias, status) in [("/livez", "/alive", liveness), ("/readyz", "/ready", readiness)] {
            // Read the path on both sides of its alias: the reason in the body changes while the node shuts down.
            let [expected, actual, _] = WAIT.value_blocking(
                || [path, alias, path].map(|path| server.get(path)),
                |[before, _, after]| before.code == status && before.text == after.text,
            );
            assert_eq!((actual.code, actual.text), (status, expected.text), "{alias}");
        }
    };
    assert_aliases(200, 503);
    let (cluster, _context) = ClusterActor::start_member(config).await.unwrap();
    assert_aliases(200, 200);
    cluster.shutdown(Shutdown::graceful(DEADLINE)).await.unwrap();
    assert_aliases(503, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_is_alive_but_not_ready() {
    let silent_seed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = member().seeds([&*silent_seed.local_addr().unwrap().to_string()]).build().unwrap();
    let server = TestServer::serve(Admin::new(&config)).await;
    let joining = tokio::spawn(ClusterActor::start_member(config));
    let _connection = timeout(DEADLINE, silent_seed.accept()).await.unwrap().unwrap();
    server.get("/livez").assert_text(200, r#""ok":true"#);
    assert_not_ready(&server);
    joining.abort();
}

/// The start time comes from the node's event log, where the admin server finds the entry by its text.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn isolation_is_reported_with_its_start_time() {
    let (seed, context) = ClusterActor::start_member(member().build().unwrap()).await.unwrap();
    let config = ClusterConfig::builder("shop").seeds([context.address().as_str()]).build().unwrap();
    let server = TestServer::serve(Admin::new(&config)).await;
    let _client = ClusterActor::start_client(config).await.unwrap();
    seed.shutdown(Shutdown::graceful(DEADLINE)).await.unwrap();
    let is_isolation = |problem: &Value| problem["text"] == "is isolated" && problem["since"].is_string();
    WAIT.value_blocking(
        || server.get("/api/cluster").json(),
        |it| it["problems"].as_array().unwrap().iter().any(is_isolation),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_variants_get_the_expected_status() {
    let server = TestServer::serve(Admin::new(&member().build().unwrap())).await;
    for (request, host, status) in [
        ("GET /livez?x=1", "localhost", 200),
        ("GET /readyz?x=1", "localhost", 503),
        ("GET /metrics?x=1", "localhost", 200),
        ("GET /?x=1", "localhost", 200),
        ("HEAD /readyz", "localhost", 503),
        ("HEAD /metrics", "localhost", 200),
        ("POST /livez", "localhost", 405),
        ("GET /livez/x", "localhost", 404),
        ("GET http://shop.example/livez", "shop.example", 200),
        ("GET http://localhost/api/session", "shop.example", 200),
        ("GET http://shop.example/api/session", "localhost", 401),
    ] {
        let (head, body) = server.exchange(&format!("{request} HTTP/1.1\nhost: {host}"));
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {head}");
        assert_eq!(head.contains("www-authenticate: "), status == 401, "{request}: {head}");
        assert_eq!(head.contains("allow: GET,HEAD"), status == 405, "{request}: {head}");
        assert!(body.is_empty() || !request.starts_with("HEAD"), "{request}: {body}");
    }
}

#[track_caller]
fn assert_not_ready(server: &TestServer) {
    server.get("/readyz").assert_text(503, r#""reason":"#);
    server.get("/metrics").assert_text(200, "\ngristmill_ready 0");
    server.get("/api/cluster").assert_text(503, r#""error":"#);
}
