//! Faults that outlast a user's timeout, and outages that end at different times.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use gristmill::calls::Request;
use gristmill::durable::Job;
use gristmill::storage::Sql;
use gristmill::{Kind, Turn};
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _, run_once, search};
use gristmill_testkit::{FaultKind, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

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
            OnTimeout::Refund => payer.refund(),
            OnTimeout::AskThePayee => _ = turn.send(AccountClient::new(turn, "payee").revoke()),
        })
        .await;
    }

    pub(crate) fn pay_with_scheduled_refund(&mut self, turn: &Turn<Self>) {
        self.cents -= 100;
        turn.send(AccountClient::new(turn, "payee").credit());
        turn.after(30 * SECOND).send(turn.me().refund());
    }

    fn refund(&mut self) {
        if !self.is_decided {
            self.cents += 100;
        }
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

fn conserves_money(members: usize, pay: fn(&AccountClient) -> Request<()>) -> impl AsyncFn(&World) + Sync {
    async move |world| {
        let context = world.start(members, [Kind::of::<Account>()]).await;
        let payer = AccountClient::new(&context, "payer");
        let payee = AccountClient::new(&context, "payee");
        world.retry(|| pay(&payer).once("17")).await;
        world.settle().await;
        assert_eq!(payer.balance().await.unwrap() + payee.balance().await.unwrap(), 0);
    }
}

#[test]
#[ignore = "drill"]
fn finds_a_scheduled_refund() {
    let test = conserves_money(1, AccountClient::pay_with_scheduled_refund);
    let report = failure(World::builder().long_faults().seeds(0), test);
    assert_in_order(&report, &["turn refund", "after 1 fault:", "120s", "left: 100"]);
}

#[test]
#[ignore = "long"]
fn finds_a_refund_after_the_timeout_of_a_job() {
    for members in [1, 3] {
        let report = failure(
            World::builder().long_faults().seeds(0),
            conserves_money(members, |payer| payer.pay(OnTimeout::Refund)),
        );
        assert_in_order(&report, &[r#"turn update "time out""#, "after 1 fault:", "120s", "left: 100"]);

        let (_, plan) = report.split_once("GRISTMILL_REPLAY=").unwrap();
        let run = search(World::builder(), &conserves_money(members, |payer| payer.pay(OnTimeout::AskThePayee)))
            .run(&plan.parse().unwrap());
        assert!(run.history.iter().any(|entry| entry.to_string().contains("turn revoke")));
        assert_eq!(run.violation, None);
    }
}

#[test]
#[ignore = "long"]
fn short_faults_let_no_timeout_of_30_seconds_expire() {
    World::builder().simulate(conserves_money(2, |payer| payer.pay(OnTimeout::Refund)));
}

#[test]
#[ignore = "long"]
fn accepts_a_refund_that_the_payee_decides() {
    World::builder().long_faults().seeds(4).simulate(conserves_money(2, |payer| payer.pay(OnTimeout::AskThePayee)));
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
    #[derive(Default, Clone)]
    struct Probe;

    #[gristmill::grain(memory)]
    impl Probe {
        pub(crate) async fn has_database(&mut self, turn: &Turn<Self>) -> bool {
            turn.query(Sql::new("SELECT item FROM sales")).await.is_ok()
        }
    }

    run_once(World::builder().tables("CREATE TABLE sales (item TEXT)"), 0, async |world| {
        world.start(3, [Kind::of::<Probe>().local()]).await;
        let probe_after = async |milliseconds: u64| {
            sleep(Duration::from_millis(milliseconds)).await;
            let probe = move |context| async move {
                ProbeClient::new(&context, milliseconds.to_string()).has_database().await.unwrap()
            };
            try_join_all((0..3).map(|member| world.spawn_on(member, probe))).await.unwrap()
        };
        world.inject(Fault::new(Action::StaggeredOutage, 1, 8 * SECOND));
        let probes = join_all([3_900, 7_900, 8_100].map(&probe_after)).await;
        assert_eq!(probes, [[false; 3], [true, false, true], [true; 3]]);
    });
}
