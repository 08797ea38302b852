//! The sorts of grains that an item cannot be.

use futures_util::{Stream, StreamExt as _};
use gristmill::{Call, Grain, GrainContext, GrainError, Kind, Reply, State, Turn, View};

use super::grain::{ItemClient, PARTNER};

pub(super) fn all() -> [Kind; 4] {
    [
        Kind::of::<Page>(),
        Kind::of::<StrictPage>().create_on_read(false),
        Kind::of::<Cart>(),
        Kind::new("tally", Tally::default),
    ]
}

#[gristmill::value]
#[derive(Default, Clone)]
pub(super) struct Page {
    starts: u32,
    ends: u32,
}

#[gristmill::grain]
impl Page {
    #[call(on_activate)]
    fn start(&mut self) {
        self.starts += 1;
    }

    #[call(on_deactivate)]
    fn end(&mut self) {
        self.ends += 1;
    }

    pub(super) fn starts(&self) -> u32 {
        self.starts
    }

    pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.changes().map(|page| page.starts)
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
pub(super) struct StrictPage {
    starts: u32,
}

#[gristmill::grain]
impl StrictPage {
    #[call(on_activate)]
    fn start(&mut self) {
        self.starts += 1;
    }

    pub(super) fn starts(&self) -> u32 {
        self.starts
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
pub(super) struct Cart {
    items: u32,
}

#[gristmill::grain(memory, movable)]
impl Cart {
    pub(super) fn add(&mut self) {
        self.items += 1;
    }

    pub(super) fn submit(&mut self, turn: &Turn<Self>) {
        turn.send(ItemClient::new(turn, PARTNER).finish());
    }
}

#[derive(Default)]
struct Tally {
    count: State<u64>,
}

impl Grain for Tally {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.count = State::load(context).await?;
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.count.save(|count| *count += 1).await?;
        Reply::empty()
    }
}
