use super::*;
use crate::placement::demand::Trigger;
use crate::topology::Topology;
use crate::{KindName, Timestamp};
use alloc::vec;
use core::time::Duration;
use gristmill_messages::{ActivationEpoch, ActivationId};

const OWNER: MemberId = MemberId::new(1);

fn member(id: MemberId) -> Member {
    Member::new(id, "127.0.0.1:7701", [KindName::from("greeter")])
}

fn identity(name: &str) -> Arc<ClusterIdentity> {
    Arc::new(ClusterIdentity::new("greeter", name))
}

fn alice() -> Arc<ClusterIdentity> {
    identity("alice")
}

fn location() -> Location {
    let epoch = ActivationEpoch::new(1);
    Location { member: OWNER, activation: ActivationId::try_from(1).unwrap(), epoch }
}

fn handle(lookups: &mut Lookups, input: Input) -> Vec<Effect> {
    let mut out = Outbox::new();
    lookups.handle(input, &mut out);
    out.drain_effects().collect()
}

fn miss(lookups: &mut Lookups, request: u64, identity: Arc<ClusterIdentity>) -> Vec<Effect> {
    handle(lookups, Input::Missed(RequestId::new(request), identity))
}

fn topology(version: u64, members: Vec<Member>) -> Input {
    let topology = Topology::new(TopologyVersion::new(version), members, vec![]);
    Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology))))
}

fn started(config: Config) -> Lookups {
    let mut lookups = Lookups::new(config);
    assert_eq!(handle(&mut lookups, topology(1, vec![member(OWNER)])), []);
    lookups
}

fn resolve(id: u64) -> Effect {
    Effect::Resolve(LookupId(id), alice(), member(OWNER))
}

fn looked_up(id: u64, result: Result<Location, Unresolved>) -> Input {
    Input::LookedUp(LookupId(id), alice(), result)
}

fn answer(request: u64, answer: Result<Location, Unresolved>) -> Effect {
    Effect::Answer(RequestId::new(request), answer)
}

#[test]
fn shared_lookup_is_repeated_only_for_another_sort_of_demand() {
    let mut lookups = started(Config::default());
    let mut requests = (1..).map(RequestId::new);
    let mut asks = |trigger, begin: u64, timeout: u64| {
        let demand =
            Demand::new(trigger).until(Timestamp::from_millis(begin + timeout), Duration::from_millis(timeout));
        let mut out = Outbox::new();
        lookups.missed(requests.next().unwrap(), alice(), demand, &mut out);
        out.drain_effects().inspect(|effect| assert_eq!(*effect, resolve(1))).count() == 1
    };
    assert!(asks(Trigger::Lookup, 0, 5_000));
    assert!(!asks(Trigger::Lookup, 100, 5_000));
    assert!(asks(Trigger::Lookup, 200, 500), "a more urgent caller");
    assert!(asks(Trigger::BackgroundLookup, 300, 5_000), "work that must not be shed");
    assert!(!asks(Trigger::BackgroundLookup, 400, 5_000));
    assert_eq!(handle(&mut lookups, looked_up(1, Ok(location()))).len(), 6);
    assert_eq!(handle(&mut lookups, looked_up(1, Ok(location()))), []);
}

// proves VA-3.1
#[test]
fn concurrent_misses_share_a_lookup() {
    let mut lookups = started(Config::default());
    assert_eq!(miss(&mut lookups, 1, alice()), [resolve(1)]);
    assert_eq!(miss(&mut lookups, 2, alice()), []);
    let effects = handle(&mut lookups, looked_up(1, Ok(location())));
    assert_eq!(effects, [Effect::Insert(alice(), location()), answer(1, Ok(location())), answer(2, Ok(location()))]);
    assert_eq!(miss(&mut lookups, 3, alice()), [resolve(2)]);
}

// proves VA-3.4
#[test]
fn refusals_name_the_reason() {
    let mut lookups = started(Config::default());
    let printer = Arc::new(ClusterIdentity::new("printer", "a"));
    assert_eq!(miss(&mut lookups, 1, printer), [answer(1, Err(Unresolved::UnknownKind))]);
    assert_eq!(miss(&mut Lookups::new(Config::default()), 1, alice()), [answer(1, Err(Unresolved::NotStarted))]);
}

#[test]
fn failed_lookup_answers_all_waiters() {
    let mut lookups = started(Config::default());
    miss(&mut lookups, 1, alice());
    miss(&mut lookups, 2, alice());
    let error = || Err(Unresolved::Unreachable("refused".into()));
    assert_eq!(handle(&mut lookups, looked_up(1, error())), [answer(1, error()), answer(2, error())]);
    assert_eq!(miss(&mut lookups, 3, alice()), [resolve(2)]);
}

// proves VA-3.5
#[test]
fn lookups_fail_when_the_owner_leaves() {
    let other = MemberId::new(9);
    let mut lookups = started(Config::default());
    miss(&mut lookups, 1, alice());
    assert_eq!(handle(&mut lookups, topology(2, vec![member(OWNER), member(other)])), []);
    let gone = Err(Unresolved::Unreachable(format!("the owner {OWNER} left")));
    assert_eq!(handle(&mut lookups, topology(3, vec![member(other)])), [answer(1, gone)]);
    assert_eq!(handle(&mut lookups, looked_up(1, Ok(location()))), []);
    miss(&mut lookups, 2, alice());
    assert_eq!(handle(&mut lookups, looked_up(1, Ok(location()))), [], "the answer to the earlier lookup");
}

// proves VA-3.3
#[test]
fn withdrawn_miss_is_not_answered() {
    let mut lookups = started(Config::default());
    miss(&mut lookups, 1, alice());
    assert_eq!(handle(&mut lookups, Input::Withdrawn(RequestId::new(1), alice())), []);
    assert_eq!(handle(&mut lookups, looked_up(1, Ok(location()))), [Effect::Insert(alice(), location())]);
}

#[test]
fn waiters_and_lookups_are_bounded() {
    let mut lookups = started(Config { max_waiters: 1, max_lookups: 1 });
    let overloaded = || Err(Unresolved::Overloaded);
    miss(&mut lookups, 1, alice());
    assert_eq!(miss(&mut lookups, 2, alice()), [answer(2, overloaded())]);
    assert_eq!(miss(&mut lookups, 3, identity("bob")), [answer(3, overloaded())]);
}
