//! Conversions between prost and JSON that lose data, grow or panic.

use gristmill::query::Index;
use gristmill::{CallError, Collection, ErrorCode, GrainContext, GrainError, Kind, State, Turn};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::{becomes, builder, deploy, failure};

#[derive(Clone, PartialEq, prost::Message)]
struct Blob {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
}

#[gristmill::grain(kind = "file")]
trait OldFile {
    async fn write(&mut self, blob: Blob) -> Result<(), GrainError>;
}

impl OldFile for State<Blob> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        *self = State::load(context).await?;
        Ok(())
    }

    async fn write(&mut self, blob: Blob) -> Result<(), GrainError> {
        Ok(self.save(|state| *state = blob).await?)
    }
}

macro_rules! files {
    ($module:ident, $option:ident $(, $index:ident)?) => {
        mod $module {
            use super::*;

            #[derive(Default, Clone, Serialize, Deserialize)]
            pub(super) struct File {
                data: Vec<u8>,
                /// The prost message lacks it.
                likes: u32,
            }

            impl From<Blob> for File {
                fn from(Blob { data }: Blob) -> Self {
                    assert_ne!(data, b"malformed", "told to panic");
                    Self { data, likes: 0 }
                }
            }

            impl From<File> for Blob {
                fn from(File { data, .. }: File) -> Self {
                    Self { data }
                }
            }

            #[gristmill::grain($option = Blob)]
            impl File {
                const VERSIONS: Collection<u32, File> = Collection::new("versions").$option::<Blob>();
                $(pub(super) const $index: Index<FileClient, Self, u32> = Index::new("likes", |it| Some(it.likes));)?

                pub(super) fn like(&mut self) -> u32 {
                    self.likes += 1;
                    self.likes
                }

                pub(super) async fn like_version(&mut self, turn: &Turn<Self>) -> Result<u32, CallError> {
                    let mut version = Self::VERSIONS.get(turn, &0).await?.unwrap_or_default();
                    version.likes += 1;
                    Self::VERSIONS.insert(turn, &0, &version);
                    Ok(version.likes)
                }
            }
        }
    };
}

files!(writing, writes_prost);
files!(reading, reads_prost);
files!(indexed, reads_prost, LIKES);

#[tokio::test(start_paused = true)]
async fn field_that_prost_lacks_fails_its_change() {
    let cluster = builder().kind(Kind::of::<writing::File>()).start().await;
    let file = writing::FileClient::new(cluster.member(0).context(), "a");
    for result in [file.like().await, file.like_version().await] {
        assert!(failure(result, ErrorCode::Internal).message.contains("its prost message loses"));
    }
}

#[tokio::test(start_paused = true)]
async fn state_whose_json_is_too_large_can_still_be_migrated() {
    let mut cluster = TestCluster::builder().configure(|config| config.max_state_size(1_000)).start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, State::<Blob>::kind(State::default)).await;
    OldFileClient::new(&context, "a").write(Blob { data: vec![200; 300] }).await.unwrap();
    deploy(&mut cluster, Kind::of::<reading::File>()).await;
    assert_eq!(reading::FileClient::new(&context, "a").like().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn index_is_built_although_decoding_one_state_panics() {
    let mut cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, State::<Blob>::kind(State::default)).await;
    for name in ["good", "malformed"] {
        OldFileClient::new(&context, name).write(Blob { data: name.into() }).await.unwrap();
    }
    deploy(&mut cluster, Kind::of::<indexed::File>()).await;
    becomes(async || context.find(indexed::File::LIKES).count().await, Ok(1)).await;
}
