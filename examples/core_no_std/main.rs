//! A cluster's life cycle, driven step by step in virtual time, without a runtime, sockets, threads or std.
//!
//! ```text
//! $ cargo run --example core_no_std
//!      0 ms  ash    is up
//!      0 ms  ash    sees a topology of 1: ash
//!      4 ms  birch  is up
//!      …
//!    104 ms  cedar  crashes
//!   2005 ms  ash    sees cedar change from up to suspect
//!      …
//! ok: core_no_std
//! ```
//!
//! `gristmill_core` consists of state machines: an input goes in, effects and events come out, and time is an argument.
//! `world.rs` performs the effects on a simulated network. In a real node, `MemberListActor` performs them.
#![no_std]

extern crate alloc;
// For the output, and for `main`.
extern crate std;

mod world;

use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{ClusterIdentity, MemberId};

use crate::world::World;

fn main() {
    let mut world = World::default();
    let ash = world.start("ash", &[]);
    let birch = world.start("birch", &["ash"]);
    let cedar = world.start("cedar", &["ash"]);
    assert!(world.converge(&[ash, birch, cedar]));
    assert!(world.now().since_origin() < Duration::from_secs(1), "joining takes a few round trips");

    // Each node computes the owner of a grain by itself.
    let loaves: Vec<_> = ["rye", "wheat", "spelt", "oat", "barley", "millet", "corn", "rice"]
        .map(|name| ClusterIdentity::new("loaf", name))
        .into();
    let owners = |world: &World, node: MemberId| -> Vec<_> { loaves.iter().map(|it| world.owner(node, it)).collect() };
    let before = owners(&world, ash);
    assert!(before.iter().all(Option::is_some));
    assert!([birch, cedar].iter().all(|node| owners(&world, *node) == before));

    // Probes detect a crash. When the suspicion expires, only cedar's grains move.
    let crashed_at = world.now();
    world.crash(cedar);
    assert!(world.converge(&[ash, birch]));
    let detected_after = world.now().since(crashed_at);
    assert!(Duration::from_secs(4) < detected_after && detected_after < Duration::from_secs(15), "{detected_after:?}");
    let after = owners(&world, ash);
    assert!(before.iter().zip(&after).all(|(before, after)| before == after || *before == Some(cedar)));

    // A graceful leave needs no failure detection.
    let left_at = world.now();
    world.leave(birch);
    assert!(world.converge(&[ash]));
    assert!(world.now().since(left_at) < Duration::from_secs(3));
    assert!(owners(&world, ash).iter().all(|owner| *owner == Some(ash)));
    std::println!("ok: core_no_std");
}
