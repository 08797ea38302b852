//! Passes the generation of the storage ownership to members that start during an outage.
//!
//! Without it, they would take their predecessors in the record for another cluster.

use gristmill_core::gossip::{GENERATION, GossipValue};
use gristmill_core::ownership::Standing;
use gristmill_transport::watch;

use crate::node::context::ClusterContext;
use crate::system::gossip::GossipUpdate;

/// Runs until the member stops gossiping.
pub(super) async fn share_generation(
    cluster: ClusterContext,
    mut standing: watch::Receiver<Standing>,
    inherited: watch::Sender<Option<u64>>,
) {
    let gossip = cluster.gossip();
    let Ok(mut generations) = gossip.subscribe::<u64>(GENERATION).await else { return };
    let mut published = None;
    loop {
        tokio::select! {
            biased;
            Ok(()) = standing.changed() => {}
            update = generations.next() => match update {
                Some(GossipUpdate::Set { value, .. }) => inherited.send_replace(Some(value)),
                Some(_) => {}
                None => return,
            },
        }
        let generation = standing.borrow().generation_to_publish();
        // If this fails, a successor only discards more than it has to.
        if generation != published && gossip.write(GENERATION, generation.as_ref().map(GossipValue::of)).await.is_ok() {
            published = generation;
        }
    }
}
