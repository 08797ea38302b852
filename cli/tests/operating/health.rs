//! Health checks and metrics over the life of a node.

use gristmill::{ClusterActor, Shutdown};
use gristmill_admin::Admin;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::node::{DEADLINE, member, until};
use crate::site::Site;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_answer_from_before_start_until_afterwards() {
    let config = member().build().unwrap();
    let site = Site::serve(Admin::new(&config)).await;
    site.get("/livez").says(200, r#""ok":true"#);
    assert_not_ready(&site);

    let (cluster, _context) = ClusterActor::start_member(config).await.unwrap();
    site.get("/livez").says(200, r#""ok":true"#);
    until(|| site.get("/readyz"), |it| it.code == 200);
    until(|| site.get("/metrics"), |it| it.text.contains("\ngristmill_ready 1"));

    cluster.shutdown(Shutdown::graceful(DEADLINE)).await.unwrap();
    until(|| site.get("/livez"), |it| it.code == 503).says(503, r#""reason":"#);
    assert_not_ready(&site);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_node_is_alive_but_unready() {
    let silent_seed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = member().seeds([&*silent_seed.local_addr().unwrap().to_string()]).build().unwrap();
    let site = Site::serve(Admin::new(&config)).await;
    let joining = tokio::spawn(ClusterActor::start_member(config));
    let _connection = timeout(DEADLINE, silent_seed.accept()).await.unwrap().unwrap();
    site.get("/livez").says(200, r#""ok":true"#);
    assert_not_ready(&site);
    joining.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_form_of_a_request_gets_its_status() {
    let site = Site::serve(Admin::new(&member().build().unwrap())).await;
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
        let (head, body) = site.exchange(&format!("{request} HTTP/1.1\nhost: {host}"));
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {head}");
        assert!(body.is_empty() || !request.starts_with("HEAD"), "{request}: {body}");
    }
}

#[track_caller]
fn assert_not_ready(site: &Site) {
    site.get("/readyz").says(503, r#""reason":"#);
    site.get("/metrics").says(200, "\ngristmill_ready 0");
    site.get("/api/cluster").says(503, r#""error":"#);
}
