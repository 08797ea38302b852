use axum::extract::{Json, Path, RawQuery, State};
use axum::response::{Html, IntoResponse, Result, Sse, sse::Event};
use axum::{Router, http::StatusCode, routing::get, routing::put};
use futures_util::TryStreamExt as _;
use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{ClusterActor, ClusterConfig, ErrorCode, GrainClient, GrainError};

use crate::house::{Auction, AuctionClient, Bid, House, Lot, RUNNING, SALES};

type Cluster = State<gristmill::ClusterContext>;

pub(crate) async fn serve([database, http, listen, seeds]: &[String; 4]) -> Result<(), crate::Failure> {
    let config = ClusterConfig::builder("auction").listen(listen).seeds(seeds.split(','));
    let config = if database.contains("://") {
        let storage = PostgresStorage::connect(database).await?;
        storage.execute_batch(SALES).await.map(|()| config.storage(storage))?
    } else {
        let storage = SqliteStorage::open(database)?;
        storage.execute_batch(SALES).await.map(|()| config.storage(storage))?
    };
    let config = config.kind(House::kind(House::default).index(RUNNING)).build()?;
    let (_member, cluster) = ClusterActor::start_member(config).await?;
    let routes = Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/auctions", get(running))
        .route("/auctions/{name}", get(show).put(open))
        .route("/auctions/{name}/bids/{key}", put(bid))
        .route("/auctions/{name}/live", get(watch));
    Ok(axum::serve(tokio::net::TcpListener::bind(http).await?, routes.with_state(cluster)).await?)
}

async fn running(cluster: Cluster, RawQuery(after): RawQuery) -> Result<impl IntoResponse> {
    let page = cluster.find(RUNNING).after(after.unwrap_or_default()).page(20).await.map_err(failed)?;
    let names: Vec<_> = page.grains.iter().map(AuctionClient::grain_name).collect();
    Ok(Json(serde_json::json!({ "names": names, "next": page.next })))
}

async fn show(cluster: Cluster, Path(name): Path<String>, RawQuery(below): RawQuery) -> Result<Json<Lot>> {
    let below = below.and_then(|cents| cents.parse().ok()).unwrap_or(i64::MAX);
    Ok(Json(AuctionClient::new(&cluster, name).idempotent().show(below).await.map_err(failed)?))
}

async fn open(cluster: Cluster, Path(name): Path<String>, Json(seconds): Json<u32>) -> Result<()> {
    AuctionClient::new(&cluster, name).open(seconds).await.map_err(failed)
}

async fn bid(cluster: Cluster, Path((name, key)): Path<(String, String)>, Json(bid): Json<Bid>) -> Result<()> {
    AuctionClient::new(&cluster, name).once(key).bid(bid).await.map_err(failed)
}

async fn watch(cluster: Cluster, Path(name): Path<String>) -> Result<impl IntoResponse> {
    Ok(Sse::new(cluster.subscribe(name).await.map_err(failed)?.map_ok(|lot: String| Event::default().data(lot))))
}

fn failed(error: impl Into<GrainError>) -> axum::response::ErrorResponse {
    let GrainError { code, message, .. } = error.into();
    let is_rejected = matches!(code, ErrorCode::FailedPrecondition | ErrorCode::InvalidArgument);
    (if is_rejected { StatusCode::CONFLICT } else { StatusCode::SERVICE_UNAVAILABLE }, message).into()
}
