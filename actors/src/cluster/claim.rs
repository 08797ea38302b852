//! A cluster's claim on its storage. Two clusters on one storage would run the same grains side by side, and take each
//! other's reminders.
//!
//! The record of the grain `gristmill/members` names members that use the storage. A member that starts and finds only
//! others there, which it has not joined, asks in this record whether they live. They look for such questions all the
//! time, and answer by writing the record again: then the new member refuses to serve. Without an answer within two
//! seconds the storage is its own.
//!
//! A member that has joined others, which host the same kinds, and does not find them in this record, may have another
//! storage than they. If they tell so by gossip, it refuses to serve, too.
//!
//! If two clusters still come to live on one storage, because it did not answer during a start, the younger one stops.

use std::fs::{read_link, read_to_string};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::gossip::STORAGE;
use gristmill_core::membership::Downing;
use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member};
use gristmill_messages::{ClusterIdentity, MemberId};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use crate::ClusterContext;
use crate::kinds::{TOPIC_KIND, WATCHERS};
use crate::node::Node;
use crate::state::storage_id;
use crate::storage::claim::{self, Claim, Holder, Process};
use crate::storage::{GrainStorage, Record, StorageError, version};

/// How long the start waits for a storage that does not answer. It then looks later.
const PATIENCE: Duration = Duration::from_secs(3);

/// Pauses between two looks in which members that live have answered a question.
const ANSWERS: u32 = 4;

/// How often the start writes again when another member was quicker.
const STALE: u32 = 20;

/// The members that are named, and look for questions: those with the lowest ids.
const NAMED: usize = 3;

impl Process {
    /// None where there is no `/proc`.
    fn this() -> Option<Self> {
        let (boot, space) = (read_to_string("/proc/sys/kernel/random/boot_id"), read_link("/proc/self/ns/pid"));
        Some(Self { space: format!("{} {}", boot.ok()?.trim(), space.ok()?.display()), number: std::process::id() })
    }

    /// Whether it surely no longer runs.
    fn has_ended(&self) -> bool {
        let here = Self::this().is_some_and(|this| this.space == self.space);
        here && !Path::new(&format!("/proc/{}", self.number)).exists()
    }
}

impl Claim {
    fn of(cluster: &str, topology: &Topology) -> Self {
        let members = topology.members().iter().take(NAMED);
        let members = members.map(|member| Holder { id: member.id.to_string(), address: member.address.to_string() });
        Self { cluster: cluster.into(), members: members.collect(), ..Self::default() }
    }

    /// Whether this node has joined any of the members.
    fn is_joined(&self, topology: &Topology) -> bool {
        let known = |id: MemberId| topology.members().iter().chain(topology.leaving()).any(|member| member.id == id);
        self.members.iter().any(|holder| holder.id.parse().is_ok_and(known))
    }
}

/// Why a member must not use its storage.
pub(super) enum Refusal {
    /// Live members that it has not joined use it.
    InUse(String),
    /// This member, which hosts the same kinds, has another one.
    Other(String),
}

/// What other members have told of their storage.
enum Compared {
    /// It is the same.
    Same,
    /// That of this member is another one.
    Other(String),
    Unknown,
}

/// What follows from the claim that is stored.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// It is this cluster's, and up to date.
    Nothing,
    /// Claim the storage for this cluster.
    Write,
    /// Ask whether the members of another cluster live.
    Ask,
    /// They may still answer.
    Wait,
    /// They have answered.
    Stop,
}

/// How far a member is with its claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    New,
    /// It has asked the members that are named, and waits for an answer until then.
    Asked {
        until: Instant,
    },
    /// The storage is its cluster's.
    Settled,
}

/// Decides what a member does that finds `stored`, and whose own cluster would write `own`.
fn judge(stored: &Claim, own: &Claim, is_joined: bool, standing: Standing, now: Instant) -> Next {
    if stored.members.is_empty() || is_joined {
        return if stored == own { Next::Nothing } else { Next::Write };
    }
    let is_younger = stored.members.first().map(|first| &first.id) > own.members.first().map(|first| &first.id);
    match standing {
        Standing::Settled if is_younger => Next::Write,
        Standing::New | Standing::Settled => Next::Ask,
        Standing::Asked { .. } if stored.asked_by.is_empty() => Next::Stop,
        Standing::Asked { until } if now >= until => Next::Write,
        Standing::Asked { .. } => Next::Wait,
    }
}

/// Makes the claim of one member, and answers for it.
pub(super) struct Claimant {
    node: Arc<Node>,
    storage: Arc<dyn GrainStorage>,
    place: ClusterIdentity,
    standing: Standing,
    /// How often it looks for questions and answers.
    pause: Duration,
    /// Since when it finds none of the members that it has joined.
    misses_since: Option<Instant>,
    starts: bool,
}

impl Claimant {
    pub(super) fn new(node: Arc<Node>, storage: Arc<dyn GrainStorage>) -> Self {
        let place = claim::place();
        let pause = node.config.timing.membership.probe_interval / 2;
        Self { node, storage, place, standing: Standing::New, pause, misses_since: None, starts: true }
    }

    /// Returns when the storage is this cluster's, or does not answer.
    pub(super) async fn settle(&mut self) -> Result<(), Refusal> {
        let mut stale = 0;
        while self.standing != Standing::Settled {
            match timeout(PATIENCE, self.look()).await {
                // The side of a partition that it has joined goes on.
                Ok(Ok(Some(Refusal::InUse(_))))
                    if self.goes_on_apart() && self.node.view.load().topology().members().len() > 1 =>
                {
                    break;
                }
                Ok(Ok(Some(refusal))) => return Err(refusal),
                Ok(Ok(None)) if self.standing != Standing::Settled => sleep(self.pause).await,
                Ok(Ok(None)) => {}
                // Another member has written at the same time.
                Ok(Err(StorageError::StaleWriter)) if stale < STALE => {
                    stale += 1;
                    sleep(self.pause / STALE).await;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        self.starts = false;
        Ok(())
    }

    /// Whether both sides of a partition go on.
    fn goes_on_apart(&self) -> bool {
        self.node.config.downing == Downing::Off
    }

    /// Answers questions for as long as the node runs. Returns if an older cluster lives on the storage.
    pub(super) async fn keep(mut self) -> String {
        let mut last = Instant::now();
        loop {
            sleep(self.pause).await;
            // A process that stood still has answered no one for too long: others may have the storage by now.
            if std::mem::replace(&mut last, Instant::now()).elapsed() >= ANSWERS * self.pause {
                self.standing = Standing::New;
            }
            let topology = Arc::clone(self.node.view.load().topology());
            let is_named = topology.members().iter().take(NAMED).any(|member| member.id == self.node.me.id);
            // A member that may be dead answers for no cluster.
            let may_be_dead = self.node.fenced().is_some() || !self.node.lease.holds(Instant::now(), &mut None);
            if may_be_dead || !is_named && self.standing == Standing::Settled {
                continue;
            }
            // After an error it looks again.
            if let Ok(Some(Refusal::InUse(others))) = self.look().await
                && !self.goes_on_apart()
            {
                return others;
            }
        }
    }

    /// Reads the claim, and does what follows from it.
    async fn look(&mut self) -> Result<Option<Refusal>, StorageError> {
        // A storage of the user's may panic.
        let looked = AssertUnwindSafe(self.look_once()).catch_unwind().await;
        looked.unwrap_or_else(|_| Err(StorageError::Failed("it panicked".into())))
    }

    async fn look_once(&mut self) -> Result<Option<Refusal>, StorageError> {
        let record = self.storage.load(&self.place).await?;
        let (old, data) = record.map(|record| (record.version, record.data)).unzip();
        let mut stored = data.and_then(|data| Claim::decode(data).ok()).unwrap_or_default();
        let topology = Arc::clone(self.node.view.load().topology());
        let mut own = Claim::of(&self.node.config.name, &topology);
        own.process = Process::this().filter(|_| own.members.len() == 1);
        if stored.process.as_ref().is_some_and(Process::has_ended) {
            stored.members.clear();
        }
        let (now, mut is_joined) = (Instant::now(), stored.is_joined(&topology));
        if self.starts && !is_joined {
            match self.compare(&topology).await {
                Some(Compared::Same) => is_joined = true,
                Some(Compared::Other(member)) => return Ok(Some(Refusal::Other(member))),
                // They may start, too, and are about to name themselves.
                Some(Compared::Unknown) if now - *self.misses_since.get_or_insert(now) < PATIENCE => return Ok(None),
                Some(Compared::Unknown) | None => {}
            }
        }
        self.standing = match judge(&stored, &own, is_joined, self.standing, now) {
            Next::Nothing => Standing::Settled,
            Next::Wait => self.standing,
            Next::Write => {
                self.write(old, &own).await?;
                if !stored.cluster.is_empty() && stored.cluster != own.cluster {
                    tracing::warn!(before = stored.cluster, "the storage has the state of a cluster with another name");
                }
                Standing::Settled
            }
            Next::Ask => {
                tracing::info!(by = %stored, "asking whether the members live that have used the storage");
                self.write(old, &Claim { asked_by: self.node.me.id.to_string(), ..stored }).await?;
                Standing::Asked { until: now + ANSWERS * self.pause }
            }
            Next::Stop => {
                self.standing = Standing::New;
                return Ok(Some(Refusal::InUse(stored.to_string())));
            }
        };
        Ok(None)
    }

    /// Compares the storage with that of older members that host the same kinds, if there are any.
    async fn compare(&self, topology: &Topology) -> Option<Compared> {
        let (me, members) = (self.node.me.id, topology.members());
        let own = &members.iter().find(|member| member.id == me)?.kinds;
        let is_like_this = |other: &&Member| {
            let mut shared = own.intersection(&other.kinds).map(KindName::as_str);
            other.id < me
                && other.kinds.contains(WATCHERS)
                && shared.any(|kind| ![WATCHERS, TOPIC_KIND].contains(&kind))
        };
        let like_this: Vec<_> = members.iter().filter(is_like_this).collect();
        if like_this.is_empty() || self.goes_on_apart() {
            return None;
        }
        let told = ClusterContext::new(Arc::clone(&self.node)).gossip().get::<u64>(STORAGE).await.unwrap_or_default();
        let Some(id) = storage_id(&*self.storage).await else { return Some(Compared::Unknown) };
        let mut known = like_this.into_iter().filter_map(|member| Some((member, *told.get(&member.id)? == id)));
        Some(match known.next() {
            Some((_, true)) => Compared::Same,
            Some((member, false)) => Compared::Other(member.address.to_string()),
            None => Compared::Unknown,
        })
    }

    async fn write(&self, old: Option<u64>, claim: &Claim) -> Result<(), StorageError> {
        let record = Record { version: version(), schema: 0, data: claim.encode_to_vec().into() };
        self.storage.replace(&self.place, old, Some(record)).await
    }

    /// Takes this member's name out of the claim, so that the next start need not ask it.
    pub(super) async fn release(self) -> Result<(), StorageError> {
        let id = self.node.me.id.to_string();
        loop {
            let Some(Record { version, data, .. }) = self.storage.load(&self.place).await? else { return Ok(()) };
            let mut claim = Claim::decode(data).map_err(StorageError::Malformed)?;
            let named = claim.members.len();
            claim.members.retain(|member| member.id != id);
            if claim.members.len() == named {
                return Ok(());
            }
            match self.write(Some(version), &claim).await {
                // Another member leaves at the same time.
                Err(StorageError::StaleWriter) => {}
                written => return written,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(ids: &[u64], asked_by: &str) -> Claim {
        let holder = |id: &u64| Holder { id: id.to_string(), address: format!("10.0.0.{id}:7711") };
        Claim {
            cluster: "shop".into(),
            members: ids.iter().map(holder).collect(),
            asked_by: asked_by.into(),
            process: None,
        }
    }

    #[test]
    fn claim_encoding_never_changes() {
        let claim = Claim { process: Some(Process { space: "boot".into(), number: 300 }), ..claim(&[3, 4], "5") };
        let fields: [&[u8]; 5] = [
            b"\x0a\x04shop",
            b"\x12\x12\x0a\x013\x12\x0d10.0.0.3:7711",
            b"\x12\x12\x0a\x014\x12\x0d10.0.0.4:7711",
            b"\x1a\x015",
            b"\x22\x09\x0a\x04boot\x10\xac\x02",
        ];
        assert_eq!(claim.encode_to_vec(), fields.concat());
        assert_eq!(Claim::decode(&*fields.concat()), Ok(claim));
    }

    #[test]
    fn live_members_answer_and_dead_ones_are_replaced() {
        let (own, now) = (claim(&[5], ""), Instant::now());
        let judge = |stored, standing| judge(&stored, &own, false, standing, now);
        assert_eq!(judge(claim(&[], ""), Standing::New), Next::Write);
        assert_eq!(judge(claim(&[3], ""), Standing::New), Next::Ask);
        let asked = Standing::Asked { until: now + Duration::from_secs(1) };
        assert_eq!(judge(claim(&[3], "5"), asked), Next::Wait);
        assert_eq!(judge(claim(&[3], "6"), asked), Next::Wait, "another one asks, too");
        assert_eq!(judge(claim(&[3], ""), asked), Next::Stop);
        assert_eq!(judge(claim(&[3], "5"), Standing::Asked { until: now }), Next::Write);
    }

    #[test]
    fn a_member_answers_for_its_cluster() {
        let (own, now) = (claim(&[3, 4], ""), Instant::now());
        let judge = |stored| judge(&stored, &own, true, Standing::Settled, now);
        assert_eq!(judge(claim(&[3, 4], "")), Next::Nothing);
        assert_eq!(judge(claim(&[3, 4], "5")), Next::Write);
        assert_eq!(judge(claim(&[2, 3, 4], "")), Next::Write, "one has left");
    }

    #[test]
    fn a_process_that_has_ended_is_known() {
        let Some(this) = Process::this() else { return println!("skipped: there is no /proc") };
        assert!(!this.has_ended());
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let ended = Process { number: child.id(), ..this };
        child.wait().unwrap();
        assert!(ended.has_ended());
        assert!(!Process { space: "another machine".into(), ..ended }.has_ended());
    }

    #[test]
    fn of_two_clusters_the_younger_one_stops() {
        let now = Instant::now();
        let judge = |stored, own| judge(&stored, &own, false, Standing::Settled, now);
        assert_eq!(judge(claim(&[5], ""), claim(&[3], "")), Next::Write);
        assert_eq!(judge(claim(&[3], ""), claim(&[5], "")), Next::Ask);
    }
}
