//! The protocol between the load generator and a service.
//!
//! A request is `POST /ACCOUNT/METHOD`, with an `idempotency-key` header and JSON as its body. The reply is a number,
//! such as the new balance. The end of a chain of durable calls is reported in a datagram.

use std::net::{Ipv4Addr, UdpSocket};

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use gristmill_benches::{Order, say};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) account: i64,
    pub(crate) method: String,
    pub(crate) key: String,
    pub(crate) argument: Argument,
}

#[derive(Clone, Serialize)]
#[serde(untagged)]
pub(crate) enum Argument {
    Number(i64),
    Order(Order),
}

impl Request {
    /// Creates a request with a new random idempotency key.
    pub(crate) fn new(account: i64, method: &str, argument: Argument) -> Self {
        Self { account, method: method.into(), key: format!("{:032x}", rand::random::<u128>()), argument }
    }
}

impl Argument {
    /// Returns the number, or the amount of the order.
    pub(crate) const fn number(&self) -> i64 {
        match self {
            Self::Number(number) => *number,
            Self::Order(order) => order.cents,
        }
    }

    /// Not an untagged `Deserialize`, which would buffer the value and cost more than a handler's own parsing.
    fn parse(body: &str) -> Self {
        body.parse().map_or_else(|_| Self::Order(serde_json::from_str(body).unwrap()), Self::Number)
    }
}

/// Listens on a free port, and tells it to the parent process.
pub(crate) fn listen() -> TcpListener {
    let socket = TcpSocket::new_v4().unwrap();
    // Accepted connections inherit this option.
    socket.set_nodelay(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let listener = socket.listen(1_024).unwrap();
    say(listener.local_addr().unwrap().port());
    listener
}

pub(crate) async fn serve<F>(listener: TcpListener, handle: impl Fn(Request) -> F + Clone + Send + Sync + 'static)
where
    F: Future<Output = Result<i64, String>> + Send + 'static,
{
    let handler = move |Path((account, method)): Path<(i64, String)>, headers: HeaderMap, body: String| {
        let key = headers["idempotency-key"].to_str().unwrap().to_owned();
        let reply = handle(Request { account, method, key, argument: Argument::parse(&body) });
        async {
            reply.await.map(|balance| balance.to_string()).map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))
        }
    };
    let routes = axum::Router::new().route("/{account}/{method}", axum::routing::post(handler));
    axum::serve(listener, routes).await.unwrap();
}

/// Tells the load generator at which account a chain has ended.
pub(crate) struct Arrivals(UdpSocket);

impl Arrivals {
    pub(crate) fn connect(port: u16) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        Self(socket)
    }

    pub(crate) fn report(&self, account: i64) {
        self.0.send(&account.to_be_bytes()).unwrap();
    }
}

/// A minimal HTTP/1.1 client, which leaves the CPU to the system under test.
pub(crate) struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(port: u16) -> Self {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, received: Vec::with_capacity(1_024) }
    }

    pub(crate) async fn send(&mut self, request: &Request) -> Result<i64, String> {
        let Request { account, method, key, .. } = request;
        let body = serde_json::to_string(&request.argument).unwrap();
        let text = format!(
            "POST /{account}/{method} HTTP/1.1\r\nhost: localhost\r\nidempotency-key: {key}\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.write_all(text.as_bytes()).await.unwrap();
        self.received.clear();
        loop {
            assert!(self.stream.read_buf(&mut self.received).await.unwrap() > 0, "the service closed the connection");
            let text = String::from_utf8_lossy(&self.received);
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            if body.len() >= length.parse().unwrap() {
                return if head.starts_with("HTTP/1.1 200") { Ok(body.parse().unwrap()) } else { Err(body.into()) };
            }
        }
    }
}
