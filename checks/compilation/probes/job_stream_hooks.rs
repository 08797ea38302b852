use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::{ClusterContext, Kind, Turn, View};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
pub struct Account {
    cents: u64,
    is_active: bool,
}

#[gristmill::grain]
impl Account {
    #[call(on_activate)]
    fn activated(&mut self) {
        self.is_active = true;
    }

    #[call(on_deactivate)]
    fn deactivated(&mut self) {
        self.is_active = false;
    }

    pub fn top_up(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().charge());
    }

    async fn charge(job: &Job<Self>) {
        let cents: u64 = job.step("charge", async |_| Ok(100)).await;
        job.update("deposit", move |account, _| account.cents += cents).await;
    }

    pub fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|account| account.cents)
    }
}

#[inline(never)]
pub fn kind() -> Kind {
    Kind::of::<Account>()
}

#[inline(never)]
pub fn calls(context: ClusterContext) -> crate::Task {
    Box::pin(async move {
        let account = AccountClient::new(&context, "alice");
        account.top_up().await.ok()?;
        account.watch().await.ok()?.next().await?.ok()
    })
}
