//! An accepted socket that can move to another runtime once.
//!
//! A socket is registered with the I/O driver of the runtime that accepted it. Which runtime should serve it is known
//! only after the handshake, when it may be wrapped in TLS. If it stayed registered with the first one, every read
//! would cost a wake-up across threads. So it registers again when it is first polled on another runtime.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::{Handle, Id};

use crate::sync::lock;

/// The reader or the writer. Neither may be waiting when the other moves the socket, or its wake-up is lost.
pub(super) struct Half<T> {
    /// Set after the move. From then on, no lock is taken.
    moved: Option<T>,
    socket: Arc<Mutex<Socket>>,
    field: fn(&mut Socket) -> &mut Option<T>,
}

struct Socket {
    /// The runtime that accepted the socket; `None` after the move.
    accepted_on: Option<Id>,
    reader: Option<OwnedReadHalf>,
    writer: Option<OwnedWriteHalf>,
}

pub(super) fn split(stream: TcpStream) -> (Half<OwnedReadHalf>, Half<OwnedWriteHalf>) {
    let (reader, writer) = stream.into_split();
    let socket = Socket { accepted_on: Some(Handle::current().id()), reader: Some(reader), writer: Some(writer) };
    let socket = Arc::new(Mutex::new(socket));
    let reader = Half { moved: None, socket: Arc::clone(&socket), field: |socket| &mut socket.reader };
    let writer = Half { moved: None, socket, field: |socket| &mut socket.writer };
    (reader, writer)
}

impl Socket {
    fn follow_current_runtime(&mut self) -> io::Result<()> {
        let has_changed = self.accepted_on.is_some_and(|id| id != Handle::current().id());
        if has_changed
            && self.writer.is_some()
            && let Some(reader) = self.reader.take()
            && let Some(writer) = self.writer.take()
        {
            let unregistered = reader.reunite(writer).map_err(io::Error::other)?.into_std()?;
            let (reader, writer) = TcpStream::from_std(unregistered)?.into_split();
            *self = Self { accepted_on: None, reader: Some(reader), writer: Some(writer) };
        }
        Ok(())
    }
}

impl<T: Unpin> Half<T> {
    #[inline]
    fn poll_with<R>(&mut self, poll: impl FnOnce(Pin<&mut T>) -> Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if let Some(half) = &mut self.moved {
            return poll(Pin::new(half));
        }
        let mut socket = lock(&self.socket);
        socket.follow_current_runtime()?;
        let half = if socket.accepted_on.is_some() {
            (self.field)(&mut socket)
        } else {
            self.moved = (self.field)(&mut socket).take();
            &mut self.moved
        };
        // The half is missing if the move has failed.
        poll(Pin::new(half.as_mut().ok_or(io::ErrorKind::NotConnected)?))
    }
}

impl AsyncRead for Half<OwnedReadHalf> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_with(|reader| reader.poll_read(cx, buffer))
    }
}

impl AsyncWrite for Half<OwnedWriteHalf> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_with(|writer| writer.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_with(|writer| writer.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_with(|writer| writer.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_with(|writer| writer.poll_shutdown(cx))
    }
}

/// Dropping the writer shuts down its direction, even while the reader lives.
impl<T> Drop for Half<T> {
    fn drop(&mut self) {
        *(self.field)(&mut lock(&self.socket)) = None;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::runtime::Builder;

    #[test]
    fn moved_socket_outlives_the_runtime_that_accepted_it() {
        let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
        let first = runtime();
        let listener = first.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let mut peer = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut reader, mut writer) = first.block_on(async { super::split(listener.accept().await.unwrap().0) });
        peer.write_all(&[1, 2]).unwrap();
        assert_eq!(first.block_on(reader.read_u8()).unwrap(), 1);
        drop(first);

        let second = runtime();
        assert_eq!(second.block_on(reader.read_u8()).unwrap(), 2);
        second.block_on(writer.write_all(b"reply")).unwrap();
        drop(writer);
        assert_eq!(std::io::read_to_string(peer).unwrap(), "reply");
    }
}
