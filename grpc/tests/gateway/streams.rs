//! Server streaming. Except for the test of flow control, the client calls the routes directly, and time is paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::prost::Message;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, ErrorCode, GrainError, MemoryNetwork, ProtoService, Shutdown,
};
use gristmill_grpc::Gateway;
use gristmill_support::wait::Wait;
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::{Body as HttpBody, Bytes, StdError};
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Status, Streaming};

use crate::summary;

#[gristmill::grain]
trait Feed {
    /// Yields the numbers below `count`.
    async fn count(&self, count: u32) -> Result<impl Stream<Item = Result<u32, GrainError>>, GrainError>;
    /// Yields one number, and then an error with this code.
    async fn fail(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>>, GrainError>;
    /// Yields the number of streams that it has opened, and then nothing.
    async fn idle(&mut self) -> Result<impl Stream<Item = Result<u32, GrainError>>, GrainError>;
    /// Yields blocks of 1 KiB without end.
    async fn flood(&self) -> Result<impl Stream<Item = Result<Vec<u8>, GrainError>>, GrainError>;
}

impl ProtoService for FeedClient {
    const SERVICE: &str = "test.Feed";
    const METHODS: &[(&str, &str, bool)] = &[];
    const STREAMING_METHODS: &[(&str, &str, bool)] = &[
        ("Count", "count", true),
        ("Fail", "fail", false),
        ("Idle", "idle", false),
        ("Watch", "idle", true),
        ("Flood", "flood", false),
        ("Missing", "missing", false),
    ];
    const DESCRIPTORS: &[u8] = &[];
}

struct Source {
    opened: u32,
    /// Each open stream of `idle` and `flood` has a strong reference. The value is the number of blocks.
    blocks: std::sync::Weak<AtomicUsize>,
}

impl Feed for Source {
    async fn count(&self, count: u32) -> Result<impl Stream<Item = Result<u32, GrainError>> + 'static, GrainError> {
        match count {
            0 => Err(GrainError::new(ErrorCode::NotFound, "nothing to count")),
            _ => Ok(stream::iter((0..count).map(Ok))),
        }
    }

    async fn fail(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>> + 'static, GrainError> {
        Ok(stream::iter([Ok(1), Err(GrainError::new(code.into(), "failed").with("after", "1"))]))
    }

    async fn idle(&mut self) -> Result<impl Stream<Item = Result<u32, GrainError>> + 'static, GrainError> {
        self.opened += 1;
        let open = self.blocks.upgrade().unwrap();
        Ok(stream::iter([Ok(self.opened)]).chain(stream::pending()).inspect(move |_| _ = &open))
    }

    async fn flood(&self) -> Result<impl Stream<Item = Result<Vec<u8>, GrainError>> + 'static, GrainError> {
        let blocks = self.blocks.upgrade().unwrap();
        Ok(stream::repeat_with(move || Ok(vec![blocks.fetch_add(1, Ordering::Relaxed) as u8; 1_024])))
    }
}

/// A gateway on a client, and the member that hosts its grains.
struct Setup {
    routes: Routes,
    blocks: Arc<AtomicUsize>,
    context: ClusterContext,
    member: Cluster,
    client: Cluster,
}

impl Setup {
    async fn start() -> Self {
        let network = MemoryNetwork::new();
        let blocks = Arc::default();
        let config = |host| ClusterConfig::builder("test").network(Arc::new(network.host(host)));
        let weak = Arc::downgrade(&blocks);
        let member = config("a").listen("a:7").kind(Source::kind(move || Source { opened: 0, blocks: weak.clone() }));
        let (member, _) = ClusterActor::start_member(member.build().unwrap()).await.unwrap();
        let (client, context) = ClusterActor::start_client(config("b").seeds(["a:7"]).build().unwrap()).await.unwrap();
        let routes = Gateway::new(&context).service::<FeedClient>().routes().unwrap();
        Self { routes, blocks, context, member, client }
    }

    async fn open(
        &self,
        method: &str,
        metadata: &[(&str, &str)],
        message: impl Message + 'static,
    ) -> Result<Streaming<u32>, Status> {
        open(self.routes.clone(), &format!("/test.Feed/{method}"), metadata, message).await
    }

    /// Waits until the grain has dropped its streams, which has to happen before they would expire.
    async fn closed(&self) {
        Wait::up_to(Duration::from_secs(20))
            .until("the stream is closed", async || Arc::strong_count(&self.blocks) == 1)
            .await;
    }
}

/// Opens a stream of the grain `a`.
pub(crate) async fn open<S, R>(
    service: S,
    path: &str,
    metadata: &[(&str, &str)],
    message: impl Message + 'static,
) -> Result<Streaming<R>, Status>
where
    S: GrpcService<Body, ResponseBody: HttpBody<Data = Bytes, Error: Into<StdError>> + Send + 'static>,
    R: Message + Default + 'static,
{
    let mut client = Grpc::new(service);
    let mut request = Request::new(message);
    let metadata = metadata.iter().chain(&[("grain", "a")]);
    *request.metadata_mut() = MetadataMap::from_headers(
        metadata.map(|(key, value)| (key.parse().unwrap(), value.as_bytes().try_into().unwrap())).collect(),
    );
    assert!(client.ready().await.is_ok());
    Ok(client.server_streaming(request, path.parse().unwrap(), tonic_prost::ProstCodec::default()).await?.into_inner())
}

#[tokio::test(start_paused = true)]
async fn a_stream_arrives_in_order_and_ends_with_ok() {
    let setup = Setup::start().await;
    let items: Vec<_> = setup.open("Count", &[], 3_000_u32).await.unwrap().map(Result::unwrap).collect().await;
    assert!(items.into_iter().eq(0..3_000));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_cannot_begin_fails_like_a_unary_call() {
    let setup = Setup::start().await;
    assert_eq!(summary(setup.open("Count", &[], 0_u32).await), "NotFound yes yes");
    assert_eq!(summary(setup.open("Count", &[("grain", "b")], 1_u32).await), "InvalidArgument no yes");
    assert_eq!(summary(setup.open("Count", &[("grpc-timeout", "0n")], 1_u32).await), "DeadlineExceeded no yes");
    assert_eq!(summary(setup.open("Missing", &[], ()).await), "Unimplemented no yes");
}

#[tokio::test(start_paused = true)]
async fn an_error_item_is_the_status_of_the_stream() {
    let setup = Setup::start().await;
    for (code, expected) in [
        ("NOT_FOUND", "NotFound yes no"),
        ("SOLD_OUT", "FailedPrecondition yes no"),
        ("UNAVAILABLE", "Unavailable yes no"),
    ] {
        let mut items = setup.open("Fail", &[], code.to_owned()).await.unwrap();
        assert_eq!(items.message().await.unwrap(), Some(1));
        let status = items.message().await.unwrap_err();
        assert_eq!(status.metadata().get("grain-code").unwrap(), code);
        assert_eq!(status.metadata().get_bin("grain-detail-bin").unwrap().to_bytes().unwrap(), "after=1");
        assert_eq!(summary::<()>(Err(status)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_covers_the_whole_stream() {
    let setup = Setup::start().await;
    let begun = Instant::now();
    let mut items = setup.open("Idle", &[("grpc-timeout", "100S")], ()).await.unwrap();
    assert_eq!(items.message().await.unwrap(), Some(1));
    assert_eq!(summary(items.message().await), "DeadlineExceeded yes no");
    assert_eq!(begun.elapsed().as_secs(), 99);
    setup.closed().await;
}

#[tokio::test(start_paused = true)]
async fn the_timeout_ends_a_stream_that_is_always_ready() {
    let setup = Setup::start().await;
    let mut items = setup.open("Count", &[("grpc-timeout", "1S")], u32::MAX).await.unwrap();
    assert_eq!(items.message().await.unwrap(), Some(0));
    sleep(Duration::from_secs(1)).await;
    // Only what the client has already received comes before the status.
    let last = items.take(20_000).collect::<Vec<_>>().await.pop().unwrap();
    assert_eq!(summary(last), "DeadlineExceeded yes yes");
}

#[tokio::test(start_paused = true)]
async fn a_stream_without_a_timeout_stays_open() {
    let setup = Setup::start().await;
    let mut items = setup.open("Idle", &[], ()).await.unwrap();
    assert_eq!(items.message().await.unwrap(), Some(1));
    timeout(Duration::from_secs(120), items.message()).await.unwrap_err();
    drop(items);
    setup.closed().await;
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_stream_can_be_opened_again() {
    let setup = Setup::start().await;
    for (method, expected) in [("Idle", "Unavailable yes no"), ("Watch", "Unavailable yes yes")] {
        let mut items = setup.open(method, &[], ()).await.unwrap();
        assert_eq!(items.message().await.unwrap(), Some(1));
        setup.context.grain(("feed", "a")).deactivate().await.unwrap();
        let status = items.message().await.unwrap_err();
        assert!(status.message().contains("again"), "{status}");
        assert_eq!(summary::<()>(Err(status)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_unavailable_when_either_node_stops() {
    for (is_member, how) in [
        (true, Shutdown::immediate()),
        (false, Shutdown::immediate()),
        (false, Shutdown::graceful(Duration::from_secs(5))),
    ] {
        let setup = Setup::start().await;
        let mut items = setup.open("Watch", &[], ()).await.unwrap();
        assert_eq!(items.message().await.unwrap(), Some(1));
        if is_member { setup.member } else { setup.client }.shutdown(how).await.unwrap();
        let end = timeout(Duration::from_secs(120), items.message()).await.unwrap();
        assert_eq!(summary(end), "Unavailable yes yes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_ignores_an_idempotency_key() {
    let setup = Setup::start().await;
    for opened in [1, 2] {
        let mut items = setup.open("Idle", &[("once", "key"), ("grpc-timeout", "1S")], ()).await.unwrap();
        assert_eq!(items.message().await.unwrap(), Some(opened));
        assert_eq!(summary(items.message().await), "DeadlineExceeded yes no");
    }
}

#[tokio::test]
async fn flow_control_and_cancellation_reach_the_grain() {
    /// Several times the buffers of HTTP/2 and the batches between the nodes.
    const MAX_BUFFERED_BLOCKS: usize = 4_000;

    let setup = Setup::start().await;
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let channel = Channel::from_shared(format!("http://{}", incoming.local_addr().unwrap())).unwrap();
    tokio::spawn(Server::builder().add_routes(setup.routes.clone()).serve_with_incoming(incoming));
    let channel = channel.initial_stream_window_size(256 * 1_024).connect().await.unwrap();
    let mut items: Streaming<Vec<u8>> = open(channel.clone(), "/test.Feed/Flood", &[], ()).await.unwrap();

    let mut before = 0;
    loop {
        sleep(Duration::from_millis(100)).await;
        let blocks = setup.blocks.load(Ordering::Relaxed);
        assert!(blocks < MAX_BUFFERED_BLOCKS, "{blocks} blocks were produced for a client that does not read");
        if blocks > 0 && blocks == before {
            break;
        }
        before = blocks;
    }
    for block in 0..MAX_BUFFERED_BLOCKS {
        assert_eq!(items.message().await.unwrap().unwrap().first(), Some(&(block as u8)));
    }
    drop(items);
    setup.closed().await;
}
