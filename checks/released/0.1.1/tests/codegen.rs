//! The code that `gristmill_build::Builder` generates in `build.rs`, and the gRPC gateway for it.

use bytes::Bytes;
use gristmill::{GrainClient, GrainContext, GrainError, ProtoService, Turn};
use gristmill_build::{Builder, Error};
use gristmill_grpc::{Gateway, GatewayError};
use gristmill_testkit::TestCluster;
use prost::Message;

use self::depot::v1::{Depot, DepotClient, DepotGrainClient, Parcel, Receipt};
use crate::Folder;

include!(concat!(env!("OUT_DIR"), "/0.1.1/all-packages.rs"));

#[derive(Default)]
struct Hall(u64);

impl Depot for Hall {
    async fn store(&mut self, parcel: Parcel, _: &Turn) -> Result<Receipt, GrainError> {
        self.0 += parcel.content.len() as u64;
        Ok(Receipt { number: self.0 })
    }

    async fn new_(&mut self, _: Parcel, _: &GrainContext) -> Result<Receipt, GrainError> {
        Ok(Receipt { number: 0 })
    }

    async fn describe(&mut self, _: DepotClient, _: &GrainContext) -> Result<Receipt, GrainError> {
        Ok(Receipt { number: self.0 })
    }
}

#[tokio::test(start_paused = true)]
async fn builder_options_shape_the_generated_code() {
    let cluster = TestCluster::builder().kind(Hall::kind(Hall::default)).start().await;
    let depot = DepotGrainClient::new(cluster.member(0).context(), "a");
    let parcel = Parcel { content: Bytes::from("tea"), packed: Some(gristmill::prost_types::Timestamp::default()) };
    for _ in 0..2 {
        assert_eq!(depot.once("key").store(parcel.clone()).await, Ok(Receipt { number: 3 }));
    }
    assert_eq!(depot.new_(parcel).await, Ok(Receipt { number: 0 }));
    assert_eq!((DepotGrainClient::KIND, DepotGrainClient::SERVICE), ("depot_v1", "depot.v1.Depot"));
    let files = prost_types::FileDescriptorSet::decode(DepotGrainClient::DESCRIPTORS).unwrap().file;
    assert!(files.iter().any(|file| file.package() == "depot.v1"));
}

#[tokio::test(start_paused = true)]
async fn gateway_serves_each_service_once() {
    let cluster = TestCluster::builder().start().await;
    let gateway = || -> Gateway { Gateway::new(cluster.member(0).context()).service::<DepotGrainClient>() };
    let routes: Result<tonic::service::Routes, GatewayError> = gateway().message_limit(1_usize << 20).routes();
    assert!(routes.is_ok());
    let twice = gateway().service::<DepotGrainClient>().routes();
    assert!(matches!(twice, Err(GatewayError::Ambiguous("depot.v1.Depot", "depot.v1.Depot"))));
    let _ = [GatewayError::Reserved("name"), GatewayError::Descriptors(String::new())];
}

#[test]
fn builder_rejects_an_unknown_service() {
    let folder = Folder::new("builder");
    let builder = Builder::default().out_dir(&folder.0).kind("depot.v1.Missing", "missing");
    match builder.compile(&[concat!(env!("CARGO_MANIFEST_DIR"), "/0.1.1/tests/depot.proto")]) {
        Err(Error::Unknown { name, known }) => {
            assert_eq!((&*name, known), ("depot.v1.Missing", vec!["depot.v1.Depot".into()]))
        }
        Err(Error::Unsupported { problem, remedy }) => panic!("{}: {}", problem as String, remedy as &'static str),
        other => panic!("{other:?}"),
    }
}
