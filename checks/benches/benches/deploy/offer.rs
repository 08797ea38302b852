//! Probes a member's protocol version with the first two frames of the handshake in `proto/remote.proto`.

use std::io::{Read, Write};
use std::net::TcpStream;

use prost::Message;

use crate::node::{CLUSTER, TIMEOUT};

/// Returns the newest protocol of the member, and whether it continues with TLS.
pub(crate) fn offer(address: &str) -> (u32, bool) {
    let cluster_name = CLUSTER.to_owned();
    let member_id = "1".repeat(32);
    let request = Request { cluster_name, member_id, min_version: 4, max_version: u32::MAX, nonce: vec![1; 16] };
    let frame = Frame { request: Some(request), challenge: None }.encode_to_vec();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    let challenge = Frame::decode(&*frame).unwrap().challenge.expect("the member has refused the handshake");
    (challenge.version, challenge.proof.is_empty())
}

#[derive(Message)]
struct Frame {
    #[prost(message, optional, tag = "2")]
    request: Option<Request>,
    #[prost(message, optional, tag = "100")]
    challenge: Option<Challenge>,
}

#[derive(Message)]
struct Request {
    #[prost(string, tag = "100")]
    cluster_name: String,
    #[prost(string, tag = "101")]
    member_id: String,
    #[prost(uint32, tag = "103")]
    min_version: u32,
    #[prost(uint32, tag = "104")]
    max_version: u32,
    #[prost(bytes = "vec", tag = "106")]
    nonce: Vec<u8>,
}

#[derive(Message)]
struct Challenge {
    /// Empty if TLS follows.
    #[prost(bytes = "vec", tag = "2")]
    proof: Vec<u8>,
    #[prost(uint32, tag = "5")]
    version: u32,
}
