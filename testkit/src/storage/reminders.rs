use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage, Reminder};

use super::{MAX_NUMBER, STALE};
use crate::boxed::BoxFuture;

const ACCEPTS: &str = "`replace_reminder` must succeed if `old` is the stored version";
const REJECTS: &str = "`replace_reminder` must fail with `StaleWriter` unless `old` is the stored version";

/// Checks [`reminders`](GrainStorage::reminders), [`replace_reminder`](GrainStorage::replace_reminder) and
/// [`due_reminders`](GrainStorage::due_reminders).
///
/// # Panics
/// The backend violates the contract, or is not empty. The message states the rule.
pub async fn check_reminders(storage: Arc<dyn GrainStorage>) {
    run_boxed(storage).await;
}

#[inline(never)]
fn run_boxed(storage: Arc<dyn GrainStorage>) -> BoxFuture<'static, ()> {
    Box::pin(run(storage))
}

async fn run(storage: Arc<dyn GrainStorage>) {
    replace_requires_the_current_version(&*storage).await;
    due_reminder_is_leased_to_one_caller(&*storage).await;
}

/// A reminder whose version is its due time.
fn reminder(method: &str, due: u64) -> Reminder {
    Reminder { method: method.into(), due, period: 7, version: due }
}

async fn replace_requires_the_current_version(storage: &dyn GrainStorage) {
    let alice = ClusterIdentity::new("account", "älice");
    let set = |method, old, due: Option<u64>| {
        storage.replace_reminder(&alice, method, old, due.map(|due| reminder(method, due)))
    };
    assert_eq!(set("pay", None, None).await, Ok(()), "{ACCEPTS}");
    assert_eq!(set("pay", Some(1), Some(2)).await, STALE, "{REJECTS}");
    assert_eq!(set("pay", None, Some(10)).await, Ok(()), "{ACCEPTS}");
    assert_eq!(set("pay", None, Some(11)).await, STALE, "{REJECTS}");
    assert_eq!(set("pay", None, None).await, STALE, "{REJECTS}");
    assert_eq!(set("pay", Some(11), None).await, STALE, "{REJECTS}");
    assert_eq!(set("pay", Some(10), Some(MAX_NUMBER)).await, Ok(()), "{ACCEPTS}");
    assert_eq!(set("bill", None, Some(12)).await, Ok(()), "each method must have its own reminder");

    let rule = "`reminders` must return exactly the stored reminders of its grain";
    let others = [("account", "ä"), ("account", "älice2"), ("accoun", "älice"), ("accountt", "älice")];
    let others = others.map(|(kind, name)| ClusterIdentity::new(kind, name));
    for other in &others {
        assert_eq!(
            storage.replace_reminder(other, "other", None, Some(reminder("other", 1))).await,
            Ok(()),
            "{ACCEPTS}"
        );
    }
    let mut own = storage.reminders(&alice).await.expect(rule);
    own.sort_by_key(|reminder| reminder.due);
    assert_eq!(own, [reminder("bill", 12), reminder("pay", MAX_NUMBER)], "{rule}");
    for other in &others {
        assert_eq!(storage.replace_reminder(other, "other", Some(1), None).await, Ok(()), "{ACCEPTS}");
    }
    assert_eq!(set("pay", Some(MAX_NUMBER), None).await, Ok(()), "{ACCEPTS}");
    assert_eq!(set("bill", Some(12), None).await, Ok(()), "{ACCEPTS}");
    assert_eq!(storage.reminders(&alice).await, Ok(vec![]), "{rule}");
}

/// Grain `n` has a reminder that is due at `100 + n`. Returns the numbers of the grains whose reminders were leased.
async fn lease(storage: &dyn GrainStorage, now: u64, again: u64, limit: usize) -> Vec<u64> {
    const RULE: &str = "`due_reminders` must return each reminder as it was stored, with its grain";
    let mut numbers = Vec::new();
    for (grain, found) in storage.due_reminders(now, again, limit).await.expect(RULE) {
        let number = grain.identity.parse().expect(RULE);
        assert_eq!(found, reminder("pay", 100 + number), "{RULE}");
        numbers.push(number);
    }
    numbers.sort_unstable();
    numbers
}

async fn due_reminder_is_leased_to_one_caller(storage: &dyn GrainStorage) {
    const NONE: [u64; 0] = [];
    let grain = |number: u64| ClusterIdentity::new("account", number.to_string());
    for number in 1..=10 {
        let new = Some(reminder("pay", 100 + number));
        storage.replace_reminder(&grain(number), "pay", None, new).await.expect(ACCEPTS);
    }
    let rule = "`due_reminders` must return exactly the reminders that are due at `now`";
    assert_eq!(lease(storage, 100, 200, 9).await, NONE, "{rule}");
    assert_eq!(lease(storage, 103, 200, 9).await, [1, 2, 3], "{rule}");

    let rule = "`due_reminders` must return a reminder to one caller only, until `again`";
    let (one, other) = tokio::join!(lease(storage, 110, 200, 4), lease(storage, 110, 200, 4));
    assert_eq!(one.len() + other.len(), 7, "{rule}: {one:?} and {other:?}");
    assert_eq!(lease(storage, 110, 200, 9).await, NONE, "{rule}");

    let rule = "`due_reminders` must not change the version of a reminder";
    storage.replace_reminder(&grain(1), "pay", Some(101), None).await.expect(rule);
    storage.replace_reminder(&grain(2), "pay", Some(102), Some(reminder("pay", 102))).await.expect(rule);
    assert_eq!(lease(storage, 199, 200, 9).await, [2], "a replaced reminder must be returned as soon as it is due");
    let rule = "`due_reminders` must return a reminder again from `again` on";
    assert_eq!(lease(storage, 200, 300, 99).await, Vec::from_iter(2..=10), "{rule}");
    for number in 2..=10 {
        storage.replace_reminder(&grain(number), "pay", Some(100 + number), None).await.expect(ACCEPTS);
    }
    assert_eq!(lease(storage, 1_000, 2_000, 9).await, NONE, "a removed reminder must not be returned");
}
