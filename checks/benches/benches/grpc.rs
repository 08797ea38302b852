//! 1,000 grains behind gRPC, served by their member and by a gateway client, compared with a plain tonic handler.
//!
//! The baseline is tonic's generated server for the health service, with a method that replies immediately. All cases
//! get the same 64-byte message and the same metadata, over four connections from this process.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use gristmill::{ClusterActor, ClusterConfig, GrainError, ProtoService};
use gristmill_benches::{IN_FLIGHT, OtherProcess, PAYLOAD, argument, compare_calls, run, say, start_member};
use gristmill_grpc::Gateway;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest as Question, HealthCheckResponse as Answer};

#[gristmill::grain]
trait Checker {
    async fn check(&mut self, question: Question) -> Result<Answer, GrainError>;
}

impl ProtoService for CheckerClient {
    const SERVICE: &str = "bench.grains.Checker";
    const METHODS: &[(&str, &str, bool)] = &[("Check", "check", false)];
    const DESCRIPTORS: &[u8] = &[];
}

struct Yes;

impl Checker for Yes {
    async fn check(&mut self, _: Question) -> Result<Answer, GrainError> {
        Ok(Answer { status: 1 })
    }
}

#[tonic::async_trait]
impl Health for Yes {
    type WatchStream = futures_util::stream::Empty<Result<Answer, Status>>;

    async fn check(&self, _: Request<Question>) -> Result<Response<Answer>, Status> {
        Ok(Response::new(Answer { status: 1 }))
    }

    async fn watch(&self, _: Request<Question>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented(""))
    }
}

/// Prints its gRPC address and the address of its node.
async fn serve(role: String) {
    let context = match &*role {
        "bare" => None,
        "member" => Some(start_member(Yes::kind(|| Yes), "127.0.0.1:0", &[]).await.1),
        seed => Some(
            ClusterActor::start_client(ClusterConfig::builder("bench").seeds([seed]).build().unwrap()).await.unwrap().1,
        ),
    };
    let routes = match &context {
        Some(context) => Gateway::new(context).service::<CheckerClient>().routes().unwrap(),
        None => Routes::new(HealthServer::new(Yes)),
    };
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap().with_nodelay(Some(true));
    say(format_args!(
        "http://{},{}",
        incoming.local_addr().unwrap(),
        context.as_ref().map_or("", |it| it.address().as_str())
    ));
    Server::builder().add_routes(routes).serve_with_incoming(incoming).await.unwrap();
}

async fn call(channel: Channel, path: &'static str, grain: usize) {
    let mut client = tonic::client::Grpc::new(channel);
    let mut request = Request::new(Question { service: "x".repeat(PAYLOAD) });
    request.metadata_mut().insert("grain", grain.into());
    client.ready().await.unwrap();
    let answer = client.unary::<_, Answer, _>(request, path.parse().unwrap(), tonic_prost::ProstCodec::default());
    assert_eq!(answer.await.unwrap().get_ref().status, 1);
}

async fn compare() {
    let bare = OtherProcess::start("bare");
    let member = OtherProcess::start("member");
    let gateway = OtherProcess::start(member.said.split_once(',').unwrap().1);
    let callers = |server: &OtherProcess, path| {
        let endpoint = Channel::from_shared(server.said.split_once(',').unwrap().0.to_owned()).unwrap();
        let channels = [(); 4].map(|()| endpoint.connect_lazy());
        move |task: usize| {
            let channel = channels[task % 4].clone();
            let mut grains = (task * 31..).step_by(7);
            move || call(channel.clone(), path, grains.next().unwrap() % 1_000)
        }
    };
    for (case, server) in [("on the member", &member), ("on a gateway", &gateway)] {
        let grains = (case, callers(server, "/bench.grains.Checker/Check"));
        compare_calls(&IN_FLIGHT, grains, ("bare handler", callers(&bare, "/grpc.health.v1.Health/Check"))).await;
    }
}

fn main() {
    match argument() {
        Some(role) => run(serve(role)),
        None => run(compare()),
    }
}
