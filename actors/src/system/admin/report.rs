//! What nodes tell about themselves and their grains. The page, the metrics and the command line of `gristmill-admin`
//! read nothing else.
//!
//! A report is made when it is asked for, from counters and short lists: its cost does not grow with the number of
//! grains. Calls are counted by the node that makes them, which alone knows each outcome. Counters and notes go on when
//! a node rejoins. Points in time are milliseconds since 1970, on the clock of the node that tells.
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

pub use crate::call::outcome::Outcome;
pub use crate::system::admin::request::ReportError;
pub use crate::system::admin::request::grain_report::{Activation, FormerOwner, GrainReport, Stored, StoredCall};
pub use crate::system::admin::request::node_report::{NodeReport, Sighting, Wanted};
pub use crate::telemetry::statistics::{CallCounts, Failure, Level, Minute, Note, Pauses, Subject};

use gristmill_core::Member;
use gristmill_messages::{ClusterIdentity, MemberId};

use crate::call::reserved::{DRAINED, is_own};
use crate::node::context::ClusterContext;
use crate::system::admin::request;
use crate::system::admin::request::{AdminRequest, Question, ask};

impl ClusterContext {
    /// The report of this node. It costs no message to another one.
    pub async fn report(&self, wanted: Wanted) -> NodeReport {
        request::node_report::report(self.node(), wanted).await
    }

    /// Asks a member for its report.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn report_of(&self, member: MemberId, wanted: Wanted) -> Result<NodeReport, ReportError> {
        Ok(ask(self.node(), member, AdminRequest::new(Question::Node(wanted))).await?.node.unwrap_or_default())
    }

    /// Asks through a member for the report of a node that this one does not know: one of its
    /// [clients](NodeReport::clients), or on a client a member that [leaves](NodeReport::sightings).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn report_through(
        &self,
        member: MemberId,
        node: MemberId,
        wanted: Wanted,
    ) -> Result<NodeReport, ReportError> {
        let admin_request = AdminRequest { client: node.to_string(), ..AdminRequest::new(Question::Node(wanted)) };
        Ok(ask(self.node(), member, admin_request).await?.node.unwrap_or_default())
    }

    /// Asks the owner of a grain about it. The grain is neither activated nor called.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub async fn grain_report(&self, grain: impl Into<ClusterIdentity>) -> Result<GrainReport, ReportError> {
        let (node, grain) = (self.node(), grain.into());
        let owner = request::owner(node, &grain)?;
        Ok(ask(node, owner, AdminRequest::new(Question::Grain(grain))).await?.grain.unwrap_or_default())
    }
}

/// Your kinds that a member hosts, without those of the library.
pub fn kinds(member: &Member) -> impl Iterator<Item = &str> {
    member.kinds.iter().map(|kind| kind.as_str()).filter(|kind| !is_own(kind))
}

/// Whether a member was [drained](crate::Operator::drain).
#[must_use]
pub fn is_drained(member: &Member) -> bool {
    member.kinds.contains(DRAINED)
}
