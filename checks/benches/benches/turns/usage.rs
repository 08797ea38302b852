//! The resources that a database and its services have used.

use std::time::Instant;

use gristmill_benches::OtherProcess;

use crate::database::Database;
use gristmill_benches::process;

/// Cumulative resource usage at one time. CPU times are in microseconds.
pub(crate) struct Usage {
    pub(crate) time: Instant,
    pub(crate) database_cpu: f64,
    pub(crate) service_cpu: f64,
    pub(crate) proxy_cpu: f64,
    pub(crate) wal_bytes: i64,
    /// Those that write.
    pub(crate) transactions: i64,
}

impl Usage {
    pub(crate) async fn of(database: &Database, services: &[OtherProcess]) -> Self {
        Self {
            time: Instant::now(),
            database_cpu: database.server.cpu(),
            service_cpu: services.iter().map(|service| process::cpu(service.id())).sum(),
            proxy_cpu: database.proxy_cpu(),
            wal_bytes: database.server.wal_bytes().await,
            transactions: database.server.transactions().await,
        }
    }
}
