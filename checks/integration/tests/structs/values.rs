//! Values that JSON cannot tell apart, and user code that runs outside a method.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use gristmill::query::Index;
use gristmill::{CallError, Collection, ErrorCode, Kind, RequestError, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder, failure};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Edit {
    Email(Option<String>),
    Phone(Option<String>),
}

/// Panics when it is dropped, if it is armed.
#[derive(Default, Clone)]
struct Fuse(Arc<AtomicBool>);

impl Drop for Fuse {
    fn drop(&mut self) {
        assert!(!self.0.swap(false, SeqCst), "told to panic");
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Profile {
    edits: u32,
    limit: Option<f64>,
    #[serde(skip)]
    fuse: Fuse,
}

#[gristmill::grain]
impl Profile {
    const FRIENDS: Collection<String, ()> = Collection::new("friends");
    const EDITS: Index<ProfileClient, Self, u32> = Index::new("edits", |profile| Some(profile.edits));

    fn create(&mut self) {
        self.edits = 0;
    }

    fn edit(&mut self, _edit: Edit) {
        self.edits += 1;
    }

    fn count(&mut self) {
        self.edits += 1;
    }

    fn erase_later(&mut self, turn: &Turn<Self>) {
        turn.after(SECOND).send(turn.me().edit(Edit::Email(None)));
        turn.after(2 * SECOND).send(turn.me().edit(Edit::Phone(None)));
    }

    fn set_limit(&mut self, dividend: f64, divisor: f64) {
        self.limit = Some(dividend / divisor);
    }

    fn patch(&mut self, email: Option<Option<String>>) -> String {
        format!("{email:?}")
    }

    fn befriend(&mut self, turn: &Turn<Self>, name: String) {
        Self::FRIENDS.insert(turn, &name, &());
    }

    /// Makes the previous state panic when it is dropped.
    fn arm(&mut self) {
        let shared = std::mem::take(&mut self.fuse);
        let armed = Arc::clone(&shared.0);
        drop(shared);
        armed.store(true, SeqCst);
        self.edits += 1;
    }

    fn edits(&self) -> u32 {
        self.edits
    }

    fn limit(&self) -> String {
        format!("{:?}", self.limit)
    }

    async fn friend(&self, view: &View<Self>, name: String) -> Result<Option<()>, CallError> {
        Self::FRIENDS.get(view, &name).await
    }
}

async fn start_profile() -> (TestCluster, ProfileClient) {
    let cluster = builder().kind(Kind::of::<Profile>()).start().await;
    let profile = ProfileClient::new(cluster.member(0).context(), "a");
    (cluster, profile)
}

#[tokio::test(start_paused = true)]
async fn scheduled_calls_with_different_variants_both_run() {
    let (_cluster, profile) = start_profile().await;
    profile.erase_later().await.unwrap();
    becomes(|| profile.edits(), Ok(2)).await;
}

#[tokio::test(start_paused = true)]
async fn key_is_rejected_for_a_different_variant() {
    let (_cluster, profile) = start_profile().await;
    profile.edit(Edit::Email(None)).once("key").await.unwrap();
    failure(profile.edit(Edit::Phone(None)).once("key").await, ErrorCode::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn optional_infinity_fails_its_change() {
    let (_cluster, profile) = start_profile().await;
    assert!(failure(profile.set_limit(1.0, 0.0).await, ErrorCode::Internal).message.contains("not finite"));
    assert_eq!(profile.limit().await, Ok("None".into()));
}

#[tokio::test(start_paused = true)]
async fn argument_that_would_arrive_as_none_fails_its_call() {
    let (_cluster, profile) = start_profile().await;
    assert_eq!(profile.patch(None).await, Ok("None".into()));
    assert!(matches!(profile.patch(Some(None)).await, Err(CallError::Failed(RequestError::InvalidArguments { .. }))));
}

#[tokio::test(start_paused = true)]
async fn result_that_would_arrive_as_none_fails_its_call() {
    let (_cluster, profile) = start_profile().await;
    profile.befriend("bob".into()).await.unwrap();
    assert!(failure(profile.friend("bob".into()).await, ErrorCode::Internal).message.contains("Some(())"));
}

#[tokio::test(start_paused = true)]
async fn grain_that_was_changed_to_the_default_is_indexed() {
    let (cluster, profile) = start_profile().await;
    profile.create().await.unwrap();
    profile.befriend("bob".into()).await.unwrap();
    let context = cluster.member(0).context();
    let found = (context.find_all::<ProfileClient>().count().await, context.find(Profile::EDITS).count().await);
    assert_eq!(found, (Ok(1), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn state_that_panics_when_dropped_does_not_hang_its_grain() {
    let (_cluster, profile) = start_profile().await;
    let armed = profile.arm().await;
    profile.as_ref().deactivate().await.unwrap();
    sleep(SECOND).await;
    assert_eq!((armed, profile.count().await, profile.edits().await), (Ok(()), Ok(()), Ok(2)));
}

#[derive(Default, Clone)]
struct ByVariant;

#[gristmill::grain(memory, name_type = Edit)]
impl ByVariant {
    fn name(&self, view: &View<Self>) -> Edit {
        view.name().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn variant_with_none_is_a_name() {
    let cluster = builder().kind(Kind::of::<ByVariant>()).start().await;
    let grain = ByVariantClient::new(cluster.member(0).context(), Edit::Email(None));
    assert_eq!(grain.name().await, Ok(Edit::Email(None)));
}
