//! Backup and restore of the simulated database.

use std::time::Duration;

use gristmill::ClusterIdentity;
use gristmill::storage::{
    Commit, GrainStorage, NewState, Order, Record, Reminder, RowChange, StateChange, StorageError,
};
use gristmill_core::transaction::Rows;
use tokio::time::sleep;

use super::fault::{Action, Fault};
use super::handle::World;
use super::storage::complete;

/// How long the members are down for a restore.
const DOWNTIME: Duration = Duration::from_millis(200);

/// An upper bound for all row keys, which begin with a letter.
const MAX_KEY: &[u8] = &[0xff];

const NO_LIMIT: usize = i32::MAX as usize;

/// All data of the database at one moment, except the user's SQL tables.
#[derive(Debug, Clone, Default)]
pub struct Backup {
    /// The records, including the library's own.
    pub records: Vec<(ClusterIdentity, Record)>,
    /// The rows, in the order of their keys.
    pub rows: Rows,
    /// The reminders.
    pub reminders: Vec<(ClusterIdentity, Reminder)>,
    appended: u64,
}

impl Backup {
    pub(super) fn of(world: &World) -> Self {
        let Some(backend) = world.shared.lock().backend.clone() else { return Self::default() };
        Self::read(&*backend).unwrap_or_else(|error| panic!("cannot read the database: {error}"))
    }

    pub(super) async fn restore(&self, world: &World) {
        world.shared.lock().inject(Duration::ZERO, Fault::new(Action::CrashAll, 0, DOWNTIME));
        sleep(DOWNTIME / 2).await;

        let Some(backend) = world.settings.create_backend() else { panic!("the world has no database") };
        self.write(&*backend).unwrap_or_else(|error| panic!("cannot restore the database: {error}"));
        {
            let mut state = world.shared.lock();
            // A late commit ends with the database to which it was sent.
            state.database.requests.extract(|request| request.caller.is_none());
            state.backend = Some(backend);
            state.note("the database is restored from a backup");
        }
        world.await_stable_cluster().await;
    }

    fn read(backend: &dyn GrainStorage) -> Result<Self, StorageError> {
        let rows = complete(backend.scan(&[]..MAX_KEY, Order::Ascending, NO_LIMIT))?;
        let appended = complete(backend.appended(0))?;
        let mut backup = Self { rows, appended, ..Self::default() };
        for grain in complete(backend.grains(None, NO_LIMIT))? {
            for reminder in complete(backend.reminders(&grain))? {
                backup.reminders.push((grain.clone(), reminder));
            }
            if let Some(record) = complete(backend.load(&grain))? {
                backup.records.push((grain, record));
            }
        }
        Ok(backup)
    }

    fn write(&self, backend: &dyn GrainStorage) -> Result<(), StorageError> {
        for (grain, record) in self.records.iter().cloned() {
            let state = StateChange { grain, old: None, new: NewState::Record(record) };
            complete(backend.commit(&Commit::new(Some(state), Vec::new())))?;
        }
        for (grain, reminder) in &self.reminders {
            complete(backend.replace_reminder(grain, &reminder.method, None, Some(reminder.clone())))?;
        }
        let rows = self.rows.iter().cloned().map(|(key, value)| (key, RowChange::Add(value)));
        complete(backend.commit(&Commit::new(None, rows.collect())))?;
        complete(backend.appended(self.appended)).map(drop)
    }
}
