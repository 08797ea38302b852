use tokio::sync::OwnedSemaphorePermit;

/// The permits that one transaction holds against the pool's limits.
pub(in crate::backend::postgres) struct Permits {
    pub(super) slot: Option<OwnedSemaphorePermit>,
    pub(super) writer: Option<OwnedSemaphorePermit>,
}

impl Permits {
    pub(super) const fn writes(&self) -> bool {
        self.writer.is_some()
    }

    pub(super) const fn has_slot(&self) -> bool {
        self.slot.is_some()
    }

    pub(super) fn release_slot(&mut self) {
        self.slot = None;
    }
}
