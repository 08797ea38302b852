use std::time::Duration;

use crate::world::World;

const NODES: usize = 5;

/// Faults in one schedule.
const FAULTS: usize = 6;

/// The default number of schedules. The environment variable `SCHEDULES` overrides it, and `FIRST_SCHEDULE` selects the
/// first.
const SCHEDULES: u64 = 2;

// proves FT-1, FT-4, FT-5: after faults in any order
#[test]
#[ignore = "drill"]
fn all_agree_after_any_faults() {
    let variable = |name, default| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first = variable("FIRST_SCHEDULE", 1);
    for number in first..first + variable("SCHEDULES", SCHEDULES) {
        println!("schedule {number}");
        run(number);
    }
}

fn run(number: u64) {
    let mut rng = SplitMix(number);
    let mut world = World::start(NODES, number);
    let mut down = Vec::new();
    world.call(true);
    // A partition in the first seconds may bring both sides down.
    world.advance(Duration::from_secs(5));
    for _ in 0..FAULTS {
        let node = 1 + rng.below(NODES);
        let fault = match rng.below(6) {
            0 => {
                let size = 1 + rng.below(NODES - 1);
                let (these, those): (Vec<_>, Vec<_>) = (1..=NODES).partition(|other| (other + node) % NODES < size);
                world.partition(&these, &those);
                format!("partition {these:?} {those:?}")
            }
            1 => {
                let other = 1 + (node + rng.below(NODES - 1)) % NODES;
                world.cut(node, other);
                format!("cut {node} to {other}")
            }
            2 => {
                world.heal();
                "heal".into()
            }
            fault if !down.contains(&node) && down.len() < NODES - 1 => {
                if fault == 3 {
                    world.crash(node)
                } else {
                    world.kill(node)
                }
                down.push(node);
                format!("{} {node}", if fault == 3 { "crash" } else { "kill" })
            }
            _ => {
                let started = format!("start {down:?}");
                down.drain(..).for_each(|node| world.bounce(node));
                started
            }
        };
        println!("{:?}: {fault}", world.now());
        world.advance(Duration::from_millis(500 * rng.below(30) as u64));
    }
    world.heal();
    down.drain(..).for_each(|node| world.bounce(node));
    println!("{:?}: no more faults", world.now());
    world.advance(Duration::from_secs(10));
    // Only a restarted seed node forms a new cluster.
    if world.is_fenced(1) && world.is_fenced(2) {
        world.kill(1);
        world.bounce(1);
    }
    let nodes: Vec<usize> = (1..=NODES).collect();
    world.agree(&nodes);
    world.call(false);
    world.advance(Duration::from_secs(1));
    world.end(&nodes);
}

/// SplitMix64 (Steele, Lea and Flood 2014).
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }
}
