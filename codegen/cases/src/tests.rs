mod streams;

use gristmill::prost::Message;
use gristmill::prost_types::FileDescriptorSet;
use gristmill::{ClusterActor, ClusterConfig, GrainClient, GrainContext, GrainError, ProtoService};

use crate::packages::hello::{v1, v2};
use crate::packages::names::r#type as names;
use crate::packages::{GClient, stock};

struct Casual;

impl v1::Greeter for Casual {
    async fn greet(&mut self, guest: v1::Name, _: &GrainContext) -> Result<v1::Name, GrainError> {
        Ok(v1::Name { name: format!("Hi {}", guest.name) })
    }
}

struct Formal;

impl v2::Greeter for Formal {
    async fn greet(&mut self, guest: v2::Name, _: &GrainContext) -> Result<v1::Name, GrainError> {
        Ok(v1::Name { name: format!("Dear {} {}", guest.title, guest.name) })
    }

    async fn receive_(&mut self, _: &GrainContext) -> Result<String, GrainError> {
        Ok("receive".into())
    }

    async fn r#type(&mut self, _: &GrainContext) -> Result<String, GrainError> {
        Ok("type".into())
    }
}

#[tokio::test]
async fn two_greeters_answer_on_one_member() {
    let config = ClusterConfig::builder("hello").kind(v1::Greeter::kind(|| Casual)).kind(v2::Greeter::kind(|| Formal));
    let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let first = v1::GreeterClient::new(&context, "door");
    let second = v2::GreeterClient::new(&context, "door");
    assert_eq!(first.greet(v1::Name { name: "Ada".into() }).await.unwrap().name, "Hi Ada");
    assert_eq!(second.greet(v2::Name { title: "Dr".into(), name: "Ada".into() }).await.unwrap().name, "Dear Dr Ada");
    assert_eq!(second.receive_().await.unwrap(), "receive");
    assert_eq!(second.r#type().await.unwrap(), "type");
}

#[test]
fn methods_have_their_names_on_the_wire() {
    let methods = [("Greet", "greet", true), ("Receive", "receive_", false), ("Type", "r#type", false)];
    assert_eq!(v2::GreeterClient::METHODS, methods);
    assert_eq!((<Formal as v2::Greeter>::RECEIVE, <Formal as v2::Greeter>::R_TYPE), ("receive_", "r#type"));
}

#[test]
fn renamed_types_keep_their_kinds() {
    assert_eq!(names::AccountGrainClient::KIND, "account");
    assert_eq!(names::OuterServiceClient::KIND, "outer");
    assert_eq!((names::ShopGrainClient::KIND, names::ShopClientClient::KIND), ("shop", "shop_client"));
}

#[test]
fn each_compilation_has_its_descriptors() {
    let has =
        |encoded: &[u8], name| FileDescriptorSet::decode(encoded).unwrap().file.iter().any(|of| of.name() == name);
    assert_eq!((v2::GreeterClient::SERVICE, GClient::SERVICE), ("hello.v2.Greeter", "G"));
    assert!(has(v2::GreeterClient::DESCRIPTORS, "hello/v2/greeter.proto"));
    assert!(has(v2::GreeterClient::DESCRIPTORS, "google/protobuf/timestamp.proto"));
    assert!(has(GClient::DESCRIPTORS, "no_package.proto"));
}

#[test]
fn editions_send_an_explicit_zero() {
    assert_eq!(stock::Count { explicit: Some(0), implicit: 0, ..Default::default() }.encode_to_vec(), [8, 0]);
}
