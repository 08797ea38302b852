//! A server-streaming method of a `.proto` service, behind the gRPC gateway with metadata.

use axum::http::Request;
use futures_util::{Stream, stream};
use gristmill::calls::MetadataKey;
use gristmill::{GrainContext, GrainError};
use gristmill_grpc::Gateway;
use gristmill_testkit::TestCluster;

use crate::send;

include!(concat!(env!("OUT_DIR"), "/0.1.2/feed.rs"));

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");
const REGION: MetadataKey<String> = MetadataKey::new("region");

struct Echo;

impl Feed for Echo {
    async fn watch(
        &mut self,
        line: Line,
        context: &GrainContext,
    ) -> Result<impl Stream<Item = Result<Line, GrainError>> + 'static, GrainError> {
        let texts = [line.text, context.metadata(TENANT).unwrap(), context.metadata(REGION).unwrap()];
        Ok(stream::iter(texts.map(|text| Ok(Line { text }))))
    }
}

#[tokio::test(start_paused = true)]
async fn gateway_streams_with_metadata() {
    let cluster = TestCluster::builder().kind(Echo::kind(|| Echo)).start().await;
    let gateway = Gateway::new(cluster.member(0).context()).service::<FeedClient>();
    let routes = gateway.header(TENANT, "x-tenant").metadata(REGION, |_| Some("c".into())).routes().unwrap();
    let request = Request::post("/feed.Feed/Watch").header("content-type", "application/grpc");
    let request = request.header("grain", "news").header("x-tenant", "b");
    // Each gRPC frame has a flag, a length of four bytes, and a `Line`.
    let (_, frames) = send(&routes.into_axum_router(), request, "\0\0\0\0\x03\n\x01a").await;
    assert_eq!(frames, "\0\0\0\0\x03\n\x01a\0\0\0\0\x03\n\x01b\0\0\0\0\x03\n\x01c");
}
