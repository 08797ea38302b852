//! The limit on the size of a state.

use gristmill::{GrainContext, GrainError, MemoryStorage, RequestError, State, StorageError, Turn};
use gristmill_testkit::TestCluster;

/// The size of a blob is that of its encoded state: a tag, one byte for the length, and the data.
const HEADER: u64 = 2;

#[gristmill::grain]
trait Blob {
    /// Returns the size and the limit in the error, or "saved".
    async fn resize(&mut self, size: u64) -> Result<String, GrainError>;
    /// Ignores an error of the save, and resizes "copy" by a durable call.
    async fn resize_in_turn(&mut self, size: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn size(&self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Data(State<Vec<u8>>);

impl Blob for Data {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn resize(&mut self, size: u64) -> Result<String, GrainError> {
        match self.0.save(|data| data.resize((size - HEADER).try_into().unwrap(), 1)).await {
            Err(StorageError::StateTooLarge { bytes, limit, .. }) => Ok(format!("{bytes} > {limit}")),
            saved => Ok(saved.map(|()| "saved".into())?),
        }
    }

    async fn resize_in_turn(&mut self, size: u64, turn: &Turn) -> Result<(), GrainError> {
        turn.send(BlobClient::new(turn.cluster(), "copy").resize(10));
        self.resize(size).await.map(drop)
    }

    async fn size(&self) -> Result<u64, GrainError> {
        Ok(self.0.len() as u64 + HEADER)
    }
}

async fn start(storage: &MemoryStorage, limit: usize) -> (TestCluster, BlobClient) {
    let storage = storage.clone();
    let builder = TestCluster::builder().kind(Data::kind(Data::default));
    let cluster = builder.configure(move |config| config.storage(storage.clone()).max_state_size(limit)).start().await;
    let blob = BlobClient::new(cluster.member(0).context(), "blob");
    (cluster, blob)
}

/// The size in memory and in the storage.
async fn sizes(blob: &BlobClient) -> [u64; 2] {
    let in_memory = blob.size().await.unwrap();
    blob.grain().deactivate().await.unwrap();
    [in_memory, blob.size().await.unwrap()]
}

#[tokio::test(start_paused = true)]
async fn oversized_save_fails_and_loses_nothing() {
    let (_cluster, blob) = start(&MemoryStorage::new(), 50).await;
    assert_eq!(blob.resize(50).await.unwrap(), "saved");
    assert_eq!(blob.resize(51).await.unwrap(), "51 > 50");
    assert_eq!(sizes(&blob).await, [50, 50]);
}

#[tokio::test(start_paused = true)]
async fn oversized_save_fails_its_transaction() {
    let (cluster, blob) = start(&MemoryStorage::new(), 50).await;
    blob.resize(40).await.unwrap();
    let answer = blob.resize_in_turn(51).await;
    let is_too_large =
        |error: &GrainError| error.message.contains("51 bytes") && error.message.contains("max_state_size");
    assert!(matches!(&answer, Err(RequestError::Rejected(error)) if is_too_large(error)), "{answer:?}");
    assert_eq!(sizes(&blob).await, [40, 40]);
    let context = cluster.member(0).context();
    assert!(context.durable_calls(gristmill::DurableCallStatus::Waiting).page(1).await.unwrap().calls.is_empty());
    assert_eq!(BlobClient::new(context, "copy").size().await, Ok(HEADER));

    blob.resize_in_turn(50).await.unwrap();
    assert_eq!(sizes(&blob).await, [50, 50]);
}

#[tokio::test(start_paused = true)]
async fn larger_stored_state_works_but_cannot_grow() {
    let storage = MemoryStorage::new();
    let (mut cluster, blob) = start(&storage, 100).await;
    blob.resize(100).await.unwrap();
    cluster.shutdown(0).await.unwrap();

    let (_cluster, blob) = start(&storage, 50).await;
    assert_eq!(blob.size().await, Ok(100));
    assert_eq!(blob.resize(100).await.unwrap(), "saved");
    assert_eq!(blob.resize(101).await.unwrap(), "101 > 100");
    blob.resize_in_turn(80).await.unwrap();
    assert_eq!(sizes(&blob).await, [80, 80]);
    assert_eq!(blob.resize(81).await.unwrap(), "81 > 80");
}
