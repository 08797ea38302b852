//! The connection pool of the baselines.

use std::sync::Mutex;

use deadpool_postgres::tokio_postgres::types::ToSql;
use deadpool_postgres::tokio_postgres::{Client, Error, NoTls, Row, Statement, connect};
use futures_util::future::join_all;
use tokio::sync::Semaphore;

/// Connections that each have the prepared statements `S`.
#[derive(Debug)]
pub struct Pool<S> {
    /// A stack, so that a single caller always gets the server process whose caches are warm.
    idle: Mutex<Vec<(Client, S)>>,
    permits: Semaphore,
}

/// Selects one of the statements.
pub type Select<S> = fn(&S) -> &Statement;

/// The statements of one connection.
pub trait Prepare {
    /// Prepares them on a new connection.
    fn prepare(client: &Client) -> impl Future<Output = Self> + Send;
}

impl<S: Prepare> Pool<S> {
    /// Opens all connections at once.
    pub async fn open(url: &str, connections: usize) -> Self {
        let idle = join_all((0..connections).map(|_| Self::connect(url))).await;
        Self { idle: Mutex::new(idle), permits: Semaphore::new(connections) }
    }

    /// Not cancellation safe, but the load generator waits for every reply.
    pub async fn query(&self, select: Select<S>, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Error> {
        let _permit = self.permits.acquire().await.unwrap();
        let (client, statements) = self.idle.lock().unwrap().pop().unwrap();
        let rows = client.query(select(&statements), values).await;
        self.idle.lock().unwrap().push((client, statements));
        rows
    }

    async fn connect(url: &str) -> (Client, S) {
        let (client, connection) = connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        let statements = S::prepare(&client).await;
        (client, statements)
    }
}
