//! Rows as version 0.1.1 leaves them.

use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{PossibleOrphans, StoredCall};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::World;
use crate::transactions::oracle::{BROKEN, RELAY};

impl World {
    /// Returns the slot of the rows that belong to no grain.
    pub(super) fn plant_legacy_rows(&mut self) -> u8 {
        for _ in 0..self.random.random_range(1..12) {
            self.plant_legacy_row();
        }
        self.plant_call_without_grain()
    }

    /// Whether a pass over the schedule would still remove rows.
    pub(super) fn has_orphans(&self) -> bool {
        let rows_of = |table: Table| {
            self.storage.rows.range(table.all()).map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        !PossibleOrphans::among(rows_of(Table::Due)).removals(rows_of(Table::Schedule)).is_empty()
    }

    fn plant_legacy_row(&mut self) {
        let grain = self.random.random_range(0..BROKEN);
        let identity = self.oracle.grains[grain].clone();
        let name =
            if grain == RELAY { 1_000_000 + self.oracle.calls.len() as u64 } else { self.random.random_range(0..6) };
        let inbox = Table::Inbox.key(&identity, &[]);
        let time = (self.now / 2_000 + self.random.random_range(0..5)) * 2_000;
        let scheduled = Table::Schedule.key(&identity, &[&StoredCall::hash_of_name(&name.to_string())]);
        let has_marker = self.random.random_bool(0.5);

        match self.random.random_range(0..6) {
            // A marker whose call a late commit has removed.
            0 => {
                let key = self.storage.append(&inbox, Bytes::new());
                self.storage.rows.remove(&key);
                self.storage.rows.insert(keys::marker(&key), Bytes::new());
            }
            // The `D` row of a call that a later activation has cancelled.
            1 => {
                self.storage.rows.insert(keys::due(&scheduled, time), Bytes::new());
            }
            2 => {
                self.storage.append(&inbox, Bytes::from_static(b"\xff"));
            }
            3 => {
                let (number, call) = self.new_call(0, grain, self.now - 5_000);
                self.oracle.plant(number, None);
                let key = self.storage.append(&inbox, call.encode_to_vec().into());
                if has_marker {
                    self.plant_marker(&key, number);
                }
            }
            _ if self.storage.rows.contains_key(&scheduled) => {}
            draw => {
                let number = self.plant_scheduled_call(grain, name, scheduled.clone(), time);
                // That version's cleanup may have deleted the `D` row.
                if draw == 4 {
                    self.storage.rows.insert(keys::due(&scheduled, time), Bytes::new());
                }
                if has_marker {
                    self.plant_marker(&scheduled, number);
                }
            }
        }
    }

    /// Returns the number of the call.
    fn plant_scheduled_call(&mut self, grain: usize, name: u64, key: Bytes, time: u64) -> usize {
        let (number, call) = self.new_call(grain, grain, self.now - 5_000);
        let call = StoredCall { due: time, next: time, ..call };
        self.oracle.calls[number].due = Some(time);
        self.oracle.plant(number, Some(name));
        self.storage.rows.insert(key, call.encode_to_vec().into());
        number
    }

    fn plant_marker(&mut self, key: &[u8], call: usize) {
        self.storage.rows.insert(keys::marker(key), Bytes::new());
        self.oracle.calls[call].chargeable_crashes += 1;
    }

    /// Returns its slot.
    fn plant_call_without_grain(&mut self) -> u8 {
        // Version 0.1.1 mistakes an orphaned marker for a call without a grain, which fails and is retried.
        let nobody = ClusterIdentity::new("", "");
        let call = StoredCall { failures: 1, next: self.now, ..StoredCall::default() };
        let scheduled = Table::Schedule.key(&nobody, &[]);
        self.storage.rows.insert(keys::due(&scheduled, self.now), Bytes::new());
        self.storage.rows.insert(scheduled, call.encode_to_vec().into());
        keys::slot(&nobody)
    }
}
