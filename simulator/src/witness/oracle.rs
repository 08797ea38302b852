//! The rules in the table of the [module](super).

use std::collections::BTreeSet;

use gristmill_core::MemberStatus;
use gristmill_core::membership::Phase;
use gristmill_core::membership::witness::uses_witness;
use gristmill_messages::MemberId;

use super::plan::{Family, Plan};
use super::world::{Process, World};
use crate::check::violation::Violation;
use crate::model::host::Host;

/// W3. A lease is renewed only in a step, so a gap is visible just before one.
pub(super) fn check_before_step(world: &World) -> Result<(), Violation> {
    if world.family != Family::Routine {
        return Ok(());
    }
    for process in world.running() {
        let broken = |how| Err(Violation { at: world.now, rule: "W3", what: format!("{} {how}", process.name()) });
        if process.runs_grains() && !process.holds_lease(world) {
            return broken("has no lease");
        }
        if process.has_withdrawn {
            return broken("has withdrawn");
        }
    }
    Ok(())
}

/// W1 and W2.
pub(super) fn check_after_step(world: &World) -> Result<(), Violation> {
    for (one, other) in world.running().flat_map(|one| world.running().map(move |other| (one, other))) {
        let status = one.machine.status(other.machine.me().id());
        let broken = |rule, how| {
            let what = format!("{} {how} {}", one.name(), other.name());
            Err(Violation { at: world.now, rule, what })
        };
        if one.database != other.database {
            if status.is_some() {
                return broken("W2", "uses another database than its member");
            }
            continue;
        }
        let is_excused = one.is_excused || other.is_excused || world.databases[one.database].has_lost_writes;
        if is_excused || !other.holds_lease(world) {
            continue;
        }
        // Without the witness, a minority may declare others dead while it has no lease, and two new members learn of
        // each other by gossip: the handover makes them wait for that.
        let are_listed = [one, other].iter().all(|it| uses_witness(it.machine.me().member()));
        match status {
            Some(MemberStatus::Dead) if one.holds_lease(world) || world.family != Family::Switch => {
                return broken("W1", "sees as dead the lease holder");
            }
            None if one.holds_lease(world) && (are_listed || members(one).is_disjoint(&members(other))) => {
                return broken("W1", "holds a lease without knowing the lease holder");
            }
            _ => {}
        }
    }
    Ok(())
}

/// W4.
pub(super) fn some_side_serves(world: &World) -> Result<(), String> {
    let mut connected = world.running().filter(|it| world.connects(it.host, Plan::DATABASE)).peekable();
    if connected.peek().is_none() || connected.any(|it| all_hold_leases(world, it)) {
        return Ok(());
    }
    Err("no side that reaches the database serves all keys".into())
}

/// Whether the processes on these hosts are a cluster that serves all keys.
pub(super) fn serve_alone(world: &World, hosts: &[Host]) -> Result<(), String> {
    let survivors: Vec<_> = world.running().filter(|it| hosts.contains(&it.host)).collect();
    if survivors.len() < hosts.len() {
        return Err("a survivor has stopped".into());
    }
    are_one_cluster(world, &survivors)
}

/// W5.
pub(super) fn converged(world: &World) -> Result<(), String> {
    if world.is_starting() {
        return Err("a process is about to start".into());
    }
    for (index, database) in world.databases.iter().enumerate() {
        let users: Vec<_> = world.running().filter(|it| it.database == index).collect();
        are_one_cluster(world, &users)?;
        let users = users.iter().map(|it| it.machine.me().member()).filter(|member| uses_witness(member));
        let expected: BTreeSet<_> = users.map(|member| member.id).collect();
        let roster = database.roster();
        let is_exact = roster.motion.is_none() && expected == roster.members.iter().map(|entry| entry.id).collect();
        if !expected.is_empty() && !is_exact {
            return Err(format!("the roster is {roster:?}"));
        }
    }
    Ok(())
}

fn are_one_cluster(world: &World, processes: &[&Process]) -> Result<(), String> {
    let all: BTreeSet<_> = processes.iter().map(|it| it.machine.me().id()).collect();
    let is_right = |it: &Process| it.machine.phase() == Phase::Up && it.holds_lease(world) && members(it) == all;
    match processes.iter().find(|it| !is_right(it)) {
        Some(it) => Err(format!("{} is {:?} with {} members", it.name(), it.machine.phase(), members(it).len())),
        None => Ok(()),
    }
}

/// Whether every member that owns keys in this process's view is reachable and holds its lease.
fn all_hold_leases(world: &World, process: &Process) -> bool {
    let serves = |id: &MemberId| {
        let is_it = |it: &Process| it.machine.me().id() == *id && world.connects(process.host, it.host);
        world.running().any(|it| is_it(it) && it.holds_lease(world))
    };
    process.holds_lease(world) && members(process).iter().all(serves)
}

fn members(process: &Process) -> BTreeSet<MemberId> {
    process.machine.active().into_iter().chain(process.machine.leaving()).map(|member| member.id).collect()
}
