//! The trait grains of the workload.
//!
//! Each grain appends a journal entry for every effect, in the commit of that effect. The grains do not deduplicate
//! or validate anything, so a lost, repeated or reordered call shows in the journal.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use gristmill::{ErrorCode, GrainContext, GrainError, Kind, Rows, Sql, State, Turn};
use prost::Message as _;

use crate::history::{Names, epoch_millis};
use crate::messages::{
    Credit, DeadLetter, DeadLetters, Deposit, Effect, Entries, Entry, Reaction, SetAlarm, Totals, Transfer, View,
};

/// The tables of the counters. The journal has no unique constraint, which would hide a duplicate. Wallets add their
/// deposits to it.
pub(crate) const TABLES: &str = "
    CREATE TABLE counters (name TEXT PRIMARY KEY, length BIGINT NOT NULL, balance BIGINT NOT NULL);
    CREATE TABLE counter_journal (
        name TEXT, id BIGSERIAL, entry BYTEA NOT NULL, amount BIGINT CHECK (amount > 0), PRIMARY KEY (name, id)
    )";

/// The text with which an account rejects a credit.
pub(crate) const REJECTION: &str = "the workload rejects this credit";

pub(crate) const ALARM_INTERVAL: Duration = Duration::from_millis(400);

/// How long after it was sent a credit with [`Reaction::FailAtFirst`] fails.
const FAILURE_MILLIS: u64 = 300;

pub(crate) fn kinds() -> [Kind; 3] {
    [
        AccountGrain::kind(AccountGrain::default),
        CounterGrain::kind(CounterGrain::default),
        InspectorGrain::kind(|| InspectorGrain),
    ]
}

/// Keeps its totals in a `State` and its journal in `Rows`.
#[gristmill::grain]
pub(crate) trait Account {
    async fn deposit(&mut self, deposit: Deposit, turn: &Turn) -> Result<View, GrainError>;
    async fn transfer(&mut self, transfer: Transfer, turn: &Turn) -> Result<View, GrainError>;
    async fn credit(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError>;
    async fn refund(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError>;
    async fn set_alarm(&mut self, request: SetAlarm, turn: &Turn) -> Result<View, GrainError>;
    async fn fire(&mut self, alarm: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Saves outside a transactional turn.
    async fn save(&mut self, operation: u64) -> Result<View, GrainError>;
    async fn read(&self, with_rows: bool) -> Result<View, GrainError>;
    async fn journal(&self) -> Result<Entries, GrainError>;
}

/// Mirrors a row of a user table in memory, and overwrites the row from memory. Its `State` holds only plain saves.
#[gristmill::grain]
pub(crate) trait Counter {
    async fn deposit(&mut self, deposit: Deposit, turn: &Turn) -> Result<View, GrainError>;
    async fn credit(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError>;
    /// Saves outside a transactional turn.
    async fn save(&mut self, operation: u64) -> Result<View, GrainError>;
    async fn read(&self) -> Result<View, GrainError>;
}

/// Gives the client access to the dead letters, which only a member can list.
#[gristmill::grain]
pub(crate) trait Inspector {
    async fn dead_letters(&self, context: &GrainContext) -> Result<DeadLetters, GrainError>;
    async fn remove_dead_letters(&self, context: &GrainContext) -> Result<(), GrainError>;
}

#[derive(Default)]
struct AccountGrain {
    totals: State<Totals>,
    journal: Rows<u64, Entry>,
    member: String,
}

#[derive(Default)]
struct CounterGrain {
    length: u64,
    balance: i64,
    totals: State<Totals>,
    member: String,
}

struct InspectorGrain;

impl Account for AccountGrain {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.member = context.cluster().id().to_string();
        self.totals = State::load(context).await?;
        self.journal = Rows::open(context, "journal").await?;
        Ok(())
    }

    async fn deposit(&mut self, deposit: Deposit, turn: &Turn) -> Result<View, GrainError> {
        self.append(turn, Entry::new(Effect::Deposited, deposit.operation, deposit.amount)).await?;
        Ok(self.view())
    }

    async fn transfer(&mut self, transfer: Transfer, turn: &Turn) -> Result<View, GrainError> {
        if self.totals.balance < transfer.amount() {
            // The view makes the answers of two executions differ.
            return Err(GrainError::new(ErrorCode::FailedPrecondition, format!("overdraft at {:?}", self.view())));
        }
        self.append(turn, Entry::new(Effect::Debited, transfer.operation, -transfer.amount())).await?;
        for credit in transfer.credits {
            self.totals.save(|totals| totals.sent += 1).await?;
            let credit = Credit { number: self.totals.sent, sent: epoch_millis(SystemTime::now()), ..credit };
            if Names::is_counter(&credit.receiver) {
                turn.send(CounterClient::new(turn.cluster(), &credit.receiver).credit(credit.clone()));
                continue;
            }
            let receiver = AccountClient::new(turn.cluster(), &credit.receiver);
            let sent = match credit.due {
                Some(due) => turn.at(system_time(due)).send(receiver.credit(credit.clone())),
                None => turn.send(receiver.credit(credit.clone())),
            };
            if credit.is_refundable {
                sent.or(own_client(turn).refund(credit));
            }
        }
        Ok(self.view())
    }

    async fn credit(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError> {
        let entry = Entry::of_credit(Effect::Credited, &credit);
        let rejection = GrainError::new(ErrorCode::FailedPrecondition, REJECTION);
        match credit.reaction() {
            Reaction::FailAtFirst if is_failing(credit.sent) => {
                Err(GrainError::internal("the workload fails this attempt"))
            }
            Reaction::Accept | Reaction::FailAtFirst => self.append(turn, entry).await,
            Reaction::Reject => Err(rejection),
            Reaction::RejectAfterSave => self.append(turn, entry).await.and(Err(rejection)),
        }
    }

    async fn refund(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError> {
        self.append(turn, Entry::of_credit(Effect::Refunded, &credit)).await
    }

    async fn set_alarm(&mut self, request: SetAlarm, turn: &Turn) -> Result<View, GrainError> {
        let SetAlarm { operation, alarm, due, repeats } = request;
        if let Some(due) = due {
            turn.at(system_time(due)).send(own_client(turn).fire(alarm));
            self.totals.save(|totals| _ = totals.repeats.insert(alarm, repeats)).await?;
        } else {
            turn.cancel(own_client(turn).fire(alarm));
            self.totals.save(|totals| _ = totals.repeats.remove(&alarm)).await?;
        }
        self.append(turn, Entry::of_alarm(Effect::AlarmSet, operation, alarm, due)).await?;
        Ok(self.view())
    }

    async fn fire(&mut self, alarm: u64, turn: &Turn) -> Result<(), GrainError> {
        self.append(turn, Entry::of_alarm(Effect::AlarmFired, 0, alarm, Some(epoch_millis(turn.due())))).await?;
        let Some(repeats) = self.totals.repeats.get(&alarm).and_then(|repeats| repeats.checked_sub(1)) else {
            return Ok(self.totals.save(|totals| _ = totals.repeats.remove(&alarm)).await?);
        };
        let next = turn.due() + ALARM_INTERVAL;
        turn.at(next).send(own_client(turn).fire(alarm));
        self.totals.save(|totals| _ = totals.repeats.insert(alarm, repeats)).await?;
        self.append(turn, Entry::of_alarm(Effect::AlarmRenewed, 0, alarm, Some(epoch_millis(next)))).await
    }

    async fn save(&mut self, operation: u64) -> Result<View, GrainError> {
        self.totals.save(|totals| totals.saves.push(operation)).await?;
        Ok(self.view())
    }

    async fn read(&self, with_rows: bool) -> Result<View, GrainError> {
        if !with_rows {
            return Ok(self.view());
        }
        let last_row = self.journal.descending(.., 1).await?.first().map_or(0, |(position, _)| *position);
        Ok(View { last_row: Some(last_row), ..self.view() })
    }

    async fn journal(&self) -> Result<Entries, GrainError> {
        let rows = self.journal.ascending(.., usize::MAX).await?;
        Ok(Entries { entries: rows.into_iter().map(|(_, entry)| entry).collect() })
    }
}

impl AccountGrain {
    async fn append(&mut self, turn: &Turn, entry: Entry) -> Result<(), GrainError> {
        let entry = following(self.totals.length, self.totals.balance, entry);
        self.journal.insert(turn, &entry.position, &entry);
        Ok(self
            .totals
            .save(|totals| {
                totals.length = entry.position;
                totals.balance = entry.balance;
            })
            .await?)
    }

    fn view(&self) -> View {
        view(self.totals.length, self.totals.balance, &self.totals, &self.member)
    }
}

impl Counter for CounterGrain {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.member = context.cluster().id().to_string();
        self.totals = State::load(context).await?;
        if let Some(row) = context.query(counter_row(&context.identity().identity)).await?.first() {
            self.length = row.get("length")?;
            self.balance = row.get("balance")?;
        }
        Ok(())
    }

    async fn deposit(&mut self, deposit: Deposit, turn: &Turn) -> Result<View, GrainError> {
        self.append(turn, Entry::new(Effect::Deposited, deposit.operation, deposit.amount));
        Ok(self.view())
    }

    async fn credit(&mut self, credit: Credit, turn: &Turn) -> Result<(), GrainError> {
        self.append(turn, Entry::of_credit(Effect::Credited, &credit));
        Ok(())
    }

    async fn save(&mut self, operation: u64) -> Result<View, GrainError> {
        self.totals.save(|totals| totals.saves.push(operation)).await?;
        Ok(self.view())
    }

    async fn read(&self) -> Result<View, GrainError> {
        Ok(self.view())
    }
}

impl CounterGrain {
    fn append(&mut self, turn: &Turn, entry: Entry) {
        const UPSERT: &str = "INSERT INTO counters (name, length, balance) VALUES ($1, $2, $3)
            ON CONFLICT (name) DO UPDATE SET length = $2, balance = $3";
        let entry = following(self.length, self.balance, entry);
        self.length = entry.position;
        self.balance = entry.balance;
        turn.execute(Sql::new(UPSERT).bind(turn.name()).bind(self.length).bind(self.balance));
        turn.execute(insert_entry(turn.name(), &entry));
    }

    fn view(&self) -> View {
        view(self.length, self.balance, &self.totals, &self.member)
    }
}

impl Inspector for InspectorGrain {
    async fn dead_letters(&self, context: &GrainContext) -> Result<DeadLetters, GrainError> {
        let letters = context.cluster().refused_calls().await?.into_iter().map(|call| DeadLetter {
            grain: call.grain().identity,
            method: call.method().into(),
            credit: decode_credit(call.message()).filter(|_| call.method().ends_with("redit")),
            reason: call.refusal().into(),
        });
        Ok(DeadLetters { letters: letters.collect() })
    }

    async fn remove_dead_letters(&self, context: &GrainContext) -> Result<(), GrainError> {
        for call in context.cluster().refused_calls().await? {
            call.remove().await?;
        }
        Ok(())
    }
}

pub(crate) fn counter_row(name: &str) -> Sql {
    Sql::new("SELECT length, balance FROM counters WHERE name = $1").bind(name)
}

pub(crate) fn counter_journal(name: &str) -> Sql {
    Sql::new("SELECT entry FROM counter_journal WHERE name = $1 ORDER BY id").bind(name)
}

pub(crate) fn insert_entry(name: &str, entry: &Entry) -> Sql {
    const INSERT: &str = "INSERT INTO counter_journal (name, entry, amount) VALUES ($1, $2, $3)";
    Sql::new(INSERT).bind(name).bind(entry.encode_to_vec()).bind(entry.amount)
}

/// Whether a message that fails at first, and was sent at this time, still fails.
pub(crate) fn is_failing(sent: u64) -> bool {
    epoch_millis(SystemTime::now()) < sent + FAILURE_MILLIS
}

/// Completes an entry that follows a journal with this length and balance.
pub(crate) fn following(length: u64, balance: i64, entry: Entry) -> Entry {
    Entry { position: length + 1, balance: balance + entry.amount, time: epoch_millis(SystemTime::now()), ..entry }
}

pub(crate) fn view(length: u64, balance: i64, totals: &Totals, member: &str) -> View {
    View { length, balance, saves: totals.saves.len() as u64, last_row: None, epoch: 0, member: member.into() }
}

fn own_client(turn: &Turn) -> AccountClient {
    AccountClient::new(turn.cluster(), turn.name())
}

pub(crate) fn system_time(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

/// The arguments of a wallet are JSON, and those of the other grains protobuf.
fn decode_credit(message: &[u8]) -> Option<Credit> {
    match serde_json::from_slice::<BTreeMap<String, Credit>>(message) {
        Ok(mut arguments) => arguments.remove("credit"),
        Err(_) => Credit::decode(message).ok(),
    }
}
