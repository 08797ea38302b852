use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_messages::remote::frame::MessageType;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

use super::handler::{Handler, IncomingRequest, Responder};
use super::inbound::{InboundBatch, InboundReply, InboundRequest};
use super::outbound::CallResult;
use super::{CloseReason, Connection, Shared};
use crate::frame::{Decoder, Frame};
use crate::request::Request;

/// The maximum number of frames in a batch, which bounds the delay of the first one.
const MAX_BATCH_FRAMES: usize = 32;

/// The buffer space reserved for each read.
const READ_SIZE: usize = 64 * 1024;

/// Reads until the connection closes, and returns the reason.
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
    if reason.is_graceful() {
        // Closing a socket with unread data resets the connection, which loses the data written last.
        loop {
            decoder.buffer().clear();
            decoder.buffer().reserve(READ_SIZE);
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
    let mut batch = InboundBatch::default();
    while !shared.is_closed() {
        let dispatched = catch_unwind(AssertUnwindSafe(|| dispatch(shared, decoder, handler, &mut batch)));
        shared.traffic.dispatched(decoder.parts_read());
        if let Err(reason) = dispatched.unwrap_or(Err(CloseReason::HandlerPanicked)) {
            return reason;
        }
        decoder.buffer().reserve(READ_SIZE);
        match reader.read_buf(decoder.buffer()).await {
            Ok(0) => return CloseReason::EndOfStream,
            Ok(_) => {}
            Err(error) => return CloseReason::Network(error.kind()),
        }
    }
    shared.reason()
}

/// Handles all received frames in batches, to take the lock less often.
fn dispatch(
    shared: &Arc<Shared>,
    decoder: &mut Decoder,
    handler: &dyn Handler,
    batch: &mut InboundBatch,
) -> Result<(), CloseReason> {
    let received = Instant::now();
    loop {
        let is_decoded = decoder.next_into(batch);
        let is_full = batch.replies.len() + batch.requests.len() >= MAX_BATCH_FRAMES;
        if matches!(is_decoded, Ok(true)) && !is_full && batch.other.is_none() {
            continue;
        }

        deliver(shared, handler, batch, received);
        if !is_decoded? {
            return Ok(());
        }
        if let Some(frame) = batch.other.take() {
            handle_control(shared, frame, received)?;
        }
    }
}

/// Handles a control frame.
fn handle_control(shared: &Shared, frame: Frame, received: Instant) -> Result<(), CloseReason> {
    match frame {
        Frame::Other(MessageType::CancelRequest(cancel)) => shared.traffic.cancel(cancel.request_id),
        Frame::Other(MessageType::DisconnectRequest(disconnect)) => return Err(CloseReason::ByPeer(disconnect.reason)),
        // The initiator performs the last check of the handshake.
        Frame::Other(MessageType::ConnectResponse(refusal)) if refusal.refusal != 0 => {
            logging::warn!(peer = %shared.peer.member, reason = refusal.detail, "a peer refused this node");
            return Err(CloseReason::ByPeer(refusal.detail));
        }
        Frame::PartsRead(parts) => shared.traffic.parts_acknowledged(parts, received),
        Frame::Unknown => {}
        _ => return Err(CloseReason::OutOfTurn),
    }
    Ok(())
}

fn deliver(shared: &Arc<Shared>, handler: &dyn Handler, batch: &mut InboundBatch, received: Instant) {
    if batch.replies.is_empty() && batch.requests.is_empty() {
        return;
    }
    shared.traffic.receive(batch);

    for InboundReply { outcome, caller, .. } in batch.replies.drain(..) {
        if let Some(caller) = caller {
            caller.answer(CallResult::Received(outcome));
        }
    }

    for InboundRequest { id, milliseconds, request, grain } in batch.requests.drain(..) {
        let timeout = (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()));
        let responder = if id == 0 { Responder::one_way() } else { Responder::new(Arc::clone(shared), id) };
        let Request { target, message, data, context } = request;
        let request = IncomingRequest { target, message, data, context, received, timeout, responder };
        match batch.grains.get(grain) {
            Some(grain) if id == 0 && !grain.is_empty() => handler.tell(&shared.peer, request, grain),
            _ => handler.request(&shared.peer, request),
        }
    }
    batch.grains.clear();
}
