use std::time::{Duration, SystemTime};

use axum::extract::{Json, Path, RawQuery, State};
use axum::response::{ErrorResponse, Html, IntoResponse, Result, Sse, sse::Event};
use axum::{Router, http::StatusCode, routing::get, routing::put};
use futures_util::TryStreamExt as _;
use gristmill::calls::MetadataKey;
use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{CallError, ClusterActor, ClusterConfig, GrainClient, Kind};
use serde_json::{Value, json};

use crate::house::{Auction, AuctionClient, Refused};

const SALES: &str = "CREATE TABLE IF NOT EXISTS sales (lot TEXT, buyer TEXT, cents BIGINT)";

/// Each bidder has their own idempotency keys. A real service takes the bidder from its authentication.
const BIDDER: MetadataKey<String> = MetadataKey::new("bidder").idempotency_scope();

type Cluster = State<gristmill::ClusterContext>;

#[derive(serde::Deserialize)]
struct Bid {
    bidder: String,
    cents: i64,
}

pub(crate) async fn serve([database, http, listen, seeds]: &[String; 4]) -> Result<(), crate::Failure> {
    let config = ClusterConfig::builder("auction").listen(listen).seeds(seeds.split(','));
    let config = if database.contains("://") {
        let storage = PostgresStorage::connect(database).await?;
        storage.execute_batch(SALES).await.map(|()| config.storage(storage))?
    } else {
        let storage = SqliteStorage::open(database)?;
        storage.execute_batch(SALES).await.map(|()| config.storage(storage))?
    };
    let (_member, cluster) = ClusterActor::start_member(config.kind(Kind::of::<Auction>()).build()?).await?;
    let routes = Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/page.css", get(([("content-type", "text/css")], include_str!("page.css"))))
        .route("/page.js", get(([("content-type", "text/javascript")], include_str!("page.js"))))
        .route("/auctions", get(running))
        .route("/auctions/{name}", get(show).put(open))
        .route("/auctions/{name}/bids/{key}", put(bid))
        .route("/auctions/{name}/live", get(watch));
    Ok(axum::serve(tokio::net::TcpListener::bind(http).await?, routes.with_state(cluster)).await?)
}

async fn running(cluster: Cluster, RawQuery(after): RawQuery) -> Result<Json<Value>> {
    let page = cluster.find(Auction::RUNNING).after(after.unwrap_or_default()).page(20).await.map_err(to_http)?;
    let names: Vec<_> = page.grains.iter().map(AuctionClient::grain_name).collect();
    Ok(Json(json!({ "names": names, "next": page.next })))
}

async fn show(cluster: Cluster, Path(name): Path<String>, RawQuery(below): RawQuery) -> Result<Json<Value>> {
    let below = below.and_then(|cents| cents.parse().ok()).unwrap_or(i64::MAX);
    let (auction, bids) = AuctionClient::new(&cluster, name).show(below).await.map_err(to_http)?;
    Ok(Json(json!({ "auction": auction, "bids": bids, "now": SystemTime::now() })))
}

async fn open(cluster: Cluster, Path(name): Path<String>, Json(seconds): Json<u32>) -> Result<()> {
    AuctionClient::new(&cluster, name).open(Duration::from_secs(seconds.into())).await.map_err(to_http)
}

async fn bid(cluster: Cluster, Path((name, key)): Path<(String, String)>, Json(bid): Json<Bid>) -> Result<()> {
    if bid.bidder.trim().is_empty() || bid.bidder.contains(char::is_control) {
        return Err((StatusCode::BAD_REQUEST, "the bidder needs a printable name").into());
    }
    let request = AuctionClient::new(&cluster, name).bid(bid.bidder.clone(), bid.cents);
    request.with(BIDDER, bid.bidder).once(key).await.map_err(to_http)
}

async fn watch(cluster: Cluster, Path(name): Path<String>) -> Result<impl IntoResponse> {
    let changes = AuctionClient::new(&cluster, name).watch().await.map_err(to_http)?;
    Ok(Sse::new(changes.map_ok(|()| Event::default().data("changed"))))
}

fn to_http(error: impl Into<CallError<Refused>>) -> ErrorResponse {
    let error = error.into();
    let status = match error {
        CallError::Refused(_) => StatusCode::CONFLICT,
        CallError::Failed(_) if error.is_final() => StatusCode::BAD_REQUEST,
        CallError::Failed(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string()).into()
}
