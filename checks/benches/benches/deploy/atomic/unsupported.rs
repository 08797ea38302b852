//! Replaces `atomic.rs` in the builds before 0.1.4, which run only members and clients.

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) struct Load;

impl Load {
    pub(crate) fn start(_: Vec<String>) -> Self {
        unreachable!("this build has no atomic calls")
    }

    pub(crate) fn audit(self, _: &str, _: bool) -> u64 {
        unreachable!("this build has no atomic calls")
    }
}
