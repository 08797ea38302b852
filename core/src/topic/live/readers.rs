//! The nodes that read a topic for their streams. Each names its own position, so the topic needs to know them only in
//! order to keep their messages.

use alloc::collections::BTreeMap;

use prost::Message;

use super::buffer::{Buffer, count_within};
use super::format::{LEASE_TICKS, Messages, Position, Read};

#[derive(Clone, PartialEq, Message)]
pub(super) struct Readers {
    #[prost(btree_map = "fixed64, message", tag = "1")]
    by_id: BTreeMap<u64, KnownReader>,
}

#[derive(Clone, PartialEq, Message)]
struct KnownReader {
    #[prost(uint64, tag = "1")]
    position: u64,
    #[prost(uint32, tag = "2")]
    lease: u32,
}

impl Readers {
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn contains(&self, reader: u64) -> bool {
        self.by_id.contains_key(&reader)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        self.by_id.values().map(|reader| reader.position)
    }

    /// A new reader begins after the message `start`.
    pub(super) fn read(&mut self, read: &Read, start: u64, buffer: &Buffer, max_bytes: usize) -> Messages {
        let end = buffer.end();
        let has_lost_epoch = read.positions.first().is_some_and(|latest| latest.epoch != end.epoch);
        let from = match read.positions.iter().find(|known| known.epoch == end.epoch) {
            Some(known) => *known,
            None if has_lost_epoch => Position::default(),
            None => Position { number: start, ..end },
        };
        let passed = from.number.clamp(buffer.dropped(), end.number);
        self.by_id.insert(read.reader, KnownReader { position: passed, lease: LEASE_TICKS });

        let overrun = passed.saturating_sub(from.number);
        let lost = end.lost.saturating_sub(from.lost);
        let count = count_within(buffer.after(passed), max_bytes);
        Messages {
            position: Position { number: passed.saturating_add(count as u64), ..end },
            messages: buffer.after(passed).take(count).map(|message| message.json.clone()).collect(),
            missed: overrun.saturating_add(lost).saturating_add(has_lost_epoch.into()),
        }
    }

    pub(super) fn remove(&mut self, reader: u64) {
        self.by_id.remove(&reader);
    }

    pub(super) fn tick(&mut self) {
        self.by_id.retain(|_, reader| reader.lease > 0);
        for reader in self.by_id.values_mut() {
            reader.lease -= 1;
        }
    }
}
