use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::remote::frame::MessageType;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

use super::arrived::{Arrived, Incoming};
use super::caller::Answer;
use super::{CloseReason, Shared};
use crate::frame::{Decoder, Frame};
use crate::{Connection, Handler, IncomingRequest, Request, Responder};

/// Frames that are handled together, at most: the first does not wait for long.
const TOGETHER: usize = 32;

/// Room for one read.
const READ: usize = 64 * 1024;

/// Reads until the connection ends, and returns why it did.
pub(super) async fn read(
    shared: Arc<Shared>,
    mut reader: Box<dyn AsyncRead + Send + Unpin>,
    mut decoder: Decoder,
    handler: Arc<dyn Handler>,
) -> CloseReason {
    handler.connected(&Connection { shared: Arc::clone(&shared) });
    let reason = serve(&shared, &mut *reader, &mut decoder, &*handler).await;
    shared.close_after(reason, decoder.last_read());
    let reason = shared.reason();
    if reason.is_orderly() {
        // Closing a socket with unread bytes resets the connection, and what was written last is lost.
        loop {
            decoder.buffer().clear();
            decoder.buffer().reserve(READ);
            if matches!(reader.read_buf(decoder.buffer()).await, Ok(0) | Err(_)) {
                break;
            }
        }
    }
    reason
}

async fn serve(
    shared: &Arc<Shared>,
    reader: &mut (dyn AsyncRead + Send + Unpin),
    decoder: &mut Decoder,
    handler: &dyn Handler,
) -> CloseReason {
    let mut arrived = Arrived::default();
    while !shared.is_closed() {
        let dispatched = catch_unwind(AssertUnwindSafe(|| dispatch(shared, decoder, handler, &mut arrived)));
        shared.traffic.dispatched(decoder.parts_read());
        if let Err(reason) = dispatched.unwrap_or(Err(CloseReason::HandlerPanicked)) {
            return reason;
        }
        decoder.buffer().reserve(READ);
        match reader.read_buf(decoder.buffer()).await {
            Ok(0) => return CloseReason::EndOfStream,
            Ok(_) => {}
            Err(error) => return CloseReason::Network(error.kind()),
        }
    }
    shared.reason()
}

/// Handles all frames that have come, several at a time, so that the lock is seldom taken.
fn dispatch(
    shared: &Arc<Shared>,
    decoder: &mut Decoder,
    handler: &dyn Handler,
    arrived: &mut Arrived,
) -> Result<(), CloseReason> {
    let received = Instant::now();
    loop {
        let is_decoded = decoder.next_into(arrived);
        let is_full = arrived.answers.len() + arrived.requests.len() >= TOGETHER;
        if matches!(is_decoded, Ok(true)) && !is_full && arrived.other.is_none() {
            continue;
        }
        deliver(shared, handler, arrived, received);
        if !is_decoded? {
            return Ok(());
        }
        if let Some(frame) = arrived.other.take() {
            handle_own(shared, frame, received)?;
        }
    }
}

/// Handles a frame of the connection itself.
fn handle_own(shared: &Shared, frame: Frame, received: Instant) -> Result<(), CloseReason> {
    match frame {
        Frame::Other(MessageType::CancelRequest(cancel)) => shared.traffic.cancel(cancel.request_id),
        Frame::Other(MessageType::DisconnectRequest(disconnect)) => return Err(CloseReason::ByPeer(disconnect.reason)),
        // The dialing side checks last.
        Frame::Other(MessageType::ConnectResponse(refusal)) if refusal.refusal != 0 => {
            tracing::warn!(peer = %shared.peer.member, reason = refusal.detail, "a peer refuses this node");
            return Err(CloseReason::ByPeer(refusal.detail));
        }
        Frame::PartsRead(parts) => shared.traffic.parts_arrived(parts, received),
        Frame::Unknown => {}
        _ => return Err(CloseReason::OutOfTurn),
    }
    Ok(())
}

fn deliver(shared: &Arc<Shared>, handler: &dyn Handler, arrived: &mut Arrived, received: Instant) {
    if arrived.answers.is_empty() && arrived.requests.is_empty() {
        return;
    }
    shared.traffic.receive(arrived);
    for (_, outcome, caller) in arrived.answers.drain(..) {
        if let Some(caller) = caller {
            caller.answer(Answer::Received(outcome));
        }
    }
    for Incoming { id, milliseconds, request, grain } in arrived.requests.drain(..) {
        let timeout = (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()));
        let responder = if id == 0 { Responder::one_way() } else { Responder::new(Arc::clone(shared), id) };
        let Request { target, message, data, context } = request;
        let request = IncomingRequest { target, message, data, context, received, timeout, responder };
        match arrived.grains.get(grain) {
            Some(grain) if id == 0 && !grain.is_empty() => handler.tell(&shared.peer, request, grain),
            _ => handler.request(&shared.peer, request),
        }
    }
    arrived.grains.clear();
}
