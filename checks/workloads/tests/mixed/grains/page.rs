//! The grain whose `on_activate` writes, and that has no caller after its deletion. Each operation has its own.

use futures_util::{Stream, StreamExt as _};
use gristmill::View;
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Page {
    writes: u32,
}

#[gristmill::grain]
impl Page {
    pub fn write(&mut self) {
        self.writes += 1;
    }

    pub fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.changes().map(|page| page.writes)
    }

    #[call(on_activate)]
    fn start(&mut self) {
        self.write();
    }
}
