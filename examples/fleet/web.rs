//! The gateway: a client of the cluster, which sends each page one stream of server-sent events.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{ErrorResponse, Html, IntoResponse, Result, Sse, sse::Event};
use axum::routing::{get, put};
use axum::{Json, Router};
use futures_util::stream::{BoxStream, select_all};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use gristmill::ClusterContext;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use crate::Failure;
use crate::city::{CITY, Traffic};
use crate::grains::{AudienceClient, GeofenceClient, MARKERS};
use crate::nodes::{Members, start_client};

const VEHICLES: u32 = 400;
const MAX_MEMBERS: usize = 5;

#[derive(Deserialize)]
struct Visit {
    viewer: String,
}

pub(crate) async fn serve(database: &str, address: &str) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await?;
    let members = Members::start_three(database, Traffic { vehicles: VEHICLES }).await?;
    let (_client, cluster) = start_client(database).await?;
    let routes = Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/page.css", get(([("content-type", "text/css")], include_str!("page.css"))))
        .route("/page.js", get(([("content-type", "text/javascript")], include_str!("page.js"))))
        .route("/map.js", get(([("content-type", "text/javascript")], include_str!("map.js"))))
        .route("/city", get(Json(&CITY)))
        .route("/events", get(watch).with_state(cluster))
        .route("/members/{number}", put(operate).delete(operate).with_state(Arc::new(Mutex::new(members))));
    println!("the map is at http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, routes).await?)
}

/// Closing the page drops these streams, which removes the viewer from the audience.
async fn watch(cluster: State<ClusterContext>, Query(visit): Query<Visit>) -> Result<impl IntoResponse> {
    let markers = MARKERS.subscribe(&cluster).await.map_err(unavailable)?;
    let viewers = AudienceClient::new(&cluster, "map").watch(visit.viewer).follow().await.map_err(unavailable)?;
    let mut streams = vec![events("marker", markers), events("viewers", viewers)];
    for fence in CITY.fences {
        let states = GeofenceClient::new(&cluster, fence.name).watch().follow().await.map_err(unavailable)?;
        streams.push(events("fence", states.map_ok(|state| (fence.name, state))));
    }
    Ok(Sse::new(select_all(streams)))
}

fn events<T: Serialize, E: Into<Failure>>(
    name: &'static str,
    items: impl Stream<Item = Result<T, E>> + Send + 'static,
) -> BoxStream<'static, Result<Event, Failure>> {
    items.map(move |item| Ok(Event::default().event(name).json_data(item.map_err(E::into)?)?)).boxed()
}

async fn operate(members: State<Arc<Mutex<Members>>>, method: Method, Path(number): Path<usize>) -> Result<()> {
    if !(1..=MAX_MEMBERS).contains(&number) {
        return Err(StatusCode::NOT_FOUND.into());
    }
    // In a task, because a request that is cancelled halfway would kill the process.
    let operation = tokio::spawn(async move {
        let mut members = members.lock().await;
        if method == Method::PUT { members.start(number).await } else { members.stop(number).await }
    });
    operation.await.map_err(unavailable)?.map_err(unavailable)
}

fn unavailable(error: impl ToString) -> ErrorResponse {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into()
}
