//! Faults that outlast a user's timeout, and outages that end at different times.

use std::time::Duration;

use gristmill::durable::Job;
use gristmill::{Kind, Turn};
use gristmill_testkit::internal::{Action, CommitOutcome, Event, Fault, Host, Internals as _, run_once, search};
use gristmill_testkit::{FaultKind, World};
use serde::{Deserialize, Serialize};

use crate::shop::{Wallet, assert_in_order, failure};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum OnTimeout {
    Refund,
    AskThePayee,
}

/// Takes part in one transfer.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: i64,
    is_decided: bool,
}

#[gristmill::grain]
impl Account {
    pub(crate) fn pay(&mut self, turn: &Turn<Self>, on_timeout: OnTimeout) {
        self.cents -= 100;
        turn.send(turn.me().transfer(on_timeout));
    }

    async fn transfer(job: &Job<Self>, on_timeout: OnTimeout) {
        job.update("send", |_, turn| _ = turn.send(AccountClient::new(turn, "payee").credit())).await;
        if job.until("receipt", 30 * SECOND, |payer: &Self| payer.is_decided.then_some(())).await.is_some() {
            return;
        }
        job.update("time out", move |payer, turn| match on_timeout {
            OnTimeout::Refund if payer.is_decided => {}
            OnTimeout::Refund => payer.cents += 100,
            OnTimeout::AskThePayee => _ = turn.send(AccountClient::new(turn, "payee").revoke()),
        })
        .await;
    }

    fn credit(&mut self, turn: &Turn<Self>) {
        if !self.is_decided {
            self.is_decided = true;
            self.cents += 100;
            turn.send(AccountClient::new(turn, "payer").close(0));
        }
    }

    fn revoke(&mut self, turn: &Turn<Self>) {
        if !self.is_decided {
            self.is_decided = true;
            turn.send(AccountClient::new(turn, "payer").close(100));
        }
    }

    fn close(&mut self, refund: i64) {
        self.is_decided = true;
        self.cents += refund;
    }

    pub(crate) fn balance(&self) -> i64 {
        self.cents
    }
}

fn conserves_money(on_timeout: OnTimeout) -> impl AsyncFn(&World) + Sync {
    async move |world| {
        let context = world.start(2, [Kind::of::<Account>()]).await;
        let payer = AccountClient::new(&context, "payer");
        let payee = AccountClient::new(&context, "payee");
        world.retry(|| payer.pay(on_timeout).once("17")).await;
        world.settle().await;
        assert_eq!(payer.balance().await.unwrap() + payee.balance().await.unwrap(), 0);
    }
}

#[test]
#[ignore = "drill"]
fn finds_a_refund_after_a_timeout() {
    let report = failure(World::builder().long_faults().seeds(0), conserves_money(OnTimeout::Refund));
    assert_in_order(&report, &[r#"the timeout of "receipt""#, "after 1 fault:", "120s", "left: 100"]);

    let (_, plan) = report.split_once("GRISTMILL_REPLAY=").unwrap();
    let run = search(World::builder(), &conserves_money(OnTimeout::AskThePayee)).run(&plan.parse().unwrap());
    assert!(run.history.iter().any(|entry| entry.to_string().contains("turn revoke")));
    assert_eq!(run.violation, None);
}

#[test]
#[ignore = "long"]
fn short_faults_let_no_timeout_of_30_seconds_expire() {
    World::builder().simulate(conserves_money(OnTimeout::Refund));
}

#[test]
#[ignore = "long"]
fn accepts_a_refund_that_the_payee_decides() {
    World::builder().long_faults().simulate(conserves_money(OnTimeout::AskThePayee));
}

#[test]
fn only_the_option_adds_long_and_staggered_faults() {
    use FaultKind::*;
    // It does not wait for the end of its faults.
    let test = async |world: &World| drop(world.start(1, [Kind::of::<Wallet>()]).await);
    for is_on in [false, true] {
        let builder = if is_on { World::builder().long_faults() } else { World::builder() };
        let builder = [Network, Commit, Restart].into_iter().fold(builder, |builder, kind| builder.without_fault(kind));
        let mut search = search(builder, &test);
        search.check_without_faults().unwrap();

        let mut faults = Vec::new();
        for entry in (0..20).flat_map(|seed| search.run_seed(seed).history) {
            if let Event::Fault(fault) = entry.event {
                faults.push(fault);
            }
        }
        assert_eq!(faults.iter().any(Fault::is_long), is_on);
        assert_eq!(faults.iter().any(|fault| fault.action == Action::StaggeredOutage), is_on);
        assert!(!faults.iter().any(|fault| fault.is_long() && fault.action.kind() == Some(ClockSkew)));
    }
}

#[test]
fn staggered_outage_ends_last_for_its_member() {
    run_once(World::builder(), 0, async |world| {
        world.start(3, [Kind::of::<Wallet>()]).await;
        let began = world.elapsed();
        world.inject(Fault::new(Action::StaggeredOutage, 1, 8 * SECOND));
        world.settle().await;

        let first_commit = |member| {
            let history = world.history_from(0).into_iter();
            let mut own = history.filter(|entry| entry.process.is_some_and(|it| it.host == Host::Member(member)));
            own.find_map(|entry| match entry.event {
                Event::Commit(sent, outcome) if sent.sent_at > began && outcome != CommitOutcome::Lost => {
                    Some(sent.sent_at - began)
                }
                _ => None,
            })
        };
        assert!(first_commit(1).unwrap() >= 8 * SECOND);
        let earliest = first_commit(0).min(first_commit(2)).unwrap();
        assert!((4 * SECOND..8 * SECOND).contains(&earliest), "{earliest:?}");
    });
}
