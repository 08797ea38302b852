//! The read and write halves of a TLS session. Unlike the halves of a split `tokio_rustls` stream, neither holds the
//! session lock during a system call, and one read decrypts many records.

use std::io::{self, BufRead as _, Write as _};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::Connection;

use crate::sync::lock;

/// The maximum bytes encrypted per write.
const MAX_WRITE_BYTES: usize = 256 * 1024;

/// The maximum plaintext size of a TLS record.
const MAX_RECORD_BYTES: usize = 16 * 1024;

type Session = Arc<Mutex<Connection>>;

pub(super) struct Decrypting<R> {
    socket: R,
    session: Session,
    records: BytesMut,
}

pub(super) struct Encrypting<W> {
    socket: W,
    session: Session,
    /// Ciphertext that has not been written to the socket yet.
    records: BytesMut,
}

impl<R> Decrypting<R> {
    pub(super) fn new(socket: R, session: Session) -> Self {
        Self { socket, session, records: BytesMut::new() }
    }

    /// Returns whether the read is complete: it produced data, or the peer closed the session.
    fn fill(&mut self, out: &mut ReadBuf<'_>) -> io::Result<bool> {
        let room = out.remaining();
        while out.remaining() > 0 {
            // Lock for one record at a time, so that the writer is not blocked for long.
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
            this.records.reserve(out.remaining().min(MAX_WRITE_BYTES));
            // Frames are length-prefixed and end with a disconnect frame, so truncation needs no TLS error.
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
        let plain = plain.get(..MAX_WRITE_BYTES).unwrap_or(plain);
        // Encrypt one record at a time, so that rustls reuses its memory and the reader is not blocked for long.
        for record in plain.chunks(MAX_RECORD_BYTES) {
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
