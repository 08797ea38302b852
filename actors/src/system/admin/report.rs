//! Reports on nodes and their grains. They are the only data source for the dashboard, the metrics and the command-line
//! interface of `gristmill-admin`.
//!
//! A report is built on demand from counters and short lists, so its cost does not grow with the number of grains.
//! Calls are counted by the calling node, because only it knows every outcome. Counters and the event log survive a
//! rejoin. Timestamps are milliseconds since the Unix epoch, on the clock of the reporting node.
//!
//! ```
//! use gristmill::report::Wanted;
//!
//! # async fn show(context: gristmill::ClusterContext) -> Result<(), gristmill::report::ReportError> {
//! for member in context.topology().members() {
//!     for (kind, calls) in context.report_of(member.id, Wanted::default()).await?.calls {
//!         println!("{} to {kind}: {} failed, p99 {:?}", member.address, calls.failures(), calls.quantile(0.99));
//!     }
//! }
//! println!("{:?}", context.grain_report(("account", "alice")).await?.activation);
//! # Ok(())
//! # }
//! ```

#[doc(hidden)]
pub mod internal;

pub use crate::call::outcome::Outcome;
pub use crate::system::admin::request::ReportError;
pub use crate::system::admin::request::grain_report::{Activation, FormerOwner, GrainReport, Stored, StoredCall};
pub use crate::system::admin::request::node_report::{NodeReport, Sighting, Wanted};
pub use crate::telemetry::statistics::{CallCounts, Failure, Level, Minute, Note, Pauses, Subject};

use gristmill_core::Member;
use gristmill_messages::{ClusterIdentity, MemberId};

use crate::call::reserved::{DRAINED, is_reserved_kind};
use crate::node::context::ClusterContext;
use crate::runtime::boxed::SyncFuture;
use crate::system::admin::request;
use crate::system::admin::request::{AdminRequest, AdminRequestBody, ask};
use crate::telemetry::event::descriptions::translate_from_wire;

impl ClusterContext {
    /// Returns the report of this node, without contacting any other node.
    pub async fn report(&self, wanted: Wanted) -> NodeReport {
        self.report_boxed(wanted).await
    }

    #[inline(never)]
    fn report_boxed(&self, wanted: Wanted) -> SyncFuture<'_, NodeReport> {
        Box::pin(async move { translated(request::node_report::report(self.current_node(), wanted).await) })
    }

    /// Requests the report of a member.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn report_of(&self, member: MemberId, wanted: Wanted) -> Result<NodeReport, ReportError> {
        let response = ask(self.current_node(), member, AdminRequest::new(AdminRequestBody::Node(wanted))).await?;
        Ok(translated(response.node.unwrap_or_default()))
    }

    /// Requests, through a member, the report of a node that this one does not know: one of the member's
    /// [clients](NodeReport::clients) or, if this node is a client, a member that is [leaving](NodeReport::sightings).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn report_through(
        &self,
        member: MemberId,
        node: MemberId,
        wanted: Wanted,
    ) -> Result<NodeReport, ReportError> {
        let admin_request =
            AdminRequest { client: node.to_string(), ..AdminRequest::new(AdminRequestBody::Node(wanted)) };
        let response = ask(self.current_node(), member, admin_request).await?;
        Ok(translated(response.node.unwrap_or_default()))
    }

    /// Requests the report on a grain from its owner. The grain is neither activated nor called.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn grain_report(&self, grain: impl Into<ClusterIdentity>) -> Result<GrainReport, ReportError> {
        let node = self.current_node();
        let grain = grain.into();
        let owner = request::owner(node, &grain)?;
        let response = ask(node, owner, AdminRequest::new(AdminRequestBody::Grain(grain))).await?;
        Ok(response.grain.unwrap_or_default())
    }
}

/// The application's kinds that a member hosts, excluding the library's internal ones.
pub fn kinds(member: &Member) -> impl Iterator<Item = &str> {
    member.kinds.iter().map(|kind| kind.as_str()).filter(|kind| !is_reserved_kind(kind))
}

/// Whether a member was [drained](crate::Operator::drain).
#[must_use]
pub fn is_drained(member: &Member) -> bool {
    member.kinds.contains(DRAINED)
}

/// The report as the application and the admin server see it.
fn translated(mut report: NodeReport) -> NodeReport {
    for note in &mut report.notes {
        translate_from_wire(note);
    }
    report
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::telemetry::event::ClusterEvent;
    use crate::test_node;

    #[tokio::test]
    async fn pending_handover_keeps_its_released_text_only_between_nodes() {
        let node = test_node::alone();
        let context = ClusterContext::new(Arc::clone(&node));
        let me = node.me.id;
        let wanted = || Wanted::default().notes_after(0);
        node.telemetry.event(ClusterEvent::HandoverPending { identities: 1, members: vec![], after: Duration::ZERO });

        let sent = ask(&node, me, AdminRequest::new(AdminRequestBody::Node(wanted()))).await.unwrap();
        assert_eq!(sent.node.unwrap().notes[0].text, "lets calls wait");

        for report in [context.report(wanted()).await, context.report_of(me, wanted()).await.unwrap()] {
            assert_eq!(report.notes[0].text, "is waiting for a handover");
            assert_eq!(report.notes[0].why, "1 grain may still be active elsewhere");
        }
    }

    #[tokio::test]
    async fn one_suspect_is_logged_in_the_singular() {
        let node = test_node::alone();
        node.telemetry.event(ClusterEvent::EvictionsHalted { suspects: 1 });
        assert_eq!(node.telemetry.events.log.after(0)[0].why, "1 member is suspected");
    }
}
