//! Operator commands, which any node of a running cluster can issue.

use std::time::Duration;

use gristmill_core::grace::ABORT_TIMEOUT;
use gristmill_core::{Address, Member};
use gristmill_messages::{ClusterIdentity, MemberId};
use tokio::time::{sleep, timeout};

use crate::node::context::ClusterContext;
use crate::runtime::clock::milliseconds;
use crate::system::admin::erasure::ErasureBuilder;
use crate::system::admin::report::{ReportError, Wanted, is_drained, kinds};
use crate::system::admin::request::command::{CommandAction, CommandRefusal, OperatorCommand, may_drain};
use crate::system::admin::request::{AdminRequest, AdminRequestBody, ask, owner};

/// Matches the default termination grace period of a Kubernetes pod.
const DEFAULT_GRACE: Duration = Duration::from_secs(30);

/// The deactivation rate of idle stored grains on one core.
const GRAINS_PER_SECOND: f64 = 25_000.0;

/// How often the topology is polled for a member that is expected to rejoin.
const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Issues operator commands on behalf of a user. The member that executes a command publishes a
/// [`ClusterEvent::Ordered`](crate::ClusterEvent::Ordered). A command that has been sent continues if its future is
/// dropped, except for an [erasure](Self::erase_all).
///
/// ```
/// # use gristmill::ClusterContext;
/// # use gristmill::membership::MemberId;
/// # use gristmill::monitoring::OperatorError;
/// # async fn repair(context: ClusterContext, id: MemberId) -> Result<(), OperatorError> {
/// let operator = context.operator("oncall").reason("the disk is failing");
/// println!("{} grains move", operator.plan_drain(id).await?.grains);
/// let drained = operator.drain(id).await?;
/// operator.reason("it has a new disk").host(drained.id).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Operator {
    cluster: ClusterContext,
    user: String,
    reason: String,
    grace: Duration,
}

/// The expected effect of a [drain](Operator::drain).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainPlan {
    /// The number of grains to deactivate. Each activates on another member, at the latest when it is next called.
    pub grains: u64,
    /// The members that take them over.
    pub takers: Vec<Address>,
    /// The estimated duration, if the grains deactivate promptly.
    pub takes: Duration,
    /// The grace period, after which grains that are still running are stopped forcibly.
    pub grace: Duration,
}

/// A member that has rejoined, after a drain or to resume hosting.
#[doc(alias = "rejoined")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Returned {
    /// The member's new id.
    pub id: MemberId,
    /// The number of grains that outlasted the grace period and were stopped without `on_deactivate`.
    pub cut_off: u64,
}

/// The reason that a command was not executed, or may not have been. Retrying is safe, but a member that has been
/// drained or has resumed hosting has a new id: look up its address in the topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperatorError {
    /// The member was not found, or did not respond. In the latter case it may have started the command.
    #[error(transparent)]
    NotReached(#[from] ReportError),
    /// The member is shutting down, or executing an earlier command. Nothing has changed.
    #[error("the member is leaving; retry after it rejoins")]
    Leaving,
    /// No other member could host its grains. If this is detected only after the drain, the member resumes hosting on
    /// its own. A member with a movable or write-behind kind does not count a host that fails to respond.
    #[error("no other member hosts {}: start one first, or have a drained one resume hosting", kinds.join(", "))]
    LastHost {
        /// The kinds that only this member hosts.
        kinds: Vec<String>,
    },
    /// The member started the command, but did not rejoin in time. It keeps trying unless it has stopped. It may
    /// still be waiting for a new owner to fetch its memory, so do not kill it.
    #[error("the member did not rejoin within {0:?}: check its log")]
    NotBack(Duration),
    /// The member is back under a new id, but not in the wanted state. A restart or an eviction has interrupted the
    /// command, or another command has undone it. Retry with the new id.
    #[error("the member has restarted or rejoined as {0}, and the command is not in effect: repeat it")]
    Restarted(MemberId),
}

impl ClusterContext {
    /// Returns a handle for draining members, and for deactivating and erasing grains. `user` is only recorded:
    /// authorization is the caller's responsibility.
    #[must_use]
    pub fn operator(&self, user: impl Into<String>) -> Operator {
        Operator { cluster: self.clone(), user: user.into(), reason: String::new(), grace: DEFAULT_GRACE }
    }
}

impl Operator {
    /// Sets the reason that is recorded in the command's event.
    #[must_use]
    pub fn reason(self, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    /// How long the grains of a drained member may take to deactivate. Default 30 s. The member then waits
    /// until the new owners have fetched the memory that moves: at most 10 s without a movable or write-behind kind.
    #[must_use]
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Returns what [`drain`](Self::drain) would do, without changing anything.
    ///
    /// # Errors
    /// Returns the error with which the drain would fail.
    #[doc(alias = "dry run")]
    pub async fn plan_drain(&self, member: MemberId) -> Result<DrainPlan, OperatorError> {
        let topology = self.cluster.topology();
        let member = self.member(member)?;
        may_drain(&topology, &member).map_err(refused)?;

        let grains = self.cluster.report_of(member.id, Wanted::default()).await?.grains.values().sum();
        let takes_over =
            |other: &&Member| other.id != member.id && kinds(&member).any(|kind| other.kinds.contains(kind));
        let takers = topology.members().iter().filter(takes_over).map(|other| other.address.clone()).collect();

        let timing = &self.cluster.current_node().config.timing.membership;
        let deactivation = Duration::from_secs_f64(grains as f64 / GRAINS_PER_SECOND).min(self.grace);
        Ok(DrainPlan {
            grains,
            takers,
            takes: deactivation + timing.leave_linger + timing.probe_interval,
            grace: self.grace,
        })
    }

    /// Makes a member hand over its grains as in a graceful shutdown, and rejoin without hosting any. Returns its new
    /// id once it has rejoined. It stays drained until [`host`](Self::host) is called or its process restarts.
    ///
    /// Its process can make calls throughout. As after an [eviction](crate::OnEviction::Rejoin), its streams of topics
    /// end and its shared values are removed.
    ///
    /// # Errors
    /// See [`OperatorError`]. If the member's process restarts during the drain, this fails as soon as it is back.
    pub async fn drain(&self, member: MemberId) -> Result<Returned, OperatorError> {
        let member = self.member(member)?;
        let rejoined = self.rejoin(&member, Hosting::Drained).await?;

        // The other hosts may have left during the drain. The member then resumes hosting, which is not a restart.
        let host = if is_drained(&rejoined) { &member } else { &rejoined };
        may_drain(&self.cluster.topology(), host).map_err(refused)?;
        let id = confirm(&rejoined, Hosting::Drained)?;
        let report = self.cluster.report_of(id, Wanted::default()).await?;
        Ok(Returned { id, cut_off: report.cut_off })
    }

    /// Makes a drained member rejoin with its kinds and resume hosting. Returns its new id once it has rejoined.
    ///
    /// # Errors
    /// See [`OperatorError`].
    pub async fn host(&self, member: MemberId) -> Result<Returned, OperatorError> {
        let member = self.member(member)?;
        let rejoined = self.rejoin(&member, Hosting::Active).await?;
        let id = confirm(&rejoined, Hosting::Active)?;
        Ok(Returned { id, cut_off: 0 })
    }

    /// Deactivates a grain, like [`GrainRef::deactivate`](crate::GrainRef::deactivate).
    ///
    /// # Errors
    /// See [`OperatorError`].
    #[doc(alias = "deactivate")]
    pub async fn end(&self, grain: impl Into<ClusterIdentity>) -> Result<(), OperatorError> {
        let grain = grain.into();
        self.send(owner(self.cluster.current_node(), &grain)?, CommandAction::Deactivate(grain)).await
    }

    /// Prepares the erasure of these kinds: of one tenant with `first_part`, or of all with `whole_kind`. No member
    /// needs to host the kinds, and no interceptor runs.
    ///
    /// It [deletes](crate::GrainRef::delete) each grain that has stored data, a pending call or an activation, as
    /// background work. It also cancels the calls that other grains have scheduled for them, and sends the fallbacks of
    /// those calls. Name kinds that call each other in one erasure, and stop their other callers first.
    ///
    /// ```
    /// # use gristmill::ClusterContext;
    /// # use gristmill::monitoring::ErasureError;
    /// # async fn retire(context: ClusterContext) -> Result<(), ErasureError> {
    /// let erasure = context.operator("oncall").reason("the feature was removed").erase_all(["voucher"]).whole_kind();
    /// println!("{} grains are left", erasure.dry_run().await?.total_grains());
    /// erasure.run().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "delete", alias = "purge", alias = "GDPR")]
    pub fn erase_all(&self, kinds: impl IntoIterator<Item = impl Into<String>>) -> ErasureBuilder {
        let kinds = kinds.into_iter().map(Into::into).collect();
        ErasureBuilder::new(self.cluster.clone(), self.user.clone(), self.reason.clone(), kinds)
    }

    /// Asks a member to rejoin in the wanted state, unless it is in that state. Returns the next instance at its
    /// address, whose state may differ.
    async fn rejoin(&self, member: &Member, wanted: Hosting) -> Result<Member, OperatorError> {
        if Hosting::of(member) == wanted {
            return Ok(member.clone());
        }
        let before = self.cluster.topology();
        self.send(member.id, CommandAction::Host(wanted == Hosting::Active)).await?;

        // Earlier instances may still be listed, and clock skew can give them a higher id.
        let is_new = |id| id != member.id && before.member(id).is_none() && !before.blocked().contains(&id);
        let is_successor = |it: &&Member| it.address == member.address && is_new(it.id);
        let rejoined = async {
            loop {
                if let Some(rejoined) = self.cluster.topology().members().iter().find(is_successor) {
                    return rejoined.clone();
                }
                sleep(REJOIN_POLL_INTERVAL).await;
            }
        };
        let join_timeout = self.cluster.current_node().config.timing.membership.join_timeout;
        let limit = self.grace.saturating_add(ABORT_TIMEOUT + join_timeout * 3);
        timeout(limit, rejoined).await.map_err(|_| OperatorError::NotBack(limit))
    }

    async fn send(&self, member: MemberId, action: CommandAction) -> Result<(), OperatorError> {
        let command = OperatorCommand {
            user: self.user.clone(),
            reason: self.reason.clone(),
            grace: milliseconds(self.grace),
            action: Some(action),
        };
        let response =
            ask(self.cluster.current_node(), member, AdminRequest::new(AdminRequestBody::Command(command))).await?;
        match response.refusal {
            Some(refusal) => Err(refused(refusal)),
            None => Ok(()),
        }
    }

    fn member(&self, id: MemberId) -> Result<Member, OperatorError> {
        let topology = self.cluster.topology();
        if topology.leaving().iter().any(|member| member.id == id) {
            return Err(OperatorError::Leaving);
        }
        Ok(topology.member(id).ok_or(ReportError::NoMember(id))?.clone())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Hosting {
    Active,
    Drained,
}

impl Hosting {
    fn of(member: &Member) -> Self {
        if is_drained(member) { Self::Drained } else { Self::Active }
    }
}

/// Returns the id of a member that has rejoined, if it is in the wanted state.
fn confirm(rejoined: &Member, wanted: Hosting) -> Result<MemberId, OperatorError> {
    if Hosting::of(rejoined) == wanted { Ok(rejoined.id) } else { Err(OperatorError::Restarted(rejoined.id)) }
}

fn refused(CommandRefusal { sole_host_of: kinds }: CommandRefusal) -> OperatorError {
    if kinds.is_empty() { OperatorError::Leaving } else { OperatorError::LastHost { kinds } }
}
