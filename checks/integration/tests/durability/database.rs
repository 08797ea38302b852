//! The database under test. No other module knows where it runs.

use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage as _, PostgresStorage};
use gristmill_support::postgres::Server;
use gristmill_support::target::Target;

use crate::grains::TABLES;
use crate::proxy::Proxy;
use crate::settings::Settings;

pub(crate) struct Database {
    /// A direct connection, which the proxy does not affect.
    pub(crate) storage: PostgresStorage,
    pub(crate) target: Target,
}

impl Database {
    /// Returns an empty database with the workload's tables, or `None` if the user has named none and PostgreSQL is not
    /// installed.
    pub(crate) async fn open(settings: &Settings) -> Option<Self> {
        let target = match Target::given().await {
            Some(given) => given,
            None => {
                Target::own(Arc::new(Server::start("durability").await?), "durability", settings.is_distributed).await
            }
        };
        let storage = target.connect().await;
        storage.execute_batch(TABLES).await.unwrap();
        if target.is_distributed {
            // The journal stays on the coordinator, so that commits have tables of both sorts.
            storage.execute_batch("SELECT create_distributed_table('counters', 'name')").await.unwrap();
        }
        Some(Self { storage, target })
    }

    /// Returns the URL for the members. On the stand-in for Citus, their connections to the worker pass the proxy too.
    pub(crate) async fn url_behind(&self, proxy: &Proxy) -> String {
        if self.target.is_distributed && !self.target.is_given() {
            self.target.set_stand_in_address(proxy.address()).await;
        }
        self.target.url_at(proxy.address())
    }

    pub(crate) async fn has_roster(&self) -> bool {
        self.storage.load(&ClusterIdentity::new("gristmill", "witness")).await.unwrap().is_some()
    }

    /// Only a single PostgreSQL is known to report old snapshots.
    pub(crate) const fn is_single_postgres(&self) -> bool {
        !self.target.is_given() && !self.target.is_distributed
    }
}
