//! Finds out whether a connection leads to one server process, and not to a pooler that switches between several.
//!
//! At login, the server sends its process id for cancel requests. A pooler has to invent one instead.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::backend::postgres::silence::SESSION_SETTINGS;

/// Returns whether the process id from the login is that of the process that runs a statement. If so, it applies those
/// [`SESSION_SETTINGS`] that the server has and nobody has configured.
pub(in crate::backend::postgres) async fn configure_if_direct(client: &Client, comment: &str) -> Result<bool, Error> {
    // The driver reveals the id only in a cancel request, so one is written to memory. It ends with the id and a key.
    let mut request = Vec::new();
    client.cancel_token().cancel_query_raw(Recorder(&mut request), Unencrypted).await?;
    let Some(id) = request.last_chunk::<8>().and_then(|end| end.first_chunk()) else { return Ok(false) };
    let text = format!(
        "{comment}SELECT pg_backend_pid() = $1, count(set_config(name, wanted, FALSE))
        FROM pg_settings JOIN ({SESSION_SETTINGS}) AS settings (name, wanted) USING (name)
        WHERE source = 'default' AND pg_backend_pid() = $1"
    );
    Ok(client.query_typed_one(&text, &[(&i32::from_be_bytes(*id), Type::INT4)]).await?.get(0))
}

/// A stream that keeps what is written to it, and accepts a request for TLS.
struct Recorder<'a>(&'a mut Vec<u8>);

struct Unencrypted;

impl<'a> TlsConnect<Recorder<'a>> for Unencrypted {
    type Stream = Recorder<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<Recorder<'a>>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Recorder<'_> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut &b"S"[..]).poll_read(context, buffer)
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
