//! Placement throughput on one core: owner lookups, the activation table and topology updates.
//!
//! Each line has the median, minimum and maximum of the samples, in operations per second.

#![allow(clippy::expect_used, reason = "a benchmark fails by panicking")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a benchmark reads the clock")]

use std::hint::black_box;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gristmill_core::placement::activations::{Activations, Config, Effect, Input};
use gristmill_core::placement::{DeactivationReason, Rendezvous};
use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member, Outbox, RequestId, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, TopologyVersion};

const SAMPLES: usize = 11;

// proves VA-5.1
fn main() {
    owner_lookups();
    leases();
    topology_updates();
    rebalancing();
}

/// Prints the throughput of `run`, which performs `operations` operations. Setup and drop are not measured.
fn measure<I, O>(name: &str, operations: u32, mut setup: impl FnMut() -> I, mut run: impl FnMut(I) -> O) {
    let mut rates = [(); SAMPLES].map(|()| {
        let input = black_box(setup());
        let started = Instant::now();
        let _output = black_box(run(input));
        f64::from(operations) / started.elapsed().as_secs_f64()
    });
    rates.sort_by(f64::total_cmp);
    let [min, .., max] = rates;
    let median = rates[SAMPLES / 2];
    println!("{name:<60} {median:>10.0}/s ({min:.0} to {max:.0})");
}

fn owner_lookups() {
    let identities = identities(10_000);
    for (count, weighted) in [(128, false), (1_000, false), (128, true)] {
        let mut members = members(count);
        if weighted {
            for (number, member) in (1..).zip(&mut members) {
                member.weight = NonZeroU32::MIN.saturating_add(number % 3);
            }
        }
        let rendezvous = rendezvous(1, members);
        let name = format!("owner lookups, {count} members{}", if weighted { ", weighted" } else { "" });
        measure(&name, 10_000, || &identities, |all| all.iter().filter_map(|it| rendezvous.owner(it)).count());
    }
}

/// An entry in the activation table is a node's lease on an identity: activation acquires it, deactivation releases it.
fn leases() {
    const COUNT: u32 = 100_000;
    let alone = rendezvous(1, members(1));
    let setup = || (table(&alone), identities(COUNT));
    let acquire = |(mut table, identities)| (activate(&mut table, identities), table);
    measure("leases acquired (activations)", COUNT, setup, acquire);
    let release = |(activations, mut table): (Vec<ActivationId>, Activations)| {
        for activation in activations {
            handle(&mut table, Input::Deactivate(activation, DeactivationReason::Idle));
            handle(&mut table, Input::Ended(activation, DeactivationReason::Idle));
        }
        table
    };
    measure("leases released (deactivations)", COUNT, || acquire(setup()), release);
}

/// A member joins and leaves in turn. Each update computes the difference, the hashes and the new owners.
fn topology_updates() {
    const COUNT: u32 = 1_000;
    let first = rendezvous(1, members(127));
    let lists = [members(128), members(127)];
    let setup = || (table(&first), lists.iter().cycle().take(COUNT as usize).cloned().collect::<Vec<_>>());
    measure("topology updates, 128 members", COUNT, setup, |(mut table, lists)| {
        let mut current = Arc::clone(&first);
        for members in lists {
            let updated = current.topology().updated(members, vec![], vec![], Timestamp::ZERO);
            current = Arc::new(Rendezvous::new(updated.expect("the members differ").topology));
            handle(&mut table, Input::TopologyChanged(Arc::clone(&current)));
        }
        table
    });
}

/// A join makes a node recompute the owner of each of its activations.
fn rebalancing() {
    let before = rendezvous(2, members(127));
    let after = rendezvous(3, members(128));
    let mut mine = identities(1_400_000);
    mine.retain(|identity| before.owner(identity).is_some_and(|owner| owner.id == me()));
    mine.truncate(10_000);
    let setup = || {
        let mut table = table(&rendezvous(1, members(1)));
        assert_eq!(activate(&mut table, mine.clone()).len(), 10_000);
        handle(&mut table, Input::TopologyChanged(Arc::clone(&before)));
        table
    };
    measure("activations checked when a member joins 127", 10_000, setup, |mut table| {
        handle(&mut table, Input::TopologyChanged(Arc::clone(&after)));
        table
    });
}

fn member_id(number: u32) -> MemberId {
    MemberId::new(u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

fn me() -> MemberId {
    member_id(1)
}

fn members(count: u32) -> Vec<Member> {
    let member = |number| Member::new(member_id(number), format!("10.0.0.1:{number}"), [KindName::from("greeter")]);
    (1..=count).map(member).collect()
}

fn rendezvous(version: u64, members: Vec<Member>) -> Arc<Rendezvous> {
    Arc::new(Rendezvous::new(Arc::new(Topology::new(TopologyVersion::new(version), members, vec![]))))
}

fn identities(count: u32) -> Vec<ClusterIdentity> {
    (0..count).map(|number| ClusterIdentity::new("greeter", number.to_string())).collect()
}

fn table(rendezvous: &Arc<Rendezvous>) -> Activations {
    let mut table = Activations::new(Config::lan(), me(), Duration::ZERO);
    handle(&mut table, Input::TopologyChanged(Arc::clone(rendezvous)));
    table
}

/// Applies an input, and returns the activation that it spawned, if any.
fn handle(table: &mut Activations, input: Input) -> Option<ActivationId> {
    let mut out = Outbox::new();
    table.handle(Timestamp::ZERO, input, &mut out);
    out.drain_effects().find_map(|effect| match effect {
        Effect::Spawn(location, _) => Some(location.activation),
        _ => None,
    })
}

fn activate(table: &mut Activations, identities: Vec<ClusterIdentity>) -> Vec<ActivationId> {
    let activate = |(request, identity): (u64, ClusterIdentity)| {
        let spawned = handle(table, Input::Requested(RequestId::new(request), identity.into()));
        let activation = spawned.expect("this node owns the identity");
        handle(table, Input::Activated(activation));
        activation
    };
    (1..).zip(identities).map(activate).collect()
}
