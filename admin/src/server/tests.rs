//! The limits, on connections in memory and with paused time.

use axum::Extension;
use axum::body::Bytes;
use axum::routing::{get, post};
use futures_util::FutureExt as _;
use hyper::client::conn::http2;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::*;

const COMMAND_TIME: Duration = Duration::from_secs(600);
const LARGE: usize = 1 << 20;

struct Backlog(mpsc::UnboundedReceiver<DuplexStream>);

impl Listener for Backlog {
    type Io = DuplexStream;
    type Addr = ();

    async fn accept(&mut self) -> (DuplexStream, ()) {
        match self.0.recv().await {
            Some(stream) => (stream, ()),
            None => pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

struct Port {
    backlog: mpsc::UnboundedSender<DuplexStream>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Port {
    fn open() -> Self {
        let router = Router::new()
            .route("/livez", get(async || "alive"))
            .route("/large", get(async || (Extension(Authenticated), "x".repeat(LARGE))))
            .route("/echo", post(async |body: Bytes| (Extension(Authenticated), body)))
            .route("/command", get(|| sleep(COMMAND_TIME).map(|()| (Extension(Authenticated), "done"))));
        let (backlog, accepted) = mpsc::unbounded_channel();
        let shutdown = CancellationToken::new();
        Self { backlog, task: tokio::spawn(accept(Backlog(accepted), router, shutdown.clone())), shutdown }
    }

    async fn send(&self, text: &str) -> DuplexStream {
        let (mut client, server) = duplex(4096);
        self.backlog.send(server).unwrap();
        client.write_all(text.as_bytes()).await.unwrap();
        client
    }

    async fn send_many(&self, count: usize, text: &str) -> Vec<DuplexStream> {
        stream::iter(0..count).then(|_| self.send(text)).collect().await
    }

    async fn get(&self, path: &str) -> DuplexStream {
        self.send(&format!("GET {path} HTTP/1.1\r\nconnection: close\r\n\r\n")).await
    }

    /// Fails if the answer has to wait for another connection to time out.
    async fn assert_alive(&self) {
        let response = timeout(UNAUTHENTICATED_TIMEOUT / 2, read(self.get("/livez").await)).await.unwrap();
        assert!(response.ends_with("alive"), "{response}");
    }
}

/// Reads until the server closes the connection.
async fn read(mut client: DuplexStream) -> String {
    let mut text = String::new();
    timeout(COMMAND_TIME * 2, client.read_to_string(&mut text)).await.unwrap().unwrap();
    text
}

fn is_open(client: &mut DuplexStream) -> bool {
    !matches!(tokio::task::unconstrained(client.write(b"")).now_or_never(), Some(Err(_)))
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_connections_evict_only_each_other() {
    let unread = "GET /livez HTTP/1.1\r\n\r\n".repeat(150);
    for text in ["", "GET /livez HT", "GET /livez HTTP/1.1\r\ncontent-length: 9\r\n\r\n", &unread] {
        let port = Port::open();
        let command = port.get("/command").await;
        let download = port.get("/large").await;
        let mut idle = port.send_many(1_050, text).await;
        port.assert_alive().await;
        assert!(idle.iter_mut().map(is_open).filter(|is_open| *is_open).count() <= MAX_CONNECTIONS);
        assert!(read(download).await.len() > LARGE);
        assert!(read(command).await.ends_with("done"));
    }
}

#[tokio::test(start_paused = true)]
async fn authenticated_clients_leave_room_for_health_checks() {
    let port = Port::open();
    let _idle = port.send_many(MAX_CONNECTIONS * 2, "POST /echo HTTP/1.1\r\n\r\n").await;
    port.assert_alive().await;
    let commands = port.send_many(MAX_CONNECTIONS * 2, "GET /command HTTP/1.1\r\n\r\n").await;
    port.assert_alive().await;
    let responses: Vec<_> = stream::iter(commands).then(read).collect().await;
    let count = |text| responses.iter().filter(|response| response.contains(text)).count();
    assert_eq!((count("done"), count("try again later")), (MAX_REQUESTS, responses.len() - MAX_REQUESTS));
}

#[tokio::test(start_paused = true)]
async fn idle_and_slow_clients_are_disconnected() {
    let port = Port::open();
    for (text, limit) in [
        ("", UNAUTHENTICATED_TIMEOUT),
        ("GET /livez HT", UNAUTHENTICATED_TIMEOUT),
        ("GET /livez HTTP/1.1\r\n\r\n", UNAUTHENTICATED_TIMEOUT),
        ("POST /echo HTTP/1.1\r\ncontent-length: 9\r\n\r\nhalf", BODY_TIMEOUT),
        ("POST /echo HTTP/1.1\r\n\r\n", KEEP_ALIVE_TIMEOUT),
        ("GET /large HTTP/1.1\r\n\r\n", KEEP_ALIVE_TIMEOUT),
    ] {
        let mut client = port.send(text).await;
        sleep(limit - Duration::from_secs(1)).await;
        assert!(is_open(&mut client), "{text:?}");
        sleep(Duration::from_secs(2)).await;
        assert!(!is_open(&mut client), "{text:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_waits_for_the_requests_in_flight() {
    let port = Port::open();
    let command = port.send("GET /command HTTP/1.1\r\n\r\n").await;
    let _slow = port.send("GET /li").await;
    port.assert_alive().await;
    port.shutdown.cancel();
    timeout(COMMAND_TIME + Duration::from_secs(1), port.task).await.unwrap().unwrap();
    assert!(port.backlog.is_closed());
    assert!(read(command).await.ends_with("done"));
}

#[tokio::test(start_paused = true)]
async fn http2_connection_is_idle_only_after_its_last_request() {
    let port = Port::open();
    let (client, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(port.send("").await)).await.unwrap();
    let connection = tokio::spawn(connection);
    let get = |path| client.clone().send_request(Request::get(format!("http://a{path}")).body(Body::empty()).unwrap());
    let (command, health) = tokio::join!(get("/command"), get("/livez"));
    assert_eq!([command.unwrap().status(), health.unwrap().status()], [StatusCode::OK; 2]);

    timeout(Duration::from_secs(1), get("/command")).await.unwrap_err();
    drop(timeout(KEEP_ALIVE_TIMEOUT * 2, connection).await.expect("a cancelled request holds the connection"));
}
