//! What a member reports of its memory budget.

/// The result of the latest check of a member's memory budget.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemoryReport {
    /// The budget for the estimate, after its correction by the resident memory.
    #[prost(uint64, tag = "1")]
    pub corrected_budget: u64,
    /// Since when the member cannot free enough memory.
    #[prost(uint64, optional, tag = "2")]
    pub exceeded_since: Option<u64>,
    /// Why it cannot, and what to do.
    #[prost(string, tag = "3")]
    pub cause: String,
    /// Since when it keeps deactivating the same grains.
    #[prost(uint64, optional, tag = "4")]
    pub thrashing_since: Option<u64>,
}
