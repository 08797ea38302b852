//! What a call stores does not depend on the names of its grains.

use gristmill::storage::Sql;
use gristmill::{CallError, ClusterContext, ErrorCode, GrainClient as _, Kind, RequestError, Turn};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::TestCluster;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use super::{BOTH_ORDERS, TooFew};
use crate::{becomes, builder, rows, stored};

const ITEMS: &str = "CREATE TABLE items (item BIGINT PRIMARY KEY, value BIGINT NOT NULL)";
const PLAYERS: usize = 4;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Player {
    coins: u64,
    letters: Vec<u32>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Action {
    Earn,
    Spend,
    Delete {
        item: u32,
    },
    Insert {
        item: u32,
        value: u32,
    },
    /// A deletion and an insertion.
    Replace {
        item: u32,
        value: u32,
    },
    Upsert {
        item: u32,
        value: u32,
    },
    /// It inserts the same row twice.
    Violate,
    Send {
        letter: u32,
    },
}

#[gristmill::grain]
impl Player {
    fn act(&mut self, turn: &Turn<Self>, action: Action) -> Result<u64, TooFew> {
        match action {
            Action::Earn => self.coins += 1,
            Action::Spend => self.coins = self.coins.checked_sub(1).ok_or(TooFew(1))?,
            Action::Delete { item } => turn.execute(Sql::new("DELETE FROM items WHERE item = $1").bind(item)),
            Action::Insert { item, value } => {
                turn.execute(Sql::new("INSERT INTO items VALUES ($1, $2)").bind(item).bind(value));
            }
            Action::Replace { item, value } => {
                self.act(turn, Action::Delete { item })?;
                self.act(turn, Action::Insert { item, value })?;
            }
            Action::Upsert { item, value } => {
                let upsert = "INSERT INTO items VALUES ($1, $2) ON CONFLICT (item) DO UPDATE SET value = $2";
                turn.execute(Sql::new(upsert).bind(item).bind(value));
            }
            Action::Violate => turn.execute(Sql::new("INSERT INTO items VALUES (9, 0), (9, 0)")),
            Action::Send { letter } => {
                turn.send(PlayerClient::new(turn, "post").receive(letter));
            }
        }
        Ok(self.coins)
    }

    fn receive(&mut self, letter: u32) {
        self.letters.push(letter);
    }

    fn has(&self, coins: u64) -> Result<(), TooFew> {
        if self.coins < coins { Err(TooFew(coins)) } else { Ok(()) }
    }
}

async fn start() -> TestCluster {
    builder().members(2).tables(ITEMS).kind(Kind::of::<Player>()).start().await
}

async fn items(cluster: &TestCluster) -> Vec<[i64; 2]> {
    let rows = cluster.query(Sql::new("SELECT item, value FROM items ORDER BY item")).await;
    rows.iter().map(|row| ["item", "value"].map(|column| row.get(column).unwrap())).collect()
}

/// Makes one call on a table that has item 1, and returns the table.
async fn trade(names: [&str; 2], [first, second]: [Action; 2]) -> Result<Vec<[i64; 2]>, CallError<TooFew>> {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let [one, other] = names.map(|name| PlayerClient::new(context, name));
    one.act(Action::Insert { item: 1, value: 1 }).await.unwrap();
    context.atomically((one.act(first), other.act(second))).await?;
    Ok(items(&cluster).await)
}

#[tokio::test(start_paused = true)]
async fn statements_run_in_the_order_of_the_arguments() {
    for names in BOTH_ORDERS {
        for take in [Action::Upsert { item: 1, value: 2 }, Action::Insert { item: 1, value: 2 }] {
            assert_eq!(trade(names, [Action::Delete { item: 1 }, take]).await, Ok(vec![[1, 2]]), "{names:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn statements_that_need_the_order_of_0_1_4_still_commit() {
    capture_log();
    let backwards = [Action::Insert { item: 1, value: 2 }, Action::Delete { item: 1 }];
    assert_eq!(trade(["z", "a"], backwards).await, Ok(vec![[1, 2]]));
    assert_eq!(count_logged("reorder the arguments"), 1);
    assert!(trade(["a", "z"], backwards).await.unwrap_err().to_string().contains("constraint"));
}

/// Players are given by their numbers.
#[derive(Debug, Clone)]
struct Call {
    changes: Vec<(usize, Action)>,
    condition: Option<(usize, u64)>,
    key: Option<String>,
}

#[derive(Debug)]
enum Operation {
    Call(Call),
    Erase(usize),
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Results(Vec<u64>),
    /// The choice among several refusals may differ.
    Refused,
    KeyReused,
}

/// What an operation has returned, and what is stored after it.
#[derive(Debug, PartialEq)]
struct Observed {
    outcome: Option<Outcome>,
    records: Vec<Option<String>>,
    items: Vec<[i64; 2]>,
}

fn random_action(random: &mut StdRng) -> Action {
    let item = random.random_range(0..2);
    let value = random.random_range(0..1_000);
    match random.random_range(0..21) {
        0..4 => Action::Earn,
        4..8 => Action::Spend,
        8..11 => Action::Delete { item },
        11..13 => Action::Replace { item, value },
        13..16 => Action::Upsert { item, value },
        16..20 => Action::Send { letter: value },
        _ => Action::Violate,
    }
}

fn random_call(random: &mut StdRng, number: usize) -> Call {
    let mut players = Vec::from_iter(0..PLAYERS);
    players.shuffle(random);
    let condition = random.random_bool(0.4).then(|| (players.pop().unwrap(), random.random_range(0..2)));
    players.truncate(random.random_range(2..=PLAYERS));
    let changes = players.into_iter().map(|player| (player, random_action(random))).collect();
    Call { changes, condition, key: random.random_bool(0.7).then(|| number.to_string()) }
}

/// New calls, duplicates, retries with another argument, and erasures. A key ends with the erasure of its owner.
fn random_operations(seed: u64) -> Vec<Operation> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut keyed: Vec<Call> = Vec::new();
    let mut operations = Vec::new();
    for number in 0..30 {
        let choice = random.random_range(0..10);
        if choice == 0 {
            let erased = random.random_range(0..PLAYERS);
            keyed.retain(|call| call.changes[0].0 != erased);
            operations.push(Operation::Erase(erased));
        } else if choice < 5 && !keyed.is_empty() {
            let mut retry = keyed[random.random_range(0..keyed.len())].clone();
            if random.random_bool(0.5) {
                retry.changes[1].1 = random_action(random);
            }
            operations.push(Operation::Call(retry));
        } else {
            let call = random_call(random, number);
            keyed.extend(call.key.is_some().then(|| call.clone()));
            operations.push(Operation::Call(call));
        }
    }
    operations
}

async fn make(call: &Call, context: &ClusterContext, players: &[PlayerClient]) -> Outcome {
    let changes: Vec<_> = call.changes.iter().map(|(player, action)| players[*player].act(*action)).collect();
    let condition = call.condition.map(|(player, coins)| players[player].has(coins));
    let mut request = context.atomically((changes, condition));
    if let Some(key) = &call.key {
        request = request.once(key);
    }
    match request.await {
        Ok((results, _)) => Outcome::Results(results),
        Err(CallError::Refused(_)) => Outcome::Refused,
        Err(CallError::Failed(RequestError::Rejected(it))) if it.details.contains_key("constraint") => Outcome::Refused,
        Err(CallError::Failed(RequestError::Rejected(it))) if it.code == ErrorCode::InvalidArgument => {
            Outcome::KeyReused
        }
        Err(error) => panic!("{call:?}: {error}"),
    }
}

async fn observe(operations: &[Operation], names: [&str; PLAYERS]) -> Vec<Observed> {
    let cluster = start().await;
    let context = cluster.member(0).context();
    let players = names.map(|name| PlayerClient::new(context, name));
    let mut observed = Vec::new();
    for operation in operations {
        let mut outcome = None;
        match operation {
            Operation::Call(call) => outcome = Some(make(call, context, &players).await),
            Operation::Erase(player) => players[*player].as_ref().delete().await.unwrap(),
        }
        becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
        let mut records = Vec::new();
        for name in names.into_iter().chain(["post"]) {
            records.push(stored(&cluster, PlayerClient::KIND, name).await);
        }
        observed.push(Observed { outcome, records, items: items(&cluster).await });
    }
    observed
}

async fn compare_orders_of_names(seeds: std::ops::Range<u64>) {
    let mut outcomes = Vec::new();
    for seed in seeds {
        let operations = random_operations(seed);
        let expected = observe(&operations, ["a", "b", "c", "d"]).await;
        for names in [["d", "c", "b", "a"], ["b", "d", "a", "c"], ["c", "a", "d", "b"]] {
            for (number, observed) in observe(&operations, names).await.iter().enumerate() {
                assert_eq!(*observed, expected[number], "seed {seed}, {names:?}: {:?}", operations[number]);
            }
        }
        outcomes.extend(expected.into_iter().filter_map(|observed| observed.outcome));
    }
    assert!(outcomes.contains(&Outcome::Refused) && outcomes.contains(&Outcome::KeyReused));
    assert!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Results(_))));
}

#[tokio::test(start_paused = true)]
async fn generated_calls_store_the_same_under_any_names() {
    compare_orders_of_names(0..6).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn many_generated_calls_store_the_same_under_any_names() {
    compare_orders_of_names(6..150).await;
}
