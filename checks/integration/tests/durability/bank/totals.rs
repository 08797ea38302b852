//! Checks the money: it is neither created nor destroyed, and each call has moved what its caller was told.

use super::purse::OPENING;
use super::workload::{ACCOUNTS, History, Outcome};

pub(super) fn check(history: &History) -> Result<(), String> {
    for purses in history.audits() {
        let balances: Vec<_> = purses.iter().map(|purse| purse.cents).collect();
        if balances.iter().sum::<i64>() != OPENING * ACCOUNTS as i64 {
            return Err(format!("an audit has the wrong total: {balances:?}"));
        }
        if balances.iter().any(|cents| *cents < 0) {
            return Err(format!("an audit has a negative balance: {balances:?}"));
        }
    }

    let mut expected = [OPENING; ACCOUNTS];
    for call in history.calls.iter().filter(|call| !call.plan.changes.is_empty()) {
        let applied = |account: usize| history.last[account].calls.iter().filter(|it| **it == call.plan.number).count();
        let times = match call.outcome {
            Outcome::Succeeded(_) => 1,
            Outcome::Refused | Outcome::Undone => 0,
            Outcome::Unknown => applied(call.plan.changes[0].0).min(1),
        };
        for &(account, cents) in &call.plan.changes {
            if applied(account) != times {
                return Err(format!("account {account} has applied {call:?} {} times", applied(account)));
            }
            expected[account] += cents * times as i64;
        }
    }
    let balances: Vec<_> = history.last.iter().map(|purse| purse.cents).collect();
    if balances == expected { Ok(()) } else { Err(format!("the balances are {balances:?} instead of {expected:?}")) }
}
