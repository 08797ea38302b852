//! A grain writes a table, which the database libraries of the service read.

use std::path::Path;
use std::time::Duration;

use diesel::{Connection as _, RunQueryDsl as _};
use gristmill::{
    ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, GrainStorage, PostgresStorage, RequestError, Sql,
    SqliteStorage, Turn,
};
use sea_orm::ConnectionTrait as _;

use crate::Outcome;

const CREATE: &str = "DROP TABLE IF EXISTS stock; CREATE TABLE stock (count BIGINT); INSERT INTO stock VALUES (0)";
const SELECT: &str = "SELECT count FROM stock";

#[gristmill::grain]
trait Stock {
    async fn execute(&mut self, statement: String, turn: &Turn) -> Result<(), GrainError>;
    async fn count(&mut self, context: &GrainContext) -> Result<i64, GrainError>;
}

struct Shelf;

impl Stock for Shelf {
    async fn execute(&mut self, statement: String, turn: &Turn) -> Result<(), GrainError> {
        turn.execute(Sql::new(statement));
        Ok(())
    }

    async fn count(&mut self, context: &GrainContext) -> Result<i64, GrainError> {
        Ok(context.query(Sql::new(SELECT)).await?[0].get("count")?)
    }
}

/// Leaves a count of 70.
async fn write(storage: impl GrainStorage) -> Outcome {
    let config = ClusterConfig::builder("shop").storage(storage).kind(Shelf::kind(|| Shelf)).build()?;
    let (cluster, context) = ClusterActor::start_member(config).await?;
    let stock = StockClient::new(&context, "nails");
    stock.execute("UPDATE stock SET count = 70 + length(';') - 1; -- a comment".to_owned()).await?;
    // Older versions of rusqlite would run the first statement and ignore the second.
    let both = stock.execute("UPDATE stock SET count = 1; UPDATE stock SET count = 2".to_owned()).await;
    assert!(matches!(&both, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Internal), "{both:?}");
    assert_eq!(stock.count().await?, 70);
    Ok(cluster.shutdown(gristmill::Shutdown::graceful(Duration::from_secs(60))).await?)
}

pub async fn postgres(url: &str) -> Outcome {
    let storage = PostgresStorage::connect(url).await?;
    storage.execute_batch(CREATE).await?;
    write(storage).await
}

pub async fn sqlite(file: &Path) -> Outcome {
    let storage = SqliteStorage::open(file)?;
    storage.execute_batch(CREATE).await?;
    write(storage.clone()).await?;
    for wrong in ["-- no statement", "SELECT 1; SELECT 2"] {
        let rows = storage.select(&Sql::new(wrong)).await;
        assert!(matches!(rows, Err(gristmill::StorageError::Statement(_))), "{wrong}: {rows:?}");
    }
    let url = format!("sqlite://{}", file.display());

    let pool = sqlx08::SqlitePool::connect(&url).await?;
    assert_eq!(sqlx08::query_scalar::<_, i64>(SELECT).fetch_one(&pool).await?, 70);

    let pool = sqlx09::SqlitePool::connect(&url).await?;
    assert_eq!(sqlx09::query_scalar::<_, i64>(SELECT).fetch_one(&pool).await?, 70);

    let database = sea_orm::Database::connect(&url).await?;
    let row = database.query_one(sea_orm::Statement::from_string(database.get_database_backend(), SELECT)).await?;
    assert_eq!(row.ok_or("there is no row")?.try_get::<i64>("", "count")?, 70);

    let mut connection = diesel::SqliteConnection::establish(&url)?;
    assert_eq!(diesel::dsl::sql::<diesel::sql_types::BigInt>(SELECT).get_result::<i64>(&mut connection)?, 70);
    Ok(())
}
