use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};

use futures_util::future::try_join_all;
use gristmill::{ErrorCode, GrainContext, GrainError, Record, Rows, Turn};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Database, rejection};

#[gristmill::grain]
trait Shelf {
    /// Changes random rows, and compares random ranges with a map.
    async fn shuffle(&mut self, seed: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Adds a row to the second collection, and then fails if the name is "fails".
    async fn label(&mut self, name: String, turn: &Turn) -> Result<(), GrainError>;
    async fn show(&self) -> Result<String, GrainError>;
}

#[derive(Default)]
struct Board {
    numbers: Rows<i32, u64>,
    labels: Rows<String, ()>,
    model: BTreeMap<i32, u64>,
}

impl Shelf for Board {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.numbers = Rows::open(context, "n").await?;
        self.labels = Rows::open(context, "no").await?;
        self.model = self.numbers.ascending(.., usize::MAX).await?.into_iter().collect();
        Ok(())
    }

    async fn shuffle(&mut self, seed: u64, turn: &Turn) -> Result<(), GrainError> {
        let mut random = StdRng::seed_from_u64(seed);
        let [new, old, from, to] = [(); 4].map(|()| random.random_range(-9..9));
        self.numbers.insert(turn, &new, &seed);
        self.numbers.remove(turn, &old);
        self.model.insert(new, seed);
        self.model.remove(&old);
        let mut bound = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.random_range(0..3)];
        let keys = (bound(from), bound(to));
        let limit = random.random_range(0..6);
        let expected = || self.model.clone().into_iter().filter(|(key, _)| keys.contains(key));
        match seed % 3 {
            0 => assert_eq!(self.numbers.ascending(keys, limit).await?, Vec::from_iter(expected().take(limit))),
            1 => assert_eq!(self.numbers.descending(keys, limit).await?, Vec::from_iter(expected().rev().take(limit))),
            _ => assert_eq!(self.numbers.get(&from).await?, self.model.get(&from).copied()),
        }
        Ok(())
    }

    async fn label(&mut self, name: String, turn: &Turn) -> Result<(), GrainError> {
        self.labels.insert(turn, &name, &());
        if name == "fails" { Err(GrainError::internal("as asked")) } else { Ok(()) }
    }

    async fn show(&self) -> Result<String, GrainError> {
        Ok(format!("{:?} {:?}", self.labels.ascending(.., 9).await?, self.model))
    }
}

on_each_database!(rows_are_a_map_while_commits_run, failed_and_stale_turns_leave_no_row);

async fn rows_are_a_map_while_commits_run(database: &Database) {
    let cluster = database.member(Board::kind(Board::default)).await;
    let [one, other] = ["a", "ab"].map(|name| ShelfClient::new(cluster.member(0).context(), name));
    one.label("red".into()).await.unwrap();
    try_join_all((0..600).map(|seed| one.shuffle(seed))).await.unwrap();
    let before = one.show().await.unwrap();
    one.grain().deactivate().await.unwrap();
    assert_eq!(one.show().await.unwrap(), before);
    assert_eq!(other.show().await.unwrap(), "[] {}");
}

async fn failed_and_stale_turns_leave_no_row(database: &Database) {
    let cluster = database.member(Board::kind(Board::default)).await;
    let shelf = ShelfClient::new(cluster.member(0).context(), "a");
    assert_eq!(rejection(shelf.label("fails".into()).await).code, ErrorCode::Internal);
    assert_eq!(rejection(shelf.label("x".repeat(1_000)).await).code, ErrorCode::InvalidArgument);
    shelf.label("red".into()).await.unwrap();
    // Imitates the write of another activation.
    let storage = database.storage();
    let grain = shelf.grain().identity();
    let record = storage.load(grain).await.unwrap().unwrap();
    storage.replace(grain, Some(record.version), Some(Record { version: 1, ..record })).await.unwrap();
    assert_eq!(rejection(shelf.label("stale".into()).await).code, ErrorCode::Aborted);
    assert_eq!(shelf.show().await.unwrap(), r#"[("red", ())] {}"#);
}
