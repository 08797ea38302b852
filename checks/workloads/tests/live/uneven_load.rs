//! The recipe for uneven load in the guide to placement. With `--nocapture`, the drill prints its measurements.
//!
//! Five members open 200 rooms, two a second, and one room in ten has twenty times the load of the others. The guide's
//! figures are the means of five runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use gristmill::{Kind, MemberId, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once, seeds_or};
use tokio::time::sleep;

use crate::harness::{SECOND, without_database};

include!("uneven_load/recipe.rs");

const MEMBERS: usize = 5;
const ROOMS: usize = 200;

/// The players on each member.
#[derive(Default, Clone)]
struct Loads(Arc<Mutex<BTreeMap<MemberId, u64>>>);

impl Loads {
    fn add(&self, member: MemberId, players: u64) {
        *self.0.lock().unwrap().entry(member).or_default() += players;
    }

    fn of(&self, member: MemberId) -> u64 {
        self.0.lock().unwrap().get(&member).copied().unwrap_or(0)
    }

    fn busiest_to_mean(&self) -> f64 {
        let loads = self.0.lock().unwrap();
        *loads.values().max().unwrap() as f64 * MEMBERS as f64 / loads.values().sum::<u64>() as f64
    }
}

#[derive(Default, Clone)]
struct Room;

#[gristmill::grain(memory)]
impl Room {
    fn open(&mut self, turn: &Turn<Self>, loads: &Loads, players: u64) {
        loads.add(turn.cluster().id(), players);
    }
}

/// The load of the busiest member, relative to the mean.
struct Imbalance {
    with_first_name: f64,
    with_recipe: f64,
}

/// Opens two rooms a second, of which one in ten has twenty times as many players.
async fn open_rooms(world: &World) -> Imbalance {
    let loads = Loads::default();
    let context = world.start(MEMBERS, [Kind::with::<Room>(loads.clone())]).await;
    for member in 0..MEMBERS {
        let loads = loads.clone();
        let report = |context: ClusterContext| async move {
            loop {
                report_load(&context, loads.of(context.id())).await;
                sleep(SECOND).await;
            }
        };
        drop(world.spawn_on(member, report));
    }

    let without_choice = Loads::default();
    for room in 0..ROOMS {
        sleep(SECOND / 2).await;
        let players = if world.random(0..10) == 0 { 100 } else { 5 };
        let names = [(); 4].map(|()| world.random(0..u64::MAX).to_string());
        without_choice.add(context.owner(("room", names[0].as_str())).unwrap().id, players);
        let chosen = world.spawn_on(room % MEMBERS, async move |context| choose_name(&context, names).await);
        RoomClient::new(&context, chosen.await.unwrap()).open(players).await.unwrap();
    }
    Imbalance { with_first_name: without_choice.busiest_to_mean(), with_recipe: loads.busiest_to_mean() }
}

#[test]
#[ignore = "drill"]
fn choice_among_four_names_evens_out_the_load() {
    let runs = Mutex::new(Vec::new());
    for seed in seeds_or(5) {
        run_once(without_database(), seed, async |world| {
            let imbalance = open_rooms(world).await;
            runs.lock().unwrap().push(imbalance);
        });
    }
    let runs = runs.into_inner().unwrap();
    let mean = |of: fn(&Imbalance) -> f64| runs.iter().map(of).sum::<f64>() / runs.len() as f64;
    let with_first_name = mean(|run| run.with_first_name);
    let with_recipe = mean(|run| run.with_recipe);
    println!("the busiest member has {with_recipe:.2} of the mean load instead of {with_first_name:.2}");
    assert!(with_recipe < with_first_name.min(1.25));
}

#[test]
fn guide_shows_the_recipe() {
    assert!(include_str!("../../../../docs/guide/placement.md").contains(include_str!("uneven_load/recipe.rs")));
}
