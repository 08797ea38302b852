//! `gristmill-admin`.

use std::net::SocketAddr;

use axum::http::request::Parts;
use gristmill::ClusterConfig;
use gristmill_admin::{Admin, AdminError, Role, Server, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::typed;

async fn status(address: SocketAddr, path: &str, header: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response.split(' ').nth(1).unwrap().into()
}

#[tokio::test]
async fn server_answers_before_the_node_starts() {
    let config = ClusterConfig::builder("shop").build().unwrap();
    let login = |request: &Parts| request.headers.contains_key("x-user").then(|| User::new("guest", Role::Viewer));
    let admin: Admin = Admin::new(&config).user("oncall", "password", Role::Operator).login(login);
    let server: Server = admin.serve("127.0.0.1:0").await.unwrap();
    assert_eq!(status(server.address(), "/livez", "").await, "200");
    assert_eq!(status(server.address(), "/readyz", "").await, "503");
    assert_eq!(status(server.address(), "/", "").await, "401");
    assert_eq!(status(server.address(), "/", "X-User: guest\r\n").await, "200");
    let () = server.stop().await;
}

#[test]
fn router_requires_a_valid_login() {
    let admin = || Admin::new(&ClusterConfig::builder("shop").build().unwrap());
    let router: Result<axum::Router<u8>, AdminError> = admin().router();
    assert!(matches!(router, Err(AdminError::NoLogin)));
    let router = admin().user("a:b", "password", Role::Viewer).router::<()>();
    assert!(matches!(router, Err(AdminError::InvalidUser(name)) if name == "a:b"));
}

fn variants(error: AdminError) {
    if let AdminError::Listen { address, source } = error {
        typed!(address => String, source => std::io::Error);
    }
}
