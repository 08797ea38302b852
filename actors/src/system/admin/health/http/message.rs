//! Parses the request of a health check and formats its response (RFC 9112). Header fields are ignored.

use std::io;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};

/// A request with a longer head is answered without waiting for the rest.
pub(super) const MAX_HEAD_BYTES: u64 = 8 * 1024;

/// The first line of a request, such as `GET /readyz HTTP/1.1`. Empty if the client has sent none.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RequestLine(String);

impl RequestLine {
    /// Reads the head of a request. Empty lines may precede it, and a line may end with a bare line feed.
    pub(super) async fn read(reader: impl AsyncRead + Unpin) -> io::Result<Self> {
        let mut lines = BufReader::with_capacity(1024, reader.take(MAX_HEAD_BYTES)).split(b'\n');
        let mut first = None;
        while let Some(line) = lines.next_segment().await? {
            let line = line.trim_ascii();
            if !line.is_empty() {
                first.get_or_insert_with(|| String::from_utf8_lossy(line).into_owned());
            } else if first.is_some() {
                break;
            }
        }
        Ok(Self(first.unwrap_or_default()))
    }

    /// The path of a target such as `/readyz?x=1` or `http://host/readyz`. `None` if the line has no target.
    pub(super) fn path(&self) -> Option<&str> {
        let target = self.0.split_ascii_whitespace().nth(1)?;
        let target = target.split_once('?').map_or(target, |(path, _query)| path);
        if let Some((scheme, rest)) = target.split_once("://")
            && (scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https"))
        {
            return Some(rest.trim_start_matches(|character| character != '/'));
        }
        Some(target)
    }

    /// Formats the response to this request, with a status such as `200 OK`.
    pub(super) fn response(&self, status: &str, text: &str) -> String {
        let body = format!("{text}\n");
        let head = format!(
            "HTTP/1.1 {status}\r\nallow: GET, HEAD, OPTIONS\r\ncache-control: no-store\r\n\
             content-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        let method = self.0.split_ascii_whitespace().next();
        if method == Some("HEAD") { head } else { head + &body }
    }
}
