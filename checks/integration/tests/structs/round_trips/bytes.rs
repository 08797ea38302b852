//! Binary data, and the size limits.

use gristmill::calls::Blob;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::{becomes, builder, stored};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Upload {
    numbers: Vec<u8>,
    blob: Blob,
}

#[gristmill::grain]
impl Upload {
    fn send(&mut self, turn: &Turn<Self>, numbers: Vec<u8>, blob: Blob) {
        turn.send(turn.me().store(numbers, blob));
    }

    fn store(&mut self, numbers: Vec<u8>, blob: Blob) {
        *self = Self { numbers, blob };
    }

    fn blob(&self) -> Blob {
        self.blob.clone()
    }
}

fn data(length: usize) -> Vec<u8> {
    (0..=u8::MAX).cycle().take(length).collect()
}

#[tokio::test(start_paused = true)]
async fn blob_is_a_third_larger_than_its_data() {
    let cluster = builder().kind(Kind::of::<Upload>()).start().await;
    let upload = UploadClient::new(cluster.member(0).context(), "a");
    let blob = Blob::from(data(48_000));
    upload.send(Vec::new(), blob.clone()).await.unwrap();
    becomes(async || upload.blob().await.unwrap(), blob.clone()).await;

    upload.as_ref().deactivate().await.unwrap();
    assert_eq!(upload.blob().await.unwrap(), blob);
    let json = stored(&cluster, "upload", "a").await.unwrap();
    assert_eq!(json.len(), 64_000 + r#"{"numbers":[],"blob":""}"#.len());
}

#[tokio::test(start_paused = true)]
async fn size_errors_name_blob() {
    let cluster = builder().kind(Kind::of::<Upload>()).start().await;
    let context = cluster.member(0).context();
    let upload = UploadClient::new(context, "a");
    let durable_call = upload.send(data(20_000), Blob::default()).await.unwrap_err().to_string();
    let message = Topic::durable("a").publish(context, &data(20_000)).await.unwrap_err().to_string();
    for error in [durable_call, message] {
        assert!(error.contains("`gristmill::calls::Blob`"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_for_a_large_state_names_blob() {
    let mut cluster = builder().start().await;
    let host = cluster.add_member_with(|config| config.kind(Kind::of::<Upload>()).max_state_size(1_000)).await;
    let upload = UploadClient::new(cluster.member(host).context(), "a");
    let error = upload.store(data(500), Blob::default()).await.unwrap_err().to_string();
    assert!(error.contains("`gristmill::calls::Blob`"), "{error}");
    upload.store(Vec::new(), data(500).into()).await.unwrap();
}
