//! The erasure of a tenant or a kind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gristmill::monitoring::ErasureError;
use gristmill::{ClusterContext, Kind, MemoryNetwork, MemoryStorage, Turn};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::grains::HOUR;
use super::node::Node;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Ticket {
    is_open: bool,
}

#[gristmill::grain(name_type = (u32, u32))]
impl Ticket {
    fn open(&mut self) {
        self.is_open = true;
    }

    fn reopen_later(&mut self, turn: &Turn<Self>, other: (u32, u32)) {
        turn.after(HOUR).send(TicketClient::new(turn, other).open());
    }
}

/// The tenant 1 has two tickets, and the tenant 10 has one, which has scheduled a call to the other tenant.
async fn start() -> Node {
    let node = Node::start(&MemoryNetwork::new(), 1, MemoryStorage::new(), &[Kind::of::<Ticket>()]).await;
    for name in [(1, 1), (1, 2), (10, 1)] {
        TicketClient::new(&node.context, name).open().await.unwrap();
    }
    TicketClient::new(&node.context, (10, 1)).reopen_later((1, 1)).await.unwrap();
    node
}

async fn stored(context: &ClusterContext) -> u64 {
    context.find_all::<TicketClient>().count().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn first_part_selects_one_tenant() {
    let node = start().await;
    let erasure = node.context.operator("billing").erase_all(["ticket", "tikcet"]).first_part(1);
    assert_eq!(erasure.dry_run().await.unwrap().total_grains(), 2);
    assert_eq!(stored(&node.context).await, 3);

    let progress = Arc::new(AtomicU64::new(0));
    let shared = Arc::clone(&progress);
    let erasure = erasure.on_progress(move |counts| shared.store(counts.total_grains(), Ordering::SeqCst));
    let counts = erasure.run().await.unwrap();
    assert_eq!(counts.grains["ticket"], 2);
    assert_eq!(counts.scheduled_calls, 1);
    assert_eq!(counts.unknown_kinds, ["tikcet"]);
    assert_eq!(progress.load(Ordering::SeqCst), 2);
    assert_eq!(stored(&node.context).await, 1);
}

#[tokio::test(start_paused = true)]
async fn only_whole_kind_selects_all_tenants() {
    let node = start().await;
    let tickets = || node.context.operator("billing").erase_all(["ticket"]);
    assert!(matches!(tickets().first_part("").run().await, Err(ErasureError::Invalid(_))));
    assert_eq!(tickets().whole_kind().run().await.unwrap().grains, BTreeMap::from([("ticket".into(), 3)]));
    assert_eq!(stored(&node.context).await, 0);
}

#[tokio::test(start_paused = true)]
async fn route_erases_a_tenant_or_a_kind() {
    let node = start().await;
    let tenant = "/api/erase-all?kind=ticket&first_part=1";
    for document in [node.get(tenant).await, node.command(tenant).await] {
        let fields = ["grains", "scheduled_calls", "unknown_kinds"].map(|field| &document[field]);
        assert_eq!(json!(fields), json!([{ "ticket": 2 }, 1, []]));
    }
    assert_eq!(node.post("/api/erase-all?kind=ticket").await.0, 400);
    assert_eq!(node.command("/api/erase-all?kind=ticket&whole_kind=true").await["grains"], json!({ "ticket": 1 }));
}
