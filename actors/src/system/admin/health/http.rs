//! The HTTP server for health checks: one request per connection.

mod message;

use std::io;
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_transport::{Listener, Stream};
use tokio::io::AsyncWriteExt as _;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::message::RequestLine;
use super::Health;
use crate::runtime::watchdog::Heartbeat;

/// The backoff after a failed accept, for example when the process has too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(200);

/// How long a health check may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on concurrent connections. A further one evicts the oldest: a real health check takes only milliseconds.
const MAX_CONNECTIONS: usize = 64;

/// The time for a new connection to send its request before it may be evicted.
const EVICTION_GRACE: Duration = Duration::from_millis(50);

const UNAVAILABLE: &str = "503 Service Unavailable";

pub(super) async fn serve(mut listener: Box<dyn Listener>, health: Health, heartbeat: Heartbeat) {
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok(stream) => {
                connections.make_room().await;
                connections.spawn(answer(stream, health.clone(), heartbeat.clone()));
            }
            Err(error) => {
                logging::warn!(%error, "cannot accept health checks");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[derive(Default)]
struct Connections {
    /// The oldest is first.
    by_age: Vec<Connection>,
    tasks: JoinSet<Result<io::Result<()>, Elapsed>>,
}

struct Connection {
    opened: Instant,
    task: AbortHandle,
}

impl Connections {
    /// Forgets the closed connections, and evicts the oldest one if the limit is still reached.
    async fn make_room(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.len() >= MAX_CONNECTIONS {
            self.evict_oldest().await;
        }
        self.by_age.retain(|connection| !connection.task.is_finished());
    }

    /// Closes the oldest connection at the end of its grace period, unless any connection closes before that.
    async fn evict_oldest(&mut self) {
        let Some(oldest) = self.by_age.iter().find(|connection| !connection.task.is_finished()) else { return };
        let closed = timeout_at(oldest.opened + EVICTION_GRACE, self.tasks.join_next()).await;
        if closed.is_err() {
            oldest.task.abort();
            self.tasks.join_next().await;
        }
    }

    fn spawn(&mut self, answer: impl Future<Output = io::Result<()>> + Send + 'static) {
        let answer = timeout(CHECK_TIMEOUT, answer);
        self.by_age.push(Connection { opened: Instant::now(), task: self.tasks.spawn(answer) });
    }
}

async fn answer(mut stream: Stream, health: Health, heartbeat: Heartbeat) -> io::Result<()> {
    let request = RequestLine::read(&mut stream.reader).await?;

    let response = response(&health, &heartbeat, &request);
    stream.writer.write_all(response.as_bytes()).await?;
    stream.writer.shutdown().await?;

    // Closing a socket with unread data resets the connection, and the client may lose the response.
    tokio::io::copy(&mut stream.reader, &mut tokio::io::sink()).await?;
    Ok(())
}

fn response(health: &Health, heartbeat: &Heartbeat, request: &RequestLine) -> String {
    let check = match request.path() {
        Some("/livez" | "/alive") => health.alive(),
        Some("/readyz" | "/ready") if heartbeat.is_overdue() => {
            return request.response(UNAVAILABLE, "all worker threads of the runtime are blocked");
        }
        Some("/readyz" | "/ready") => health.ready(),
        Some(_) => return request.response("404 Not Found", "use /livez or /readyz"),
        None => return request.response("400 Bad Request", "this is not an HTTP request"),
    };
    if let Err(reason) = check {
        return request.response(UNAVAILABLE, &reason.to_string());
    }

    let mut text = String::from("ok");
    for warning in health.warnings() {
        text.push_str("\nwarning: ");
        text.push_str(&warning);
    }
    request.response("200 OK", &text)
}

#[cfg(test)]
mod tests {
    use gristmill_transport::{MemoryNetwork, Network as _};
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// Queries a starting node, which is alive but not ready. The client leaves its side of the connection open.
    async fn ask(request: &str) -> String {
        let network = MemoryNetwork::new().host("a");
        tokio::spawn(serve(network.listen("a:7").await.unwrap(), Health::default(), Heartbeat::default()));
        let mut stream = network.connect("a:7").await.unwrap();
        let mut response = String::new();
        stream.writer.write_all(request.as_bytes()).await.unwrap();
        stream.reader.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test(start_paused = true)]
    async fn each_form_of_a_request_gets_its_status() {
        let long = format!("GET /alive HTTP/1.1\r\ncookie: {}\r\n\r\n", "a".repeat(10_000));
        for (request, status) in [
            ("GET /alive HTTP/1.1\r\nhost: a\r\n\r\n", 200),
            ("GET /ready HTTP/1.0\r\n\r\n", 503),
            ("GET /livez HTTP/1.1\r\n\r\n", 200),
            ("GET /readyz HTTP/1.1\r\n\r\n", 503),
            ("GET /ready?x=1 HTTP/1.1\r\n\r\n", 503),
            ("GET /alive? HTTP/1.1\r\n\r\n", 200),
            ("GET /alive?from=http://b/ready HTTP/1.1\r\n\r\n", 200),
            ("GET http://a:7/alive HTTP/1.1\r\n\r\n", 200),
            ("GET HTTP://[::1]:7/ready?x=1 HTTP/1.1\r\n\r\n", 503),
            ("GET /alive HTTP/1.1\nhost: a\n\n", 200),
            ("\r\nGET /alive HTTP/1.1\r\n\r\n", 200),
            ("GET /alive HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}", 200),
            (&long, 200),
            ("OPTIONS /ready HTTP/1.0\r\n\r\n", 503),
            ("POST /alive HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}", 200),
            ("DELETE /ready HTTP/1.1\r\n\r\n", 503),
            ("GET /ready/x HTTP/1.1\r\n\r\n", 404),
            ("GET /?/ready HTTP/1.1\r\n\r\n", 404),
            ("GET http://ready HTTP/1.1\r\n\r\n", 404),
            ("hello\r\n\r\n", 400),
        ] {
            let response = ask(request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{request:?}: {response:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_do_not_evict_a_newer_check() {
        let network = MemoryNetwork::new().host("a");
        tokio::spawn(serve(network.listen("a:7").await.unwrap(), Health::default(), Heartbeat::default()));
        let mut streams = Vec::new();
        for _ in 0..MAX_CONNECTIONS * 3 / 2 {
            streams.push(network.connect("a:7").await.unwrap());
        }
        sleep(CHECK_TIMEOUT / 2).await;
        for (number, mut stream) in streams.into_iter().enumerate() {
            let mut response = String::new();
            drop(stream.writer.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await);
            drop(stream.reader.read_to_string(&mut response).await);
            assert_eq!(response.ends_with("ok\n"), number >= MAX_CONNECTIONS / 2, "{number}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn head_gets_the_response_of_get_without_its_body() {
        let get = ask("GET /alive HTTP/1.1\r\n\r\n").await;
        let head = ask("HEAD /alive HTTP/1.1\r\n\r\n").await;
        assert!(head.contains("\r\ncontent-length: 3\r\n"), "{head}");
        assert_eq!(head + "ok\n", get);
    }
}
