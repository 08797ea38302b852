//! The clients of the bank, and the history of their calls.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use gristmill::{CallError, ClusterContext};
use rand::seq::index::sample;
use rand::{Rng, RngExt as _};
use tokio::time::{Instant, sleep};

use super::purse::{Purse, PurseClient, TooLittle};

pub(super) const ACCOUNTS: usize = 10;

const CLIENTS: usize = 8;

/// How long a call with an idempotency key is repeated. It must have an answer by then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Bank {
    context: ClusterContext,
    accounts: [PurseClient; ACCOUNTS],
    is_atomic: bool,
    started: Cell<u64>,
}

pub(super) struct History {
    pub(super) calls: Vec<Call>,
    /// The accounts after all calls and faults have ended.
    pub(super) last: Vec<Purse>,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) plan: Plan,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) number: u64,
    /// Accounts, and the cents that it adds to them.
    pub(super) changes: Vec<(usize, i64)>,
    pub(super) reads: Vec<usize>,
    pub(super) has_key: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// With the result of each read.
    Succeeded(Vec<Purse>),
    Refused,
    Undone,
    Unknown,
}

impl History {
    /// The results of the calls that have read all accounts.
    pub(super) fn audits(&self) -> impl Iterator<Item = &[Purse]> {
        let results = self.calls.iter().filter_map(|call| match &call.outcome {
            Outcome::Succeeded(purses) if purses.len() == ACCOUNTS => Some(&purses[..]),
            _ => None,
        });
        results.chain([&self.last[..]])
    }
}

impl Bank {
    /// Each round has its own accounts, whose names the proxy recognizes.
    pub(super) fn new(context: &ClusterContext, round: u32) -> Self {
        let accounts = std::array::from_fn(|index| PurseClient::new(context, format!("grain-{round:04}-p{index}")));
        Self { context: context.clone(), accounts, is_atomic: true, started: Cell::new(0) }
    }

    /// The planted defect: the parts are sent as separate calls.
    pub(super) fn without_atomic_calls(self) -> Self {
        Self { is_atomic: false, ..self }
    }

    pub(super) fn started(&self) -> u64 {
        self.started.get()
    }

    pub(super) async fn run(&self, random: impl Rng, is_over: impl Fn() -> bool) -> Vec<Call> {
        let random = RefCell::new(random);
        let client = async |_| {
            let mut calls = Vec::new();
            while !is_over() {
                let plan = self.plan(&mut random.borrow_mut());
                let is_repeated = self.is_atomic && plan.has_key && plan.number.is_multiple_of(4);
                let call = self.call(plan).await;
                if is_repeated {
                    assert_eq!(self.answer(&call.plan).await, call.outcome, "the duplicate of {:?}", call.plan);
                }
                calls.push(call);
                sleep(Duration::from_millis(5)).await;
            }
            calls
        };
        join_all((0..CLIENTS).map(client)).await.into_iter().flatten().collect()
    }

    /// Reads the final state. That call changes every account, so that no late commit can follow it.
    pub(super) async fn close(&self, calls: Vec<Call>) -> History {
        let changes = (0..ACCOUNTS).map(|account| (account, 0)).collect();
        let fence = self.call(Plan { number: self.next_number(), changes, has_key: true, ..Plan::default() }).await;
        let reads = Plan { reads: (0..ACCOUNTS).collect(), has_key: true, ..Plan::default() };
        let Outcome::Succeeded(last) = self.answer(&reads).await else { unreachable!("a read does not refuse") };
        History { calls: calls.into_iter().chain([fence]).collect(), last }
    }

    fn next_number(&self) -> u64 {
        self.started.replace(self.started.get() + 1)
    }

    fn plan(&self, random: &mut impl Rng) -> Plan {
        let drawn = sample(random, ACCOUNTS, 3).into_vec();
        let cents = random.random_range(1..80);
        let (changes, reads) = match random.random_range(0..10) {
            0 => (vec![], (0..ACCOUNTS).collect()),
            1 => (vec![], drawn),
            // Two such calls could form a write skew.
            2 | 3 => (vec![(drawn[0], 0)], vec![drawn[1]]),
            _ => (vec![(drawn[0], -cents), (drawn[1], cents)], vec![]),
        };
        let has_key = !changes.is_empty() && random.random_ratio(3, 4);
        Plan { number: self.next_number(), changes, reads, has_key }
    }

    async fn call(&self, plan: Plan) -> Call {
        let began = Instant::now();
        let outcome = self.answer(&plan).await;
        Call { plan, began, ended: Instant::now(), outcome }
    }

    /// Repeats a call only if it has an idempotency key.
    async fn answer(&self, plan: &Plan) -> Outcome {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        loop {
            match self.send(plan).await {
                Ok(purses) => return Outcome::Succeeded(purses),
                Err(CallError::Refused(TooLittle)) => return Outcome::Refused,
                Err(error) if plan.has_key => assert!(Instant::now() < deadline, "{plan:?} is not answered: {error}"),
                Err(error) if error.may_have_committed() => return Outcome::Unknown,
                Err(_) => return Outcome::Undone,
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn send(&self, plan: &Plan) -> Result<Vec<Purse>, CallError<TooLittle>> {
        let changes = plan.changes.iter().map(|(account, cents)| self.accounts[*account].add(plan.number, *cents));
        let reads = plan.reads.iter().map(|account| self.accounts[*account].read());
        if !self.is_atomic {
            for change in changes {
                change.once(plan.number.to_string()).await?;
            }
            return Ok(try_join_all(reads).await?);
        }
        let call = self.context.atomically((Vec::from_iter(changes), Vec::from_iter(reads)));
        let call = if plan.has_key { call.once(plan.number.to_string()) } else { call };
        Ok(call.await?.1)
    }
}
