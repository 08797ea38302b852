//! Serves two grains and `/openapi.json` on a free port of the loopback interface, and prints the URL. `.ci/http` tests
//! it with a generated client and with Schemathesis.
//! ```text
//! $ cargo run -p gristmill-http --example http_bank
//! ```

mod grains;

use axum::Json;
use axum::routing::get;
use gristmill::Kind;
use gristmill_http::Api;
use gristmill_testkit::TestCluster;
use tokio::net::TcpListener;

use crate::grains::{Account, Card};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::builder().kind(Kind::of::<Account>()).kind(Kind::of::<Card>()).start().await;
    let api = Api::new()
        .grain::<Account>(["deposit", "withdraw", "close", "balance", "search", "statement", "watch"])?
        .grain::<Card>(["block", "owner"])?;
    let document = Json(api.openapi("Bank", "1.0"));
    let app = api.router(cluster.member(0).context()).route("/openapi.json", get(document));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, app).await?)
}
