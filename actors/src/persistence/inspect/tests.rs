use super::*;
use crate::call::{Call, GrainError, Reply};
use crate::{ClusterActor, ClusterConfig, Grain, GrainContext, Kind, Shutdown, Timing};

/// Answers like the grain of [`SWEEPER_KIND`] in version 0.1.1.
struct OldFinder;

impl Grain for OldFinder {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Err(GrainError::new(ErrorCode::Unimplemented, format!("unknown method {}", call.name())))
    }
}

#[tokio::test]
async fn request_that_only_old_members_get_asks_for_the_upgrade() {
    let mut config = ClusterConfig::builder("old").timing(Timing::test()).build().unwrap();
    config.kinds.push(Kind::new(SWEEPER_KIND, || OldFinder));
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let inspector = Inspector(context);
    assert_eq!(inspector.calls(CallQuery::default()).await, Err(InspectError::older_version()));
    assert_eq!(inspector.erase(("account", "alice").into()).await, Err(InspectError::older_version()));
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}
