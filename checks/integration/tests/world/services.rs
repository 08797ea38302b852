//! Services that belong to one process.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::Kind;
use gristmill::calls::Request;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _, run_once};
use serde::{Deserialize, Serialize};

use crate::shop::{Wallet, assert_in_order, failure};

#[derive(Default)]
pub(crate) struct Sequence(AtomicU64);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Invoices {
    last: u64,
}

#[gristmill::grain]
impl Invoices {
    pub(crate) fn number_from_service(&mut self, sequence: &Sequence) -> u64 {
        self.last = sequence.0.fetch_add(1, Ordering::Relaxed) + 1;
        self.last
    }

    pub(crate) fn number_from_state(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

fn kinds() -> [Kind; 1] {
    [Kind::with::<Invoices>(Sequence::default())]
}

async fn assert_unique(world: &World, next: impl Fn() -> Request<u64>) {
    let first = world.retry(|| next().once("first")).await;
    let second = world.retry(|| next().once("second")).await;
    assert_ne!(first, second, "a number is used twice");
}

#[test]
fn finds_state_in_a_service_that_a_restart_loses() {
    let report = failure(World::builder(), async |world| {
        let invoices = InvoicesClient::new(&world.start_with(1, kinds).await, "shop");
        assert_unique(world, || invoices.number_from_service()).await;
    });
    assert_in_order(&report, &["after 1 fault:", "crashes", "a number is used twice"]);
}

#[test]
fn accepts_that_state_in_the_grain() {
    World::builder().seeds(1).simulate(async |world| {
        let invoices = InvoicesClient::new(&world.start_with(1, kinds).await, "shop");
        assert_unique(world, || invoices.number_from_state()).await;
    });
}

#[test]
fn services_of_start_survive_a_restart() {
    World::builder().seeds(0).simulate(async |world| {
        let invoices = InvoicesClient::new(&world.start(1, kinds()).await, "shop");
        assert_unique(world, || invoices.number_from_service()).await;
    });
}

#[test]
fn each_process_creates_its_kinds_also_in_an_upgrade() {
    run_once(World::builder(), 0, async |world| {
        let hosts = Arc::new(Mutex::new(Vec::new()));
        let create = {
            let hosts = Arc::clone(&hosts);
            let world = world.clone();
            move || {
                hosts.lock().unwrap().push(world.process().unwrap().host);
                kinds()
            }
        };
        world.next_version([Kind::of::<Wallet>()]);
        world.start_with(2, create).await;
        world.inject(Fault::new(Action::Canary, 1, Duration::ZERO));
        world.settle().await;
        assert_eq!(*hosts.lock().unwrap(), [0, 1, 1].map(Host::Member));
    });
}
