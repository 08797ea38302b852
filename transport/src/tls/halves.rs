//! The two directions of a TLS session. Unlike the halves of a split `tokio_rustls` stream, neither holds the session
//! during a system call, and one read takes many records.

use std::io::{self, BufRead as _, Write as _};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::Connection;

use crate::sync::lock;

/// Bytes that are encrypted at once, at most.
const AT_ONCE: usize = 256 * 1024;

/// Bytes in a record of TLS, at most.
const RECORD: usize = 16 * 1024;

type Session = Arc<Mutex<Connection>>;

pub(super) struct Decrypting<R> {
    socket: R,
    session: Session,
    records: BytesMut,
}

pub(super) struct Encrypting<W> {
    socket: W,
    session: Session,
    /// What the socket has not taken yet.
    records: BytesMut,
}

impl<R> Decrypting<R> {
    pub(super) fn new(socket: R, session: Session) -> Self {
        Self { socket, session, records: BytesMut::new() }
    }

    /// Returns whether the read is done: it has brought something, or the peer has ended the session.
    fn fill(&mut self, out: &mut ReadBuf<'_>) -> io::Result<bool> {
        let room = out.remaining();
        while out.remaining() > 0 {
            // For one record at a time, so that the writer does not wait for long.
            let mut session = lock(&self.session);
            let mut reader = session.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(plain) => {
                    let plain = plain.get(..out.remaining()).unwrap_or(plain);
                    out.put_slice(plain);
                    let taken = plain.len();
                    reader.consume(taken);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.records.is_empty() => return Ok(out.remaining() < room),
                Err(_) => {
                    session.read_tls(&mut (&mut self.records).reader())?;
                    session.process_new_packets().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                }
            }
        }
        Ok(true)
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Decrypting<R> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.fill(out)? {
            this.records.reserve(out.remaining().min(AT_ONCE));
            // Frames have a length, and the last one says so: a stream that is cut needs no error of TLS.
            if ready!(pin!(this.socket.read_buf(&mut this.records)).poll(context))? == 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> Encrypting<W> {
    pub(super) fn new(socket: W, session: Session) -> Self {
        Self { socket, session, records: BytesMut::new() }
    }

    fn seal<T>(&mut self, add: impl FnOnce(&mut Connection) -> T) -> io::Result<T> {
        let mut session = lock(&self.session);
        let added = add(&mut session);
        while session.wants_write() {
            session.write_tls(&mut (&mut self.records).writer())?;
        }
        Ok(added)
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.records.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.records))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.records.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Encrypting<W> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, plain: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        let plain = plain.get(..AT_ONCE).unwrap_or(plain);
        // One by one, so that rustls uses the same memory for each, and the reader does not wait for long.
        for record in plain.chunks(RECORD) {
            self.seal(|session| session.writer().write_all(record))??;
        }
        Poll::Ready(Ok(plain.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Only the first call adds a record.
        self.seal(|session| session.send_close_notify())?;
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
