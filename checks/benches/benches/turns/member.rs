//! The service on Gristmill: one member, and axum in the same process.

mod struct_grain;
mod trait_grain;

use std::time::Duration;

use gristmill::ClusterActor;
use serde::{Deserialize, Serialize};

use crate::http::{self, Arrivals};
use crate::node;

pub(crate) const KIND: &str = "account";
/// The name of each account's collection.
pub(crate) const HISTORY: &str = "history";
const DEADLINE: Duration = Duration::from_secs(60);

/// How the account is written. Both forms have the same methods, and run on the same configuration.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Form {
    Struct,
    Trait,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) members: usize,
    pub(crate) form: Form,
    /// That of stored replies, if it is not the default.
    pub(crate) retention: Option<Duration>,
    /// The members connect to the workers of Citus.
    pub(crate) is_direct: bool,
}

impl Form {
    /// Decodes a stored state.
    pub(crate) fn balance(self, state: &[u8]) -> i64 {
        match self {
            Self::Struct => struct_grain::balance(state),
            Self::Trait => trait_grain::balance(state),
        }
    }
}

/// Joins the cluster, and serves requests once it has all its members.
pub(crate) async fn serve(url: String, arrivals: u16, Settings { members, form, retention, is_direct }: Settings) {
    let arrivals = Arrivals::connect(arrivals);
    let mut config = node::config_on(node::storage(&url, is_direct).await).kind(match form {
        Form::Struct => struct_grain::kind(arrivals),
        Form::Trait => trait_grain::kind(arrivals),
    });
    if let Some(retention) = retention {
        config = config.idempotency_retention(retention);
    }
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let listener = http::listen();
    while context.topology().members().len() < members {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::spawn(http::serve(listener, move |request| {
        let context = context.clone();
        async move {
            match form {
                Form::Struct => struct_grain::handle(&context, request).await.map_err(|error| error.to_string()),
                Form::Trait => trait_grain::handle(&context, request).await.map_err(|error| error.to_string()),
            }
        }
    }));
    panic!("the member has ended: {:?}", cluster.ended().await);
}
