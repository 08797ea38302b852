//! The baseline for remote calls: lightweight cells behind a socket. There are no deadlines, limits, errors or
//! cancellation, and both sides trust each other.

use std::collections::HashMap;
use std::future::poll_fn;
use std::mem::{swap, take};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use slab::Slab;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};

/// A request or a reply, sent with a length prefix.
#[derive(Clone, PartialEq, Message)]
struct Frame {
    /// 0 for a one-way request.
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    target: String,
    #[prost(bytes = "bytes", tag = "3")]
    payload: Bytes,
}

/// The write half of a connection. Senders append their frames to a buffer, which is sent in one write.
#[derive(Debug, Default)]
struct Writer {
    frames: Mutex<BytesMut>,
    ready: Notify,
}

impl Writer {
    fn start(mut socket: OwnedWriteHalf) -> Arc<Self> {
        let this = Arc::new(Self::default());
        let writer = Arc::clone(&this);
        tokio::spawn(async move {
            let mut frames = BytesMut::new();
            loop {
                swap(&mut frames, &mut *writer.frames.lock().unwrap());
                if frames.is_empty() {
                    writer.ready.notified().await;
                    // Let other runnable senders add to the batch.
                    tokio::task::yield_now().await;
                } else if socket.write_all(&frames).await.is_err() {
                    return;
                }
                frames.clear();
            }
        });
        this
    }

    fn send(&self, frame: &Frame) {
        let mut frames = self.frames.lock().unwrap();
        let first = frames.is_empty();
        frames.put_u32(frame.encoded_len() as u32);
        frame.encode(&mut *frames).unwrap();
        drop(frames);
        if first {
            self.ready.notify_one();
        }
    }
}

async fn read(mut socket: OwnedReadHalf, mut handle: impl FnMut(Frame)) {
    let mut bytes = BytesMut::new();
    loop {
        bytes.reserve(64 * 1024);
        if !matches!(socket.read_buf(&mut bytes).await, Ok(1..)) {
            return;
        }
        while let Some(length) = bytes.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
            && bytes.len() >= 4 + length
        {
            bytes.advance(4);
            handle(Frame::decode(bytes.split_to(length).freeze()).unwrap());
        }
    }
}

/// The number of one-way requests received.
static TOLD: AtomicU64 = AtomicU64::new(0);

/// A mailbox, and a task that replies to each request with its payload, or with the count of one-way requests.
#[derive(Default)]
struct Cell(Mutex<(Vec<Request>, Option<Waker>)>);

type Request = (Frame, Arc<Writer>);

impl Cell {
    fn start() -> Arc<Self> {
        let this = Arc::new(Self::default());
        let cell = Arc::clone(&this);
        tokio::spawn(async move {
            let mut turns = 0_u32;
            loop {
                let requests = poll_fn(|cx| {
                    let (queue, waker) = &mut *cell.0.lock().unwrap();
                    if queue.is_empty() {
                        *waker = Some(cx.waker().clone());
                        return Poll::Pending;
                    }
                    Poll::Ready(take(queue))
                });
                for (Frame { id, payload, .. }, writer) in requests.await {
                    if id == 0 {
                        TOLD.fetch_add(1, Ordering::Relaxed);
                    } else {
                        let told = || Bytes::copy_from_slice(&TOLD.load(Ordering::Relaxed).to_be_bytes());
                        let payload = if payload.is_empty() { told() } else { payload };
                        writer.send(&Frame { id, target: String::new(), payload });
                    }
                    turns += 1;
                    if turns.is_multiple_of(128) {
                        tokio::task::yield_now().await;
                    }
                }
            }
        });
        this
    }

    fn deliver(&self, request: Request) {
        let mut inner = self.0.lock().unwrap();
        inner.0.push(request);
        let waker = inner.1.take();
        drop(inner);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Serves cells by their names, from a socket whose address is passed to `announce`.
pub async fn serve(names: impl Iterator<Item = String>, announce: impl FnOnce(String)) {
    let cells: Arc<HashMap<_, _>> = Arc::new(names.map(|name| (name, Cell::start())).collect());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    announce(listener.local_addr().unwrap().to_string());
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (reader, writer) = socket.into_split();
        let writer = Writer::start(writer);
        let cells = Arc::clone(&cells);
        tokio::spawn(read(reader, move |frame| cells[&frame.target].deliver((frame, Arc::clone(&writer)))));
    }
}

/// Calls the cells of [`serve`].
#[derive(Debug)]
pub struct Client {
    writer: Arc<Writer>,
    pending: Arc<Mutex<Slab<oneshot::Sender<Bytes>>>>,
}

impl Client {
    /// Connects to an address.
    pub async fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (reader, writer) = socket.into_split();
        let pending: Arc<Mutex<Slab<_>>> = Arc::default();
        let calls = Arc::clone(&pending);
        tokio::spawn(read(reader, move |frame| {
            let call: oneshot::Sender<_> = calls.lock().unwrap().remove(frame.id as usize - 1);
            call.send(frame.payload).unwrap();
        }));
        Self { writer: Writer::start(writer), pending }
    }

    /// Sends a payload to a cell, which sends it back.
    pub async fn call(&self, target: String, payload: Bytes) -> Bytes {
        let (answer, answered) = oneshot::channel();
        let id = self.pending.lock().unwrap().insert(answer) as u64 + 1;
        self.writer.send(&Frame { id, target, payload });
        answered.await.unwrap()
    }

    /// Sends a one-way payload to a cell, which counts it. Waits while the queue is full.
    pub async fn tell(&self, target: String, payload: Bytes) {
        while self.writer.frames.lock().unwrap().len() > 1024 * 1024 {
            tokio::task::yield_now().await;
        }
        self.writer.send(&Frame { id: 0, target, payload });
    }
}
