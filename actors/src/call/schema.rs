//! The types that are generated from `proto/internal/`: see `proto/README.md`. The module that uses a type adds its
//! methods and re-exports it.
#![allow(unreachable_pub, clippy::all, reason = "generated code")]

#[cfg(feature = "serde")]
pub(crate) mod atomic {
    use gristmill_core::transaction::atomic::Stage;

    include!("../../generated/atomic.rs");
}

pub(crate) mod inspection {
    use gristmill_core::transaction::inspection::Command;
    use gristmill_messages::ClusterIdentity;

    include!("../../generated/inspection.rs");
}

pub(crate) mod join {
    include!("../../generated/join.rs");
}

pub(crate) mod links {
    include!("../../generated/links.rs");
}

pub(crate) mod placement {
    include!("../../generated/placement.rs");
}

pub(crate) mod statistics {
    include!("../../generated/statistics.rs");
}

pub(crate) mod ownership {
    include!("../../generated/ownership.rs");
}

pub(crate) mod witness {
    include!("../../generated/witness.rs");
}
