//! The decisions of a cluster without a runtime, socket, thread, clock or std.
//!
//! ```text
//! $ cargo run --example core_no_std
//!      0 ms  ash    is up
//!      0 ms  ash    sees a topology of 1: ash
//!      2 ms  birch  is up
//!      …
//!    201 ms  cedar  crashes
//!   2000 ms  ash    knows: cedar was up, is suspect
//!      …
//! ok: core_no_std
//! ```
//!
//! `gristmill_core` is made of state machines: an input goes in, effects and events come out, and time is an argument.
//! [`world`] performs the effects by hand, in virtual time. A real node does the same in
//! `actors/src/member_list/actor.rs`.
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
    let (birch, cedar) = (world.start("birch", &["ash"]), world.start("cedar", &["ash"]));
    assert!(world.agree(&[ash, birch, cedar]));
    assert!(world.now().since_origin() < Duration::from_secs(1), "joining takes a few round trips");

    // Each node computes the owner of a grain by itself.
    let loaves: Vec<_> = ["rye", "wheat", "spelt", "oat", "barley", "millet", "corn", "rice"]
        .map(|name| ClusterIdentity::new("loaf", name))
        .into();
    let owners = |world: &World, node: MemberId| -> Vec<_> { loaves.iter().map(|it| world.owner(node, it)).collect() };
    let before = owners(&world, ash);
    assert!(before.iter().all(Option::is_some));
    assert!([birch, cedar].iter().all(|node| owners(&world, *node) == before));

    // Probes notice a crash. After a suspicion the grains of cedar move, and no others.
    let crashed_at = world.now();
    world.crash(cedar);
    assert!(world.agree(&[ash, birch]));
    let noticed_after = world.now().since(crashed_at);
    assert!(Duration::from_secs(4) < noticed_after && noticed_after < Duration::from_secs(15), "{noticed_after:?}");
    let after = owners(&world, ash);
    assert!(before.iter().zip(&after).all(|(before, after)| before == after || *before == Some(cedar)));

    // A leave needs no suspicion.
    let left_at = world.now();
    world.leave(birch);
    assert!(world.agree(&[ash]));
    assert!(world.now().since(left_at) < Duration::from_secs(3));
    assert!(owners(&world, ash).iter().all(|owner| *owner == Some(ash)));
    std::println!("ok: core_no_std");
}
