//! Connects each WebSocket to a room. The gateway is a client of the cluster, so its sockets outlive the members.

use std::time::Duration;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Query, State};
use axum::response::{Html, Response};
use axum::routing::get;
use axum::serve::ListenerExt as _;
use futures_util::{SinkExt as _, StreamExt as _};
use gristmill::ClusterContext;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::Failure;
use crate::room::RoomClient;

/// A page sends its target at least once a second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A real game would take the player from a session.
#[derive(Deserialize)]
struct Seat {
    room: String,
    player: String,
}

pub(crate) async fn serve(listener: TcpListener, cluster: ClusterContext) -> std::io::Result<()> {
    let routes = Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/page.js", get(([("content-type", "text/javascript")], include_str!("page.js"))))
        .route("/play", get(upgrade).with_state(cluster));
    axum::serve(listener.tap_io(|connection| drop(connection.set_nodelay(true))), routes).await
}

async fn upgrade(cluster: State<ClusterContext>, Query(seat): Query<Seat>, request: WebSocketUpgrade) -> Response {
    let room = RoomClient::new(&cluster, seat.room);
    request.max_message_size(1024).on_upgrade(async move |socket| {
        if let Err(error) = play(socket, &room, &seat.player).await {
            println!("{:?} is disconnected: {error}", seat.player);
        }
    })
}

/// Any error closes the socket, and the page opens another.
async fn play(socket: WebSocket, room: &RoomClient, player: &str) -> Result<(), Failure> {
    let (mut sender, mut receiver) = socket.split();
    // `follow` opens the stream again wherever the room has moved.
    let mut frames = room.play(player.into()).follow().await?;
    let output = async {
        while let Some(frame) = frames.next().await.transpose()? {
            sender.send(Message::text(serde_json::to_string(&frame)?)).await?;
        }
        Ok(())
    };
    let input = async {
        while let Some(message) = timeout(SILENCE_TIMEOUT, receiver.next()).await? {
            if let Message::Text(target) = message? {
                room.steer(player.into(), serde_json::from_str(&target)?).idempotent().await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = output => ended,
        ended = input => ended,
    }
}
