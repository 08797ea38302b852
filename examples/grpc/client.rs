//! The same calls as in `client.go` and `client.py`, and a request to the reflection service.

use std::time::Duration;

use gristmill::prost::Message as _;
use gristmill::prost_types::FileDescriptorProto;
use tonic::Request;
use tonic::transport::Channel;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::generated::{Amount, Total};
use crate::{CALLS, Failure};

pub(crate) async fn run(endpoints: &[String]) -> Result<(), Failure> {
    let connect = |endpoint| Channel::from_shared(format!("http://{endpoint}")).map(|it| it.connect_lazy());
    let mut channels = endpoints.iter().map(connect).collect::<Result<Vec<_>, _>>()?;
    assert_eq!(file_of(channels.first().ok_or("no endpoint")?, "example.Tally").await?, "tally.proto");
    for number in (1..=CALLS).flat_map(|number| [number; 2]) {
        while let Err(error) = add(channels.first().ok_or("no endpoint")?, number).await {
            println!("call {number} fails over to the next member: {error}");
            channels.rotate_left(1);
        }
    }
    Ok(())
}

async fn add(channel: &Channel, number: i64) -> Result<(), Failure> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    let mut request = Request::new(Amount { value: 1 });
    request.metadata_mut().insert("grain", "votes".parse()?);
    request.metadata_mut().insert("user", "alice".parse()?);
    request.metadata_mut().insert("once", number.into());
    request.set_timeout(Duration::from_secs(10));
    client.ready().await?;
    let total =
        client.unary::<_, Total, _>(request, "/example.Tally/Add".parse()?, tonic_prost::ProstCodec::default()).await?;
    assert_eq!(total.get_ref().sum, number);
    Ok(())
}

async fn file_of(channel: &Channel, symbol: &str) -> Result<String, Failure> {
    let request = Some(MessageRequest::FileContainingSymbol(symbol.into()));
    let requests =
        futures_util::stream::iter([ServerReflectionRequest { host: String::new(), message_request: request }]);
    let mut answers = ServerReflectionClient::new(channel.clone()).server_reflection_info(requests).await?;
    match answers.get_mut().message().await?.and_then(|answer| answer.message_response) {
        Some(MessageResponse::FileDescriptorResponse(files)) => {
            Ok(FileDescriptorProto::decode(&**files.file_descriptor_proto.first().ok_or("no file")?)?.name().into())
        }
        other => Err(format!("reflection answers {other:?}").into()),
    }
}
