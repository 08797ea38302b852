//! Checks that the health port reads a request as httparse does, however it is split, that it reads a bounded number of
//! bytes, and that each response is valid HTTP. The connection is in memory.
//!
//! Input: a byte for the length of the chunks, and the request.

#[path = "../../../actors/src/system/admin/health/http/message.rs"]
mod message;

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use httparse::{EMPTY_HEADER, Status};
use tokio::io::{AsyncRead, ReadBuf};

use self::message::{MAX_HEAD_BYTES, RequestLine};

pub fn run(input: &[u8]) {
    let Some((length, sent)) = input.split_first() else { return };
    let line = read(Client { unread: sent, chunk: usize::MAX, closes: true }).expect("the stream has ended");

    let while_open = read(Client { unread: sent, chunk: usize::from(*length) + 1, closes: false });
    match &while_open {
        Some(from_chunks) => assert_eq!(*from_chunks, line),
        None => assert!((sent.len() as u64) < MAX_HEAD_BYTES, "a long head is answered"),
    }

    let has_body = check_response(&line, &String::from_utf8_lossy(sent));

    let mut headers = [EMPTY_HEADER; 32];
    let mut expected = httparse::Request::new(&mut headers);
    if matches!(expected.parse(sent), Ok(Status::Complete(length)) if length as u64 <= MAX_HEAD_BYTES) {
        assert!(while_open.is_some(), "a complete request is answered");
        assert_eq!(has_body, expected.method != Some("HEAD"));
        assert_eq!(line.path(), expected.path.map(path_of));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let long = format!("GET /alive HTTP/1.1\r\ncookie: {}\r\n\r\n", "a".repeat(MAX_HEAD_BYTES as usize));
    let requests = [
        "GET /livez HTTP/1.1\r\nhost: a\r\nuser-agent: kube-probe/1.30\r\n\r\n",
        "\r\nHEAD /readyz?from=http://b/alive HTTP/1.0\n\n",
        "GET HTTP://[::1]:7/ready?x=1 HTTP/1.1\r\n\r\n",
        "POST https://a HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}",
        "OPTIONS * HTTP/1.1\r\n\r\nGET /alive HTTP/1.1\r\n\r\n",
        "hello\r\n",
        &long,
    ];
    requests.map(|request| [&[6], request.as_bytes()].concat()).into()
}

/// Returns `None` if the server waits for more.
fn read(mut client: Client<'_>) -> Option<RequestLine> {
    let sent = client.unread.len();
    let outcome = pin!(RequestLine::read(&mut client)).poll(&mut Context::from_waker(Waker::noop()));
    assert!((sent - client.unread.len()) as u64 <= MAX_HEAD_BYTES);
    match outcome {
        Poll::Ready(line) => Some(line.expect("the connection does not fail")),
        Poll::Pending => None,
    }
}

/// Returns whether the response has a body. Warnings may contain any text.
fn check_response(line: &RequestLine, text: &str) -> bool {
    let response = line.response("200 OK", text);
    let mut headers = [EMPTY_HEADER; 8];
    let mut parsed = httparse::Response::new(&mut headers);
    let Ok(Status::Complete(head)) = parsed.parse(response.as_bytes()) else { panic!("{response:?} is not HTTP") };
    assert_eq!(parsed.code, Some(200));

    let length = parsed.headers.iter().find(|header| header.name == "content-length").expect("it has a length");
    assert_eq!(length.value, (text.len() + 1).to_string().as_bytes());

    let body = &response[head..];
    assert!(body.is_empty() || body.strip_suffix('\n') == Some(text));
    !body.is_empty()
}

/// RFC 9112, section 3.2.
fn path_of(target: &str) -> &str {
    let target = &target[..target.find('?').unwrap_or(target.len())];
    let lower = target.to_ascii_lowercase();
    if !lower.starts_with("http://") && !lower.starts_with("https://") {
        return target;
    }
    target.match_indices('/').nth(2).map_or("", |(start, _)| &target[start..])
}

struct Client<'a> {
    unread: &'a [u8],
    chunk: usize,
    /// Whether it closes its side of the connection after the request.
    closes: bool,
}

impl AsyncRead for Client<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() && !self.closes {
            return Poll::Pending;
        }
        let length = self.unread.len().min(self.chunk).min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread = &self.unread[length..];
        Poll::Ready(Ok(()))
    }
}
