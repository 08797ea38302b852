//! Decides whether an erasure needs another pass.

/// A pass is not a snapshot, so it can miss a grain that moves. Two passes suffice unless calls are pending.
const MIN_PASSES: u32 = 2;

const MAX_PASSES: u32 = 12;

/// A singleton, or a grain with a reader, is active again in each pass.
const MAX_PASSES_WITHOUT_DATA: u32 = 3;

const MAX_FAILED_PASSES: u32 = 2;

/// What a pass has found. A later variant outweighs an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// No selected grain.
    #[default]
    Nothing,
    /// An activation, which may have had no data.
    Activation,
    /// A record, a row, a reminder or a call.
    StoredData,
    /// A grain whose deletion has failed.
    Failure,
}

/// What follows a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassEnd {
    /// Another pass.
    Repeat,
    /// The erasure is complete.
    Finish,
    /// Grains cannot be deleted, or keep being created.
    GiveUp,
}

/// The passes that have ended.
#[derive(Debug, Default)]
pub struct Passes {
    ended: u32,
    /// Of the latest passes, without a gap.
    without_data: u32,
    failed: u32,
}

impl Passes {
    /// Whether the next pass cancels the calls between selected grains before it deletes their targets.
    ///
    /// A deletion waits for the running turn, which may send the next call of an endless cycle. The cancellation makes
    /// the commit of that turn fail. That is reported as an error, so the first passes avoid it.
    #[must_use]
    pub const fn interrupts_calls(&self) -> bool {
        self.ended >= MIN_PASSES
    }

    /// Ends a pass.
    pub fn end(&mut self, finding: Finding) -> PassEnd {
        self.ended += 1;
        self.without_data = if finding < Finding::StoredData { self.without_data + 1 } else { 0 };
        self.failed += u32::from(finding == Finding::Failure);
        match finding {
            Finding::Nothing if self.ended >= MIN_PASSES => PassEnd::Finish,
            Finding::Activation if self.without_data >= MAX_PASSES_WITHOUT_DATA => PassEnd::Finish,
            Finding::Failure if self.failed >= MAX_FAILED_PASSES => PassEnd::GiveUp,
            Finding::StoredData | Finding::Failure if self.ended >= MAX_PASSES => PassEnd::GiveUp,
            Finding::Nothing | Finding::Activation | Finding::StoredData | Finding::Failure => PassEnd::Repeat,
        }
    }
}
