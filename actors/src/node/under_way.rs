use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::metrics::{PARTS, own_part};

/// Counts the calls of one life of a node that have not ended, so that it can wait for them before it ends itself.
#[derive(Debug, Default)]
pub(crate) struct UnderWay {
    parts: [Part; PARTS],
    closed: AtomicBool,
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct Part(AtomicUsize);

/// One call. It leaves the part that it has entered, on whichever thread it ends, so that no part is zero too early.
pub(crate) struct Entered<'a>(&'a Part);

impl UnderWay {
    /// None once it is closed.
    #[inline]
    pub(crate) fn enter(&self) -> Option<Entered<'_>> {
        let part = self.parts.get(own_part())?;
        // Counted first: a call that finds it open is seen by whoever closes it.
        part.0.fetch_add(1, SeqCst);
        Some(Entered(part)).filter(|_| !self.is_closed())
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, SeqCst);
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.iter().all(|part| part.0.load(SeqCst) == 0)
    }
}

impl Drop for Entered<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, SeqCst);
    }
}
