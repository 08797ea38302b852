//! A member with the database as its witness, and with active accounts.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use gristmill::storage::GrainStorage;
use gristmill::{CallError, Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown};
use gristmill_support::wait::eventually_ok;

use crate::account::{Account, AccountClient, Form, Pair, new_key};
use crate::load::Caller;

pub(crate) struct Member {
    pub(crate) context: ClusterContext,
    cluster: Cluster,
    accounts: i64,
}

impl Member {
    pub(crate) async fn start(storage: impl GrainStorage, accounts: i64, other: Option<Kind>) -> Self {
        let mut config = ClusterConfig::builder("bench").storage(storage).witness().kind(Kind::of::<Account>());
        if let Some(kind) = other {
            config = config.kind(kind);
        }
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        prepare(accounts, |name| AccountClient::new(&context, name).add(1).once(new_key())).await;
        Self { context, cluster, accounts }
    }

    /// Calls random accounts.
    pub(crate) fn caller(&self, form: Form) -> Caller {
        let context = self.context.clone();
        let accounts = self.accounts;
        Arc::new(move || form.call(context.clone(), Pair::random(accounts)).boxed())
    }

    pub(crate) async fn stop(self) {
        if let Err(error) = self.cluster.shutdown(Shutdown::immediate()).await {
            eprintln!("the member has not shut down normally: {error}");
        }
    }
}

/// Calls each of the grains `0..count` until that succeeds.
pub(crate) async fn prepare<T, R: IntoFuture<Output = Result<T, CallError>>>(count: i64, request: impl Fn(i64) -> R) {
    let call = async |name| drop(eventually_ok("a grain is prepared", async || request(name).await).await);
    stream::iter(0..count).for_each_concurrent(100, call).await;
}
