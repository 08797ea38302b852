//! Erases all grains of some kinds, or those of one tenant.
//!
//! The calling node drives the [passes](gristmill_core::transaction::erasure). It reaches the storage backend through
//! the [`Inspector`](crate::persistence::inspect::Inspector), and asks each host for its activations.
//!
//! In each pass, `persistence/inspect/search.rs` finds the stored grains, and `system/admin/request/activations.rs` the
//! active ones. `persistence/inspect/erase.rs` cancels the calls to them, and deletes them. No interceptor runs. The
//! calling node keeps a hash of each grain in memory.
//!
//! If a kind has had no host for a minute, the erasure drops its indexes, for all tenants. They are rebuilt when the
//! kind is deployed again. A member drops none in its first minute.
//!
//! # Related cleanup
//! - *core* `placement/beginning.rs` keeps a reader or a late message from recreating a deleted grain.
//! - `system/storage/topic_cleanup.rs` removes unused topics.
//! - `system/storage/unhosted.rs` reports kinds that have stored grains but no host.
//! - `persistence/orphans.rs` removes the rows that version 0.1.1 has left for cancelled calls.

mod error;
mod pass;
mod progress;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::transaction::erasure::{PassEnd, Passes};
use gristmill_messages::{ClusterIdentity, logging};
use tokio::time::sleep;

pub use self::error::ErasureError;
use self::pass::{Mode, Pass, check_hosts};
pub use self::progress::ErasureCounts;
use self::progress::{Observer, Progress};
use crate::call::schema::inspection::ErasureScope;
use crate::node::context::ClusterContext;
use crate::persistence::inspect::check_grain;
use crate::runtime::boxed::BoxFuture;
use crate::system::admin::report::internal::{record_command, record_result};
use crate::telemetry::event::Operation;

/// Lets the messages arrive that the deleted grains have sent.
const PASS_INTERVAL: Duration = Duration::from_millis(100);

/// An erasure of many grains: see [`Operator::erase_all`](crate::Operator::erase_all). It is displayed as a
/// description of those grains.
#[derive(Clone)]
#[must_use = "an erasure does nothing until `run` is awaited"]
pub struct Erasure {
    cluster: ClusterContext,
    user: String,
    reason: String,
    scope: ErasureScope,
    observer: Observer,
}

/// The kinds of an erasure. Choose either one tenant or all their grains to get the [`Erasure`].
#[derive(Debug, Clone)]
#[must_use = "choose `first_part` or `whole_kind`"]
pub struct ErasureBuilder(Erasure);

impl ErasureBuilder {
    pub(super) fn new(cluster: ClusterContext, user: String, reason: String, kinds: BTreeSet<String>) -> Self {
        let scope = ErasureScope { kinds: kinds.into_iter().collect(), first_part: None };
        Self(Erasure { cluster, user, reason, scope, observer: Arc::new(|_| ()) })
    }

    /// Selects all grains of the kinds, of every tenant.
    pub fn whole_kind(self) -> Erasure {
        self.0
    }

    /// Selects the grains whose name is a tuple with this first element, or is this value itself and not a tuple.
    ///
    /// The part `1` selects the names `1` and `(1, 7)`, but neither `(10, 7)` nor the string `"1/7"`. As in a name, the
    /// number `1` and the string `"1"` are the same. An empty string is [invalid](ErasureError::Invalid).
    #[cfg(feature = "serde")]
    #[doc(alias = "tenant", alias = "prefix")]
    pub fn first_part(self, part: impl serde::Serialize) -> Erasure {
        self.__first_part_text(crate::call::json::name_to_text(&part))
    }

    /// For the crate `gristmill-admin`, which does not need the feature `serde`. Not a stable API.
    #[doc(hidden)]
    pub fn __first_part_text(mut self, part: String) -> Erasure {
        self.0.scope.first_part = Some(part);
        self.0
    }
}

impl Erasure {
    /// Calls a function with the counts so far, whenever they have grown. It must not block.
    pub fn on_progress(self, observer: impl Fn(&ErasureCounts) + Send + Sync + 'static) -> Self {
        Self { observer: Arc::new(observer), ..self }
    }

    /// Counts what [`run`](Self::run) would erase. It changes nothing, and activates none of the grains.
    ///
    /// # Errors
    /// See [`ErasureError`].
    pub async fn dry_run(&self) -> Result<ErasureCounts, ErasureError> {
        self.validate()?;
        check_hosts(&self.cluster, &self.scope).await?;
        let mut progress = self.progress();
        Pass::new(&self.cluster, &self.scope, Mode::Count, &mut progress).run().await?;
        Ok(self.with_unknown_kinds(progress.counts))
    }

    /// Erases the grains, and returns once a further search has found no data of them. Dropping the future stops the
    /// erasure. To finish it after that, an error or a crash, run it again.
    ///
    /// # Errors
    /// See [`ErasureError`].
    pub async fn run(&self) -> Result<ErasureCounts, ErasureError> {
        self.validate()?;
        check_hosts(&self.cluster, &self.scope).await?;
        record_command(&self.cluster, Operation::EraseAll(self.to_string()), &self.user, &self.reason);
        let mut progress = self.progress();
        let result = self.run_passes(&mut progress).await;

        let verb = if result.is_ok() { "has erased" } else { "has not finished erasing" };
        let error = result.as_ref().err().map(ToString::to_string);
        let text = format!("{verb} {self} ({} deleted), for {}", progress.counts.total_grains(), self.user);
        record_result(&self.cluster, &text, error.as_deref());
        result.map(|()| self.with_unknown_kinds(progress.counts))
    }

    fn run_passes<'a>(&'a self, progress: &'a mut Progress) -> BoxFuture<'a, Result<(), ErasureError>> {
        Box::pin(async move {
            let mut passes = Passes::default();
            loop {
                let mode = if passes.interrupts_calls() { Mode::InterruptAndDelete } else { Mode::Delete };
                let mut pass = Pass::new(&self.cluster, &self.scope, mode, progress);
                pass.run().await?;
                match passes.end(pass.finding) {
                    PassEnd::Repeat => sleep(PASS_INTERVAL).await,
                    PassEnd::Finish => return Ok(()),
                    PassEnd::GiveUp => return Err(pass.error()),
                }
            }
        })
    }

    fn with_unknown_kinds(&self, mut counts: ErasureCounts) -> ErasureCounts {
        for (kind, grains) in &counts.grains {
            if *grains == 0 && !self.cluster.current_node().view.has_recent_host(kind) {
                logging::warn!(%kind, "an erasure has found no grain and no host of a kind: check its spelling");
                counts.unknown_kinds.push(kind.clone());
            }
        }
        counts
    }

    fn validate(&self) -> Result<(), ErasureError> {
        let ErasureScope { kinds, first_part } = &self.scope;
        if kinds.is_empty() {
            return Err(ErasureError::Invalid("name at least one kind to erase".into()));
        }
        if first_part.as_deref() == Some("") {
            return Err(ErasureError::Invalid("the first part is empty: pass that of the names to erase".into()));
        }
        for kind in kinds {
            check_grain(&ClusterIdentity::new(kind, first_part.as_deref().unwrap_or("-")))?;
        }
        Ok(())
    }

    fn progress(&self) -> Progress {
        Progress::new(self.to_string(), &self.scope.kinds, Arc::clone(&self.observer))
    }
}

impl fmt::Display for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = self.scope.kinds.join(", ");
        match &self.scope.first_part {
            Some(part) => write!(f, "the grains of {kinds} with the first part {part:?}"),
            None => write!(f, "all grains of {kinds}"),
        }
    }
}

impl fmt::Debug for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Erasure").field(&self.scope).finish()
    }
}
