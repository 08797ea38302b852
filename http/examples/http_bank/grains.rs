//! Grains with the kinds of names, arguments and results that an API can have.

use std::collections::BTreeMap;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::View;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Account {
    cents: u64,
    entries: Vec<Entry>,
}

/// A line of a statement.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Entry {
    cents: u32,
    note: Option<Note>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Note {
    #[schemars(length(min = 1, max = 140))]
    text: String,
    #[serde(default)]
    labels: BTreeMap<String, bool>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) enum Order {
    Oldest,
    Newest,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Declined {
    #[error("{missing} cents are missing")]
    TooLittle { missing: u64 },
    #[error("the account has no entries")]
    Unused,
}

#[gristmill::grain(contract)]
impl Account {
    /// Adds money
    /// to the account.
    ///
    /// Returns the new balance.
    pub(crate) fn deposit(&mut self, cents: u32, note: Option<Note>) -> u64 {
        self.cents += u64::from(cents);
        self.entries.push(Entry { cents, note });
        self.cents
    }

    pub(crate) fn withdraw(&mut self, cents: u64) -> Result<u64, Declined> {
        let missing = cents.saturating_sub(self.cents);
        self.cents = self.cents.checked_sub(cents).ok_or(Declined::TooLittle { missing })?;
        Ok(self.cents)
    }

    pub(crate) fn close(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }

    /// Returns the deposits whose note contains `text`.
    pub(crate) fn search(&self, text: String, limit: Option<u8>, order: Option<Order>) -> Vec<Entry> {
        let mut entries = self.entries.clone();
        entries.retain(|entry| entry.note.as_ref().is_some_and(|note| note.text.contains(&text)));
        if matches!(order, Some(Order::Newest)) {
            entries.reverse();
        }
        entries.truncate(limit.unwrap_or(u8::MAX).into());
        entries
    }

    pub(crate) fn statement(&self, skip: Option<u8>) -> Result<impl Stream<Item = Entry>, Declined> {
        if self.entries.is_empty() {
            return Err(Declined::Unused);
        }
        Ok(stream::iter(self.entries.clone()).skip(skip.unwrap_or(0).into()))
    }

    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|account| account.cents)
    }
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Card {
    is_blocked: bool,
}

#[gristmill::grain(contract, name_type = (String, Uuid, u8))]
impl Card {
    pub(crate) fn block(&mut self) -> bool {
        std::mem::replace(&mut self.is_blocked, true)
    }

    pub(crate) fn owner(&self, view: &View<Self>) -> String {
        view.name().0.clone()
    }
}
