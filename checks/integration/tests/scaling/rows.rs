//! Collections, indexes and deletion.

use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::query::Index;
use gristmill::{CallError, Collection, Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::meter::{Member, assert_linear, run};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Queue {
    tags: Vec<u64>,
}

/// The row that a change reads and removes.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum End {
    First,
    Last,
    /// The first of a range that has rows on both sides.
    FirstOfRange,
}

#[gristmill::grain]
impl Queue {
    const ITEMS: Collection<u64, u64> = Collection::new("items");
    const ARCHIVE: Collection<u64, u64> = Collection::new("archive");
    const TAGS: Index<QueueClient, Self, u64> = Index::many("tags", |queue| queue.tags.clone());

    fn fill(&mut self, turn: &Turn<Self>, count: usize) {
        for key in 0..count as u64 {
            Self::ITEMS.insert(turn, &key, &key);
        }
    }

    async fn pop(&mut self, turn: &Turn<Self>, end: End, count: usize) -> Result<(), CallError> {
        for _ in 0..count {
            let mut rows = match end {
                End::First => Self::ITEMS.ascending(turn, .., 1).await?,
                End::Last => Self::ITEMS.descending(turn, .., 1).await?,
                End::FirstOfRange => Self::ITEMS.ascending(turn, 10..1 << 20, 1).await?,
            };
            Self::ITEMS.remove(turn, &rows.pop().unwrap().0);
        }
        Ok(())
    }

    async fn archive_all(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        while let Some((key, _)) = Self::ITEMS.ascending(turn, .., 1).await?.pop() {
            Self::ITEMS.remove(turn, &key);
            Self::ARCHIVE.insert(turn, &key, &key);
        }
        Ok(())
    }

    async fn append(&mut self, turn: &Turn<Self>, count: usize) -> Result<(), CallError> {
        for _ in 0..count {
            let last = Self::ITEMS.descending(turn, .., 1).await?.pop();
            Self::ITEMS.insert(turn, &last.map_or(0, |(key, _)| key + 1), &0);
        }
        Ok(())
    }

    async fn increment_each(&mut self, turn: &Turn<Self>, count: usize) -> Result<(), CallError> {
        for key in 0..count as u64 {
            let value = Self::ITEMS.get(turn, &key).await?.unwrap();
            Self::ITEMS.insert(turn, &key, &(value + 1));
        }
        Ok(())
    }

    fn tag(&mut self, first: u64, count: usize) {
        self.tags = (first..).take(count).collect();
    }

    #[expect(deprecated, reason = "released programs have reminders")]
    async fn remind(&mut self, turn: &Turn<Self>, count: usize) {
        for number in 0..count {
            turn.remind(&format!("reminder_{number}"), Duration::from_secs(3_600)).await.unwrap();
        }
    }
}

const ENDS: [End; 3] = [End::First, End::Last, End::FirstOfRange];

async fn filled(member: &mut Member, rows: usize) -> QueueClient {
    let queue = QueueClient::new(&member.context(), "queue");
    queue.fill(rows).await.unwrap();
    member.end_setup();
    queue
}

#[test]
fn rows_that_one_turn_reads_and_removes() {
    for end in ENDS {
        let cost = assert_linear(Kind::of::<Queue>, 200, async |member, size| {
            filled(member, size + 20).await.pop(end, size).await.unwrap();
        });
        assert!(cost.operations < 100, "rows are not read ahead");
    }
}

#[test]
fn rows_that_uncommitted_turns_read_and_remove() {
    for end in ENDS {
        let cost = assert_linear(Kind::of::<Queue>, 200, async |member, size| {
            let queue = filled(member, size + 20).await;
            try_join_all((0..size).map(|_| queue.pop(end, 1).into_future())).await.unwrap();
        });
        assert!(cost.operations < 100, "rows are not read ahead");
    }
}

#[test]
fn rows_that_one_turn_appends_after_the_last() {
    assert_linear(Kind::of::<Queue>, 200, async |member, size| filled(member, 0).await.append(size).await.unwrap());
}

#[test]
fn rows_that_one_turn_updates() {
    assert_linear(Kind::of::<Queue>, 200, async |member, size| {
        filled(member, size).await.increment_each(size).await.unwrap();
    });
}

#[test]
fn index_values_of_one_grain() {
    assert_linear(Kind::of::<Queue>, 200, async |member, size| {
        let queue = filled(member, 0).await;
        for first in [0, 1, 1 << 20] {
            queue.tag(first, size).await.unwrap();
        }
    });
}

#[test]
fn rows_of_a_deleted_grain() {
    assert_linear(Kind::of::<Queue>, 1_000, async |member, size| {
        filled(member, size).await;
        member.context().grain(("queue", "queue")).delete().await.unwrap();
    });
}

#[test]
fn reminders_of_a_deleted_grain() {
    assert_linear(Kind::of::<Queue>, 30, async |member, size| {
        QueueClient::new(&member.context(), "queue").remind(size).await.unwrap();
        member.end_setup();
        member.context().grain(("queue", "queue")).delete().await.unwrap();
    });
}

#[test]
fn loop_beyond_the_limit_of_a_turn_fails() {
    run(Kind::of::<Queue>, async |member| {
        // The loop changes two rows for each item.
        let error = filled(member, 6_000).await.archive_all().await.unwrap_err().to_string();
        assert!(error.contains("at most 10000 rows"), "{error}");
    });
}
