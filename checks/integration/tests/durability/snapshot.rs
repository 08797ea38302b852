//! The stored data at the end of a round.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use gristmill::{ClusterContext, ClusterIdentity, GrainStorage as _, Sql};
use gristmill_support::wait::Wait;
use prost::Message as _;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::activations::{self, End};
use crate::backup::Backup;
use crate::database::Database;
use crate::diary::{Diary, Line, Register};
use crate::grains::{AccountClient, InspectorClient, counter_journal, counter_row};
use crate::history::Names;
use crate::messages::{DeadLetter, Effect, Entry, Totals};
use crate::service::{self, Execution};
use crate::trace::{self, Record};
use crate::wallet::{Wallet, WalletClient};

/// Selects the inboxes (`Q`), schedules (`S`) and due times (`D`) with their attempt markers, the jobs (`J`) and the
/// logs of topics. It is one statement, so it cannot miss a call that moves between the ranges.
const PENDING_ROWS: &str = r"SELECT key FROM gristmill_rows
    WHERE key >= 'D' AND key < 'E' OR key >= 'Q' AND key < 'R' OR key >= 'S' AND key < 'T' OR key >= 'J' AND key < 'K'
        OR key >= 'Cgristmill/topic' AND key < 'Cgristmill/topid' AND position('\000log\000'::bytea IN key) > 0
    ORDER BY key";

const INBOX_ROWS: &str = "SELECT key FROM gristmill_rows WHERE key >= 'Q' AND key < 'R' ORDER BY key";

/// Pending rows that do not change for this long, in the absence of faults, are considered stuck.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(40);

/// The limit for draining while there is progress, and for retrying each request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WAIT: Wait = Wait::up_to(DRAIN_TIMEOUT).every(POLL_INTERVAL);

#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) grains: BTreeMap<String, StoredGrain>,
    pub(crate) dead_letters: Vec<DeadLetter>,
    /// The operations that each wallet has written to the user table.
    pub(crate) deposit_rows: BTreeMap<String, Vec<u64>>,
    pub(crate) executions: Vec<Execution>,
    pub(crate) diaries: BTreeMap<String, StoredDiary>,
    pub(crate) trace: Vec<Record>,
    /// The keys of the [`PENDING_ROWS`] that remain.
    pub(crate) pending: Vec<String>,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct StoredGrain {
    pub(crate) totals: Totals,
    pub(crate) journal: Vec<Entry>,
}

#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct StoredDiary {
    pub(crate) lines: Vec<Line>,
    /// The lines in its register.
    pub(crate) received: Vec<Line>,
}

impl Snapshot {
    /// Waits until no durable call is pending or the pending ones are stuck, and reads all that is stored.
    pub(crate) async fn when_drained(
        database: &Database,
        client: &ClusterContext,
        names: &Names,
        backup: Option<Backup>,
    ) -> Self {
        let mut pending = Vec::new();
        if let Some(backup) = backup {
            // After the backup, a full pass would find the calls that were missed. Only scheduled ones may need it.
            pending = drain(database, INBOX_ROWS).await;
            backup.end().await;
        }
        let trace = trace_when_deactivated(names).await;
        let mut diaries = read_diaries(database, names).await;
        while pending.is_empty() {
            pending = drain(database, PENDING_ROWS).await;
            // A call that the client has given up can still activate a diary, whose hooks then send further calls.
            let before = std::mem::replace(&mut diaries, read_diaries(database, names).await);
            if diaries == before {
                break;
            }
        }
        let mut grains = BTreeMap::new();
        let mut deposit_rows = BTreeMap::new();
        for name in names.all() {
            let (grain, rows) =
                WAIT.until_ok("the grain is read", async || read_grain(database, client, name).await).await;
            grains.insert(name.clone(), grain);
            if Names::is_wallet(name) {
                deposit_rows.insert(name.clone(), rows.iter().map(|entry| entry.operation).collect());
            }
        }
        let dead_letters =
            WAIT.until_ok("the dead letters are listed", async || inspector(client).dead_letters().await).await.letters;
        Self { grains, dead_letters, deposit_rows, executions: service::executions(), diaries, trace, pending }
    }

    /// The entries of all journals that have this effect, each with its grain.
    pub(crate) fn entries(&self, effect: Effect) -> impl Iterator<Item = (&str, &Entry)> {
        self.grains.iter().flat_map(move |(name, grain)| grain.entries(effect).map(move |entry| (&**name, entry)))
    }
}

impl StoredGrain {
    pub(crate) fn entries(&self, effect: Effect) -> impl Iterator<Item = &Entry> {
        self.journal.iter().filter(move |entry| entry.effect() == effect)
    }
}

/// Keeps the number of dead letters below the limit of `refused_calls`.
pub(crate) async fn remove_dead_letters(client: &ClusterContext) {
    WAIT.until_ok("the dead letters are removed", async || inspector(client).remove_dead_letters().await).await;
}

/// Counts the transactions that have stored the statements of several counters.
pub(crate) async fn count_shared_transactions(database: &Database, names: &Names) -> usize {
    const SHARED: &str = "SELECT 1 FROM counter_journal WHERE name = ANY(string_to_array($1, ' '))
        GROUP BY xmin::text HAVING count(DISTINCT name) > 1";
    WAIT.until_ok("the query succeeds", async || {
        database.storage.select(&Sql::new(SHARED).bind(names.counters.join(" "))).await
    })
    .await
    .len()
}

async fn drain(database: &Database, query: &'static str) -> Vec<String> {
    let began = Instant::now();
    let mut changed = Instant::now();
    let mut before = Vec::new();
    // Shards are not read in one snapshot, so a single result may miss a call that moves between them.
    let quiet_time = if database.target.is_distributed { 5 * POLL_INTERVAL } else { Duration::ZERO };
    loop {
        let rows = WAIT.until_ok("the query succeeds", async || database.storage.select(&Sql::new(query)).await).await;
        let keys = rows.iter().map(|row| row.get::<Vec<u8>>("key").unwrap().escape_ascii().to_string());
        let pending: Vec<_> = keys.collect();
        if pending != before {
            changed = Instant::now();
        }
        if pending.is_empty() && changed.elapsed() >= quiet_time
            || changed.elapsed() > PROGRESS_TIMEOUT
            || began.elapsed() > DRAIN_TIMEOUT
        {
            return pending;
        }
        before = pending;
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the diaries have become idle. The oracle reports those that remain active.
async fn trace_when_deactivated(names: &Names) -> Vec<Record> {
    WAIT.poll(
        async || trace::read(),
        |trace| {
            let mut started = activations::of(trace).into_iter().filter(|activation| activation.has_started());
            started.all(|it| it.end != End::Pending || !names.diaries.iter().any(|name| name == it.grain))
        },
    )
    .await
}

async fn read_diaries(database: &Database, names: &Names) -> BTreeMap<String, StoredDiary> {
    let mut diaries = BTreeMap::new();
    for name in &names.diaries {
        let diary: Diary = read_state(database, "diary", name).await;
        let register: Register = read_state(database, "register", &Names::register_of(name)).await;
        diaries.insert(name.clone(), StoredDiary { lines: diary.lines, received: register.lines });
    }
    diaries
}

async fn read_state<G: Default + DeserializeOwned>(database: &Database, kind: &str, name: &str) -> G {
    let grain = ClusterIdentity::new(kind, name);
    let record = WAIT.until_ok("the state is loaded", async || database.storage.load(&grain).await).await;
    record.map_or_else(G::default, |record| serde_json::from_slice(&record.data).unwrap())
}

/// Returns a grain's data, and its entries in the user table.
///
/// Fails if the grain changes meanwhile, which a call that the client has given up can still cause.
async fn read_grain(
    database: &Database,
    client: &ClusterContext,
    name: &str,
) -> Result<(StoredGrain, Vec<Entry>), Box<dyn std::error::Error>> {
    let totals = read_totals(database, name).await?;
    let rows = database.storage.select(&counter_journal(name)).await?;
    let rows: Vec<_> = rows.iter().map(|row| Entry::decode(&*row.get::<Vec<u8>>("entry").unwrap()).unwrap()).collect();
    let journal = if Names::is_counter(name) {
        rows.clone()
    } else if Names::is_wallet(name) {
        WalletClient::new(client, name).journal().await?
    } else {
        AccountClient::new(client, name).journal().await?.entries
    };
    if read_totals(database, name).await? != totals {
        return Err(format!("{name} is still changing").into());
    }
    Ok((StoredGrain { totals, journal }, rows))
}

/// Reads from the database, because the memory of an activation may be stale.
async fn read_totals(database: &Database, name: &str) -> Result<Totals, gristmill::StorageError> {
    if Names::is_wallet(name) {
        return Ok(read_state::<Wallet>(database, "wallet", name).await.totals);
    }
    let kind = if Names::is_counter(name) { "counter" } else { "account" };
    let record = database.storage.load(&ClusterIdentity::new(kind, name)).await?;
    let mut totals = record.map_or_else(Totals::default, |record| Totals::decode(record.data).unwrap());
    if let Some(row) = database.storage.select(&counter_row(name)).await?.first() {
        totals.length = row.get("length")?;
        totals.balance = row.get("balance")?;
    }
    Ok(totals)
}

fn inspector(client: &ClusterContext) -> InspectorClient {
    InspectorClient::new(client, "inspector")
}
