//! One stream of small items from another process, compared with tonic's server streaming.
//!
//! The baseline is tonic's generated server for the health service, whose `Watch` yields the same items. Each item has
//! one number, and is ready immediately. A stream has `ITEMS` (2,000,000) items, and the reader checks each of them.
//!
//! | `ONLY` | the stream |
//! | --- | --- |
//! | `struct grain` | of a struct grain, read by a client; this also selects the next row |
//! | `ten fields` | the same with a tenth as many items, each an order, which tonic sends as protobuf |
//! | `proto grain` | of a grain with protobuf messages, as generated for a `.proto` service, read by a client |
//! | `gRPC` | of that grain, read by a tonic client from a gateway on the grain's member |
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::fmt::Debug;
use std::future::{Ready, ready};
use std::time::Instant;

use axum::response::IntoResponse;
use axum::routing::post;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use gristmill::{ClusterActor, ClusterConfig, GrainError, Kind, ProtoService};
use gristmill_benches::{Order, OtherProcess, argument, repetitions, report, run, say, setting, wanted};
use gristmill_grpc::Gateway;
use tonic::server::{Grpc, ServerStreamingService};
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest as Question, HealthCheckResponse as Answer};
use tonic_prost::ProstCodec;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ORDERS_PATH: &str = "/bench.Orders/Watch";

#[derive(Default, Clone)]
struct Ticker;

#[gristmill::value]
struct Tick {
    status: i32,
}

#[gristmill::grain(memory)]
impl Ticker {
    fn watch(&self, items: i32) -> impl Stream<Item = Tick> {
        stream::iter((0..items).map(|status| Tick { status }))
    }

    fn orders(&self, items: i32) -> impl Stream<Item = Order> {
        stream::iter((0..i64::from(items)).map(Order::new))
    }
}

#[gristmill::grain]
trait Checker {
    async fn watch(&mut self, question: Question)
    -> Result<impl Stream<Item = Result<Answer, GrainError>>, GrainError>;
}

impl ProtoService for CheckerClient {
    const SERVICE: &str = "bench.grains.Checker";
    const METHODS: &[(&str, &str, bool)] = &[];
    const STREAMING_METHODS: &[(&str, &str, bool)] = &[("Watch", "watch", false)];
    const DESCRIPTORS: &[u8] = &[];
}

struct Counter;

/// The question is the number of items.
fn answers<E>(question: Question) -> impl Stream<Item = Result<Answer, E>> {
    stream::iter((0..question.service.parse().unwrap()).map(|status| Ok(Answer { status })))
}

impl Checker for Counter {
    async fn watch(
        &mut self,
        question: Question,
    ) -> Result<impl Stream<Item = Result<Answer, GrainError>> + 'static, GrainError> {
        Ok(answers(question))
    }
}

#[tonic::async_trait]
impl Health for Counter {
    type WatchStream = BoxStream<'static, Result<Answer, Status>>;

    async fn check(&self, _: Request<Question>) -> Result<Response<Answer>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn watch(&self, question: Request<Question>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(answers(question.into_inner()).boxed()))
    }
}

/// The baseline of the stream of orders.
struct Orders;

impl ServerStreamingService<Question> for Orders {
    type Response = Order;
    type ResponseStream = BoxStream<'static, Result<Order, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, question: Request<Question>) -> Self::Future {
        let items: i64 = question.into_inner().service.parse().unwrap();
        ready(Ok(Response::new(stream::iter((0..items).map(Order::new).map(Ok)).boxed())))
    }
}

/// Does what tonic generates for a streaming method.
async fn serve_orders(request: axum::extract::Request) -> impl IntoResponse {
    Grpc::new(ProstCodec::<Order, Question>::default()).server_streaming(Orders, request).await
}

/// Prints its gRPC address and the address of its node.
async fn serve(role: String) {
    let (routes, node) = if role == "bare" {
        let health = Routes::new(HealthServer::new(Counter)).into_axum_router();
        (Routes::from(health.route(ORDERS_PATH, post(serve_orders))), String::new())
    } else {
        let config = ClusterConfig::builder("bench").kind(Kind::of::<Ticker>()).kind(Counter::kind(|| Counter));
        let (_, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        (Gateway::new(&context).service::<CheckerClient>().routes().unwrap(), context.address().to_string())
    };
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap().with_nodelay(Some(true));
    say(format_args!("http://{},{node}", incoming.local_addr().unwrap()));
    Server::builder().add_routes(routes).serve_with_incoming(incoming).await.unwrap();
}

fn question(items: i32) -> Question {
    Question { service: items.to_string() }
}

async fn open<T: prost::Message + Default + 'static>(channel: &Channel, path: &str, items: i32) -> Streaming<T> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    let mut request = Request::new(question(items));
    request.metadata_mut().insert("grain", 0.into());
    client.ready().await.unwrap();
    let answers = client.server_streaming(request, path.parse().unwrap(), ProstCodec::default());
    answers.await.unwrap().into_inner()
}

/// Opens a stream, reads it to its end, and returns the items per second.
async fn read<T, E: Debug>(
    items: i32,
    open: impl Future<Output: Stream<Item = Result<T, E>> + Unpin>,
    number: impl Fn(T) -> i32,
) -> f64 {
    let began = Instant::now();
    let mut count = 0;
    let mut stream = open.await;
    while let Some(item) = stream.next().await {
        assert_eq!(number(item.unwrap()), count);
        count += 1;
    }
    assert_eq!(count, items);
    f64::from(count) / began.elapsed().as_secs_f64()
}

/// Measures a case and tonic alternately, after a round that warms both up.
async fn compare<F, G>(case: &str, measure: impl Fn() -> F, baseline: &str, tonic: impl Fn() -> G)
where
    F: Future<Output = f64>,
    G: Future<Output = f64>,
{
    if !wanted(case) {
        return;
    }
    let mut rounds = Vec::new();
    for _ in 0..=repetitions() {
        rounds.push((measure().await, tonic().await));
    }
    let column = |of: fn(&(f64, f64)) -> f64| rounds.iter().skip(1).map(of).collect();
    report(case, "stream throughput", "items/s", column(|round| round.0));
    report(baseline, "stream throughput", "items/s", column(|round| round.1));
    report(case, "stream throughput relative to tonic", "times", column(|round| round.0 / round.1));
}

async fn measure() {
    let items: i32 = setting("ITEMS", 2_000_000).try_into().unwrap();
    let bare = OtherProcess::start("bare");
    let member = OtherProcess::start("member");
    let [to_bare, to_member] = [&bare, &member]
        .map(|server| Channel::from_shared(server.said.split_once(',').unwrap().0.to_owned()).unwrap().connect_lazy());
    let config = ClusterConfig::builder("bench").seeds([member.said.split_once(',').unwrap().1]);
    let (_client, context) = ClusterActor::start_client(config.build().unwrap()).await.unwrap();
    let ticker = TickerClient::new(&context, "0");
    let checker = CheckerClient::new(&context, "0");

    let status = |answer: Answer| answer.status;
    let tonic = || read(items, open(&to_bare, "/grpc.health.v1.Health/Watch", items), status);
    let ticks = || read(items, async { ticker.watch(items).await.unwrap() }, |tick: Tick| tick.status);
    compare("struct grain", ticks, "tonic", tonic).await;
    let fewer = items / 10;
    let cents = |order: Order| i32::try_from(order.cents).unwrap();
    let orders = || read(fewer, async { ticker.orders(fewer).await.unwrap() }, cents);
    let tonic_orders = || read(fewer, open(&to_bare, ORDERS_PATH, fewer), cents);
    compare("struct grain with ten fields", orders, "tonic with ten fields", tonic_orders).await;
    let answers = || read(items, async { checker.watch(question(items)).await.unwrap() }, status);
    compare("proto grain", answers, "tonic", tonic).await;
    let forwarded = || read(items, open(&to_member, "/bench.grains.Checker/Watch", items), status);
    compare("gRPC on the member", forwarded, "tonic", tonic).await;
}

fn main() {
    match argument() {
        Some(role) => run(serve(role)),
        None => run(measure()),
    }
}
