use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};

#[inline(never)]
pub fn run(url: Option<String>, kind: Kind) -> crate::Task {
    Box::pin(async move {
        let builder = ClusterConfig::builder("shop").listen("127.0.0.1:0").kind(kind);
        let builder = match url {
            Some(url) => builder.storage(PostgresStorage::connect(&url).await.ok()?),
            None => builder.storage(SqliteStorage::open("shop.db").ok()?),
        };
        let (member, context) = ClusterActor::start_member(builder.build().ok()?).await.ok()?;

        let config = ClusterConfig::builder("shop").seeds([context.address().as_str()]).build().ok()?;
        let (client, _) = ClusterActor::start_client(config).await.ok()?;
        client.shutdown(Shutdown::immediate()).await.ok()?;
        member.ended().await.ok()?;
        None
    })
}
