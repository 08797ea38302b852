//! Changes to a running cluster, from any of its nodes: [`Operator`].

use std::time::Duration;

use gristmill_core::{Address, Member};
use gristmill_messages::{ClusterIdentity, MemberId};
use gristmill_storage::internal::milliseconds;
use tokio::time::{sleep, timeout};

use crate::node::context::ClusterContext;
use crate::system::admin::report::{ReportError, Wanted, is_drained, kinds};
use crate::system::admin::request::command::{Order, Refusal, Task, may_drain};
use crate::system::admin::request::{AdminRequest, Question, ask, owner};

/// As long as Kubernetes waits for a pod.
const GRACE: Duration = Duration::from_secs(30);

/// Idle grains that end in a second: less than half of what `docs/performance.md` has.
const GRAINS_PER_SECOND: f64 = 100_000.0;

/// How often the topology is looked at for a member that is to return.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Gives orders in the name of a user. Each leaves a [`ClusterEvent::Ordered`](crate::ClusterEvent::Ordered) on the
/// member that carries it out. An order that was given goes on if its future is dropped.
///
/// ```
/// # use gristmill::{ClusterContext, MemberId, OperatorError};
/// # async fn mend(context: ClusterContext, id: MemberId) -> Result<(), OperatorError> {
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

/// What a [drain](Operator::drain) would do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainPlan {
    /// The activations that end. Each starts on another member when it is called.
    pub grains: u64,
    /// The members that take them over.
    pub takers: Vec<Address>,
    /// About how long it takes if the grains end at once.
    pub takes: Duration,
    /// After this time, grains that still run are cut off.
    pub grace: Duration,
}

/// A member that was drained, or hosts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Returned {
    /// Its id from now on.
    pub id: MemberId,
    /// The grains that outlasted the grace, and were stopped without `on_deactivate`.
    pub cut_off: u64,
}

/// Why an order was not carried out, or may not have been. Giving it again does no harm, but a member that has carried
/// it out has another id: look for its address in the topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperatorError {
    /// The member was not found, or did not answer. In that case it may have begun.
    #[error(transparent)]
    NotReached(#[from] ReportError),
    /// It shuts down, or carries out an earlier order. Nothing has changed.
    #[error("the member leaves just now: wait until it is back")]
    Leaving,
    /// Its grains would have no place. If that turns out only after the drain, it goes back to hosting by itself.
    #[error("no other member hosts {}: start one first, or let a drained one host again", kinds.join(", "))]
    LastHost {
        /// The kinds that only this member hosts.
        kinds: Vec<String>,
    },
    /// The member has begun, and has not joined again in time. It goes on trying unless it has ended.
    #[error("the member has not joined again within {0:?}: look at its log")]
    NotBack(Duration),
}

impl ClusterContext {
    /// To drain members and to end grains. The name is only written down: check yourself who may do this.
    #[must_use]
    pub fn operator(&self, user: impl Into<String>) -> Operator {
        Operator { cluster: self.clone(), user: user.into(), reason: String::new(), grace: GRACE }
    }
}

impl Operator {
    /// Tells those who read the event why.
    #[must_use]
    pub fn reason(self, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    /// How long the grains of a drained member may take to end. Default 30 s.
    #[must_use]
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Says what [`drain`](Self::drain) would do, and changes nothing.
    ///
    /// # Errors
    /// Why it would fail.
    pub async fn plan_drain(&self, member: MemberId) -> Result<DrainPlan, OperatorError> {
        let (topology, member) = (self.cluster.topology(), self.member(member)?);
        may_drain(&topology, &member).map_err(refused)?;
        let grains = self.cluster.report_of(member.id, Wanted::default()).await?.grains.values().sum();
        let takes_over =
            |other: &&Member| other.id != member.id && kinds(&member).any(|kind| other.kinds.contains(kind));
        let takers = topology.members().iter().filter(takes_over).map(|other| other.address.clone()).collect();
        let timing = &self.cluster.node().config.timing.membership;
        let ending = Duration::from_secs_f64(grains as f64 / GRAINS_PER_SECOND).min(self.grace);
        Ok(DrainPlan { grains, takers, takes: ending + timing.leave_linger + timing.probe_interval, grace: self.grace })
    }

    /// Has a member hand over its grains as in a graceful shutdown, and join again as one that hosts none. Returns its
    /// new id when it is back. It stays drained until it is told to [`host`](Self::host), or its process starts anew.
    ///
    /// The calls of its process go on all the time. As in each [rejoin](crate::OnEviction::Rejoin), its subscriptions
    /// to topics end, and the values that it has shared are gone.
    ///
    /// # Errors
    /// See [`OperatorError`].
    pub async fn drain(&self, member: MemberId) -> Result<Returned, OperatorError> {
        self.change(member, false).await
    }

    /// Has a drained member join again with its kinds. Returns its new id when it is back.
    ///
    /// # Errors
    /// See [`OperatorError`].
    pub async fn host(&self, member: MemberId) -> Result<Returned, OperatorError> {
        self.change(member, true).await
    }

    /// Ends the activation of a grain, as [`GrainRef::deactivate`](crate::GrainRef::deactivate) does.
    ///
    /// # Errors
    /// See [`OperatorError`].
    pub async fn end(&self, grain: impl Into<ClusterIdentity>) -> Result<(), OperatorError> {
        let grain = grain.into();
        self.order(owner(self.cluster.node(), &grain)?, Task::End(grain)).await
    }

    async fn change(&self, id: MemberId, hosts: bool) -> Result<Returned, OperatorError> {
        let member = self.member(id)?;
        let is_done = |it: &&Member| it.address == member.address && is_drained(it) != hosts;
        if !is_done(&&member) {
            self.order(id, Task::Host(hosts)).await?;
        }
        let back = async {
            loop {
                if let Some(back) = self.cluster.topology().members().iter().find(is_done) {
                    return back.id;
                }
                sleep(LOOK_EVERY).await;
            }
        };
        let patience = self.grace.saturating_add(self.cluster.node().config.timing.membership.join_timeout * 3);
        let id = timeout(patience, back).await.map_err(|_| OperatorError::NotBack(patience))?;
        if hosts {
            return Ok(Returned { id, cut_off: 0 });
        }
        may_drain(&self.cluster.topology(), &member).map_err(refused)?;
        Ok(Returned { id, cut_off: self.cluster.report_of(id, Wanted::default()).await?.cut_off })
    }

    async fn order(&self, member: MemberId, task: Task) -> Result<(), OperatorError> {
        let (user, reason, grace) = (self.user.clone(), self.reason.clone(), milliseconds(self.grace));
        let order = AdminRequest::new(Question::Order(Order { user, reason, grace, task: Some(task) }));
        ask(self.cluster.node(), member, order).await?.refusal.map_or(Ok(()), |why| Err(refused(why)))
    }

    fn member(&self, id: MemberId) -> Result<Member, OperatorError> {
        let topology = self.cluster.topology();
        if topology.leaving().iter().any(|member| member.id == id) {
            return Err(OperatorError::Leaving);
        }
        Ok(topology.member(id).ok_or(ReportError::NoMember(id))?.clone())
    }
}

fn refused(Refusal { last_of: kinds }: Refusal) -> OperatorError {
    if kinds.is_empty() { OperatorError::Leaving } else { OperatorError::LastHost { kinds } }
}
