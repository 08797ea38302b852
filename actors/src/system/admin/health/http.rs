//! The HTTP server for health checks: one request per connection (RFC 9112). Header fields are ignored.

use std::io;
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_transport::{Listener, Stream};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout, timeout_at};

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

/// A request with a longer head is answered without waiting for the rest.
const MAX_HEAD_BYTES: u64 = 8 * 1024;

pub(super) async fn serve(mut listener: Box<dyn Listener>, health: Health, heartbeat: Heartbeat) {
    let mut open = JoinSet::new();
    let mut by_age = Vec::<(Instant, AbortHandle)>::new();
    loop {
        match listener.accept().await {
            Ok(stream) => {
                while open.try_join_next().is_some() {}
                if open.len() >= MAX_CONNECTIONS
                    && let Some((opened, oldest)) = by_age.iter().find(|(_, task)| !task.is_finished())
                    && timeout_at(*opened + EVICTION_GRACE, open.join_next()).await.is_err()
                {
                    oldest.abort();
                    open.join_next().await;
                }
                by_age.retain(|(_, task)| !task.is_finished());
                let answered = timeout(CHECK_TIMEOUT, answer(stream, health.clone(), heartbeat.clone()));
                by_age.push((Instant::now(), open.spawn(answered)));
            }
            Err(error) => {
                logging::warn!(%error, "cannot accept health checks");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn answer(mut stream: Stream, health: Health, heartbeat: Heartbeat) -> io::Result<()> {
    let request_line = read_head(&mut stream.reader).await?;
    stream.writer.write_all(response(&health, &heartbeat, &request_line).as_bytes()).await?;
    stream.writer.shutdown().await?;
    // Closing a socket with unread data resets the connection, and the client may lose the response.
    tokio::io::copy(&mut stream.reader, &mut tokio::io::sink()).await.map(drop)
}

/// Returns the request line. Empty lines may precede it, and a line may end with a bare line feed.
async fn read_head(reader: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut lines = BufReader::with_capacity(1024, reader.take(MAX_HEAD_BYTES)).split(b'\n');
    let mut request_line = None;
    while let Some(line) = lines.next_segment().await? {
        match (&request_line, line.trim_ascii()) {
            (Some(_), []) => break,
            (None, line @ [_, ..]) => request_line = Some(String::from_utf8_lossy(line).into_owned()),
            _ => {}
        }
    }
    Ok(request_line.unwrap_or_default())
}

fn response(health: &Health, heartbeat: &Heartbeat, request_line: &str) -> String {
    let mut words = request_line.split_ascii_whitespace();
    let method = words.next();
    let target = words.next();
    let check = match target.map(path) {
        None => Err(("400 Bad Request", "this is not an HTTP request")),
        Some("/livez" | "/alive") => Ok(health.alive()),
        Some("/readyz" | "/ready") if heartbeat.is_overdue() => {
            Err(("503 Service Unavailable", "all worker threads of the runtime are blocked"))
        }
        Some("/readyz" | "/ready") => Ok(health.ready()),
        Some(_) => Err(("404 Not Found", "use /livez or /readyz")),
    };
    let (status, text) = match check {
        Err((status, text)) => (status, text.into()),
        Ok(Ok(())) => {
            ("200 OK", health.warnings().iter().fold("ok".into(), |all: String, next| all + "\nwarning: " + next))
        }
        Ok(Err(reason)) => ("503 Service Unavailable", reason.to_string()),
    };
    let body = text + "\n";
    format!(
        "HTTP/1.1 {status}\r\nallow: GET, HEAD, OPTIONS\r\ncache-control: no-store\r\n\
         content-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{}",
        body.len(),
        if method == Some("HEAD") { "" } else { &body }
    )
}

/// The path of a request target such as `/readyz?x=1` or `http://host/readyz`.
fn path(target: &str) -> &str {
    let target = target.split_once('?').map_or(target, |(path, _query)| path);
    match target.split_once("://") {
        Some((scheme, rest)) if ["http", "https"].iter().any(|it| scheme.eq_ignore_ascii_case(it)) => {
            rest.trim_start_matches(|it| it != '/')
        }
        _ => target,
    }
}

#[cfg(test)]
mod tests {
    use gristmill_transport::{MemoryNetwork, Network as _};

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
