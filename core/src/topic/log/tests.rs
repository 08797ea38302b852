//! Runs a topic and its subscribers under crashes and a network that loses, repeats and reorders calls.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec;

use gristmill_messages::StableHasher;

use super::*;
use crate::transaction::keys::Table;

const GRAINS: usize = 3;
const DAY: u64 = 24 * 60 * 60 * 1_000;

/// A broken rule, which the checks must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// A subscriber handles a message that is early.
    IgnoresOrder,
    /// A subscriber does not store its position.
    ForgetsPosition,
    /// The topic takes a call without an answer for handled.
    TrustsSilence,
    /// The topic delivers before its commit.
    DeliversEarly,
    /// The topic does not store its messages.
    LosesLog,
    /// The topic never removes a message.
    KeepsLog,
}

/// A delivery, and the answers so far.
struct Flight(Delivery, Vec<Published>, Vec<Option<Outcome>>);

struct World {
    random: u64,
    defect: Option<Defect>,
    is_healed: bool,
    now: u64,
    record: Bytes,
    rows: BTreeMap<Bytes, Bytes>,
    log: Log,
    /// By a number that is never used again.
    flights: BTreeMap<u64, Flight>,
    /// Calls with their flight, their index in it, and their grain.
    network: Vec<(u64, usize, usize, Published)>,
    reports: Vec<Report>,
    /// Whether each committed message is durable, by its value.
    published: BTreeMap<u64, bool>,
    /// For each grain: the first value that it has to handle, if it has subscribed.
    starts: [Option<u64>; GRAINS],
    /// The values that each grain has committed, by its handler or as a dead letter.
    committed: [Vec<u64>; GRAINS],
    /// How often the handler of a grain has run for a value.
    runs: BTreeMap<(usize, u64), u32>,
    counter: u64,
}

fn topic() -> ClusterIdentity {
    ClusterIdentity::new("gristmill/topic", "typed/news")
}

fn grain(number: usize) -> ClusterIdentity {
    ClusterIdentity::new("reader", number.to_string())
}

fn subscription(number: usize) -> Subscription {
    Subscription { grain: grain(number), method: "read".into(), argument: "news".into(), start: 0 }
}

fn entry(value: u64, is_durable: bool) -> Entry {
    Entry { message: value.to_string().into(), is_durable, ..Entry::default() }
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        Self {
            random: seed << 32,
            defect,
            is_healed: false,
            now: 1,
            record: Bytes::new(),
            rows: BTreeMap::new(),
            log: Log::new(topic(), Bytes::new(), Vec::new()).unwrap(),
            flights: BTreeMap::new(),
            network: Vec::new(),
            reports: Vec::new(),
            published: BTreeMap::new(),
            starts: [None; GRAINS],
            committed: Default::default(),
            runs: BTreeMap::new(),
            counter: 0,
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random += 1;
        usize::try_from(StableHasher::mix(self.random) % limit as u64).unwrap()
    }

    fn fails(&mut self, one_in: usize) -> bool {
        !self.is_healed && self.below(one_in) == 0
    }

    fn scan(&self, keys: Range<Bytes>, limit: usize) -> Rows {
        self.rows.range(keys).take(limit).map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn log_rows(&self) -> Range<Bytes> {
        format::entry_key(&topic(), 0)..format::entry_key(&topic(), u64::MAX)
    }

    fn commit(&mut self, turn: Transaction<()>) {
        if let Some(NewData::Saved { data, .. }) = turn.state {
            self.record = data;
        }
        for (key, change) in turn.rows {
            match (change, self.defect.filter(|_| self.log_rows().contains(&key))) {
                (RowChange::Set(_), Some(Defect::LosesLog)) | (RowChange::Clear, Some(Defect::KeepsLog)) => {}
                (RowChange::Set(value), _) => drop(self.rows.insert(key, value)),
                _ => drop(self.rows.remove(&key)),
            }
        }
    }

    /// The calls of the old activation stay in the network.
    fn crash(&mut self) {
        self.log = Log::new(topic(), self.record.clone(), self.scan(subscriber_rows(&topic()), GRAINS)).unwrap();
        self.flights.clear();
        self.reports.clear();
    }

    fn subscribe(&mut self, number: usize) {
        let mut turn = Transaction::default();
        SubscriberKeys::new(&grain(number), &topic()).set_subscribed(true, &mut turn).unwrap();
        self.log.subscribe(subscription(number), &mut turn).unwrap();
        self.commit(turn);
        self.starts[number].get_or_insert(self.counter + 1);
    }

    fn publish(&mut self, is_durable: bool) {
        let mut turn = Transaction::default();
        let first = self.counter + 1;
        self.counter += 1 + self.below(6) as u64;
        let values = first..=self.counter;
        self.log.publish(values.clone().map(|value| entry(value, is_durable)), self.now, &mut turn).unwrap();
        if self.fails(10) {
            if self.defect == Some(Defect::DeliversEarly) {
                let step = self.log.step(&mut Vec::new(), self.now, &mut turn).unwrap();
                self.send(step.deliveries);
            }
            return self.crash();
        }
        self.commit(turn);
        self.published.extend(values.map(|value| (value, is_durable)));
    }

    /// Returns whether the topic is idle.
    fn step(&mut self) -> bool {
        let mut turn = Transaction::default();
        self.log.broadcast_ended();
        let step = self.log.step(&mut self.reports, self.now, &mut turn).unwrap();
        self.commit(turn);
        self.send(step.deliveries);
        step.is_idle
    }

    fn send(&mut self, deliveries: Vec<Delivery>) {
        for delivery in deliveries {
            let rows = match &delivery.source {
                Source::Stored { .. } if self.fails(10) => {
                    self.reports.push(delivery.unread("outage".into()));
                    continue;
                }
                Source::Stored { keys, limit, .. } => self.scan(keys.clone(), *limit),
                Source::Cached(_) => Vec::new(),
            };
            let calls = delivery.calls(&topic(), rows).unwrap();
            let to = delivery.subscription.grain.identity.parse().unwrap();
            self.random += 1;
            let id = self.random;
            self.network.extend(calls.iter().enumerate().map(|(index, call)| (id, index, to, call.clone())));
            let answers = vec![None; calls.len()];
            self.flights.insert(id, Flight(delivery, calls, answers));
        }
    }

    /// Lets one call arrive, time out, or both.
    fn transmit(&mut self) {
        if !self.network.is_empty() {
            let at = if self.fails(4) { self.below(self.network.len()) } else { 0 };
            let (flight, index, to, call) = self.network.remove(at);
            let silence = match self.defect {
                Some(Defect::TrustsSilence) => Outcome::Passed(call.entry.number),
                _ => Outcome::Unreached("timeout".into()),
            };
            let outcome = if self.fails(15) {
                silence
            } else if self.fails(15) {
                self.network.push((0, 0, to, call));
                silence
            } else {
                Some(self.receive(to, call)).filter(|_| !self.fails(15)).unwrap_or(silence)
            };
            if let Some(Flight(_, _, answers)) = self.flights.get_mut(&flight) {
                answers[index] = Some(outcome);
            }
        }
        let ended = self.flights.extract_if(.., |_, Flight(_, _, answers)| answers.iter().all(Option::is_some));
        for (_, Flight(delivery, calls, answers)) in ended {
            self.reports.push(delivery.report(&calls, answers.into_iter().flatten().collect()));
        }
    }

    fn receive(&mut self, to: usize, mut call: Published) -> Outcome {
        let keys = SubscriberKeys::new(&grain(to), &topic());
        let mut turn = Transaction::default();
        let number = call.entry.number;
        let value = str::from_utf8(&call.entry.message).unwrap().parse().unwrap();
        if self.defect == Some(Defect::IgnoresOrder) {
            call.after = 0;
        }
        let position = keys.position_in(&self.scan(keys.range(), 2));
        let outcome = match call.admit(&grain(to), position, self.now, &mut turn).unwrap() {
            Admission::Run(call) => {
                assert_eq!(call.message, format!("{{\"news\":{value}}}"));
                *self.runs.entry((to, value)).or_default() += 1;
                if self.fails(10) {
                    return Outcome::Failed("failure".into());
                } else if self.fails(20) {
                    return Outcome::Refused("refusal".into());
                }
                self.committed[to].push(value);
                Outcome::Passed(number)
            }
            Admission::Passed(position) => Outcome::Passed(position),
            Admission::Early => Outcome::Early,
            Admission::Unsubscribed => Outcome::Unsubscribed,
        };
        if turn.rows.keys().any(|key| Table::DeadLetters.has(key)) {
            self.committed[to].push(value);
        }
        if self.defect != Some(Defect::ForgetsPosition) {
            self.commit(turn);
        }
        outcome
    }

    /// Runs without further faults until the topic is idle.
    fn settle(&mut self) -> Result<(), String> {
        self.is_healed = true;
        for _ in 0..1_000 {
            self.now += 60_000;
            let is_idle = self.step();
            self.transmit();
            while !self.network.is_empty() {
                self.transmit();
            }
            if is_idle {
                return Ok(());
            }
        }
        Err("the topic is never idle".into())
    }

    /// `durable` is the share of durable messages, in halves.
    fn run(mut self, durable: usize) -> Result<(), String> {
        for _ in 0..600 {
            match self.below(100) {
                0 => self.crash(),
                1..=2 => {
                    let number = self.below(GRAINS);
                    self.subscribe(number);
                }
                3..=7 => {
                    let is_durable = self.below(2) < durable;
                    self.publish(is_durable);
                }
                8..=14 => self.now += 1 << self.below(14),
                15..=34 => _ = self.step(),
                _ => self.transmit(),
            }
        }
        self.settle()?;
        self.check(durable)
    }

    fn check(&self, durable: usize) -> Result<(), String> {
        for (committed, start) in self.committed.iter().zip(self.starts) {
            let due = || self.published.range(start.unwrap_or(u64::MAX)..);
            if !committed.is_sorted_by(|one, next| one < next) {
                return Err(format!("repeated or out of order: {committed:?}"));
            } else if let Some(value) = committed.iter().find(|value| due().all(|(due, _)| due != *value)) {
                return Err(format!("{value} was not published to this subscriber"));
            } else if let Some((value, _)) =
                due().find(|(value, is_durable)| **is_durable && !committed.contains(value))
            {
                return Err(format!("{value} is lost"));
            }
        }
        match self.runs.iter().find(|(_, runs)| durable == 0 && **runs > 1) {
            Some((run, _)) => Err(format!("{run:?} ran twice")),
            None if !self.scan(self.log_rows(), 1).is_empty() => Err("messages remain in the log".into()),
            None => Ok(()),
        }
    }
}

// proves PS-4, PS-5
#[test]
fn guarantees_hold_under_random_faults() {
    for seed in 0..300 {
        assert_eq!(World::new(seed, None).run(usize::try_from(seed % 3).unwrap()), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_planted_defect_is_detected() {
    use Defect::*;
    for defect in [IgnoresOrder, ForgetsPosition, TrustsSilence, DeliversEarly, LosesLog, KeepsLog] {
        assert!((0..50).any(|seed| World::new(seed, Some(defect)).run(2).is_err()), "{defect:?}");
    }
}

/// A topic with one subscriber and some durable messages, whose first delivery has begun.
fn delivering(messages: u64) -> (Log, Delivery) {
    let mut log = World::new(0, None).log;
    let turn = &mut Transaction::<()>::default();
    log.subscribe(subscription(0), turn).unwrap();
    log.publish((1..=messages).map(|value| entry(value, true)), 0, turn).unwrap();
    let delivery = log.step(&mut Vec::new(), 0, turn).unwrap().deliveries.remove(0);
    (log, delivery)
}

/// Reports the outcome of a delivery's first call.
fn answer(log: &mut Log, delivery: &Delivery, outcome: Outcome, now: u64) -> Step {
    let report = delivery.report(&delivery.calls(&topic(), Vec::new()).unwrap(), vec![outcome]);
    log.step(&mut vec![report], now, &mut Transaction::<()>::default()).unwrap()
}

// proves PS-4
#[test]
fn message_that_fails_for_a_day_becomes_a_dead_letter() {
    let (mut log, mut delivery) = delivering(2);
    let mut now = 0;
    let mut waits = Vec::new();
    let rejection = |delivery: &Delivery| delivery.calls(&topic(), Vec::new()).unwrap().remove(0).rejection;
    while rejection(&delivery).is_none() {
        let mut step = answer(&mut log, &delivery, Outcome::Failed("broken".into()), now);
        if let Some(next) = step.next {
            waits.push(next - now);
            now = next;
            step = log.step(&mut Vec::new(), now, &mut Transaction::<()>::default()).unwrap();
        }
        delivery = step.deliveries.remove(0);
    }
    assert_eq!((&waits[..3], waits.last()), (&[1_000, 2_000, 4_000][..], Some(&600_000)));
    assert!((DAY..DAY + 600_000).contains(&now), "{now}");
    // The next message is as old, and gets one attempt.
    let next = answer(&mut log, &delivery, Outcome::Passed(1), now).deliveries.remove(0);
    assert_eq!(rejection(&next), None);
    let next = answer(&mut log, &next, Outcome::Failed("still broken".into()), now).deliveries.remove(0);
    assert_eq!(rejection(&next).as_deref(), Some("still broken"));
}

#[test]
fn old_message_survives_a_few_failures() {
    let (mut log, delivery) = delivering(1);
    assert_eq!(answer(&mut log, &delivery, Outcome::Failed("once".into()), 2 * DAY).next, Some(2 * DAY + 1_000));
}

#[test]
fn late_report_does_not_end_a_renewed_subscription() {
    for renews in [false, true] {
        let (mut log, delivery) = delivering(1);
        if renews {
            log.subscribe(subscription(0), &mut Transaction::<()>::default()).unwrap();
        }
        let step = answer(&mut log, &delivery, Outcome::Unsubscribed, 0);
        let expected = usize::from(renews);
        assert_eq!((log.subscribers().count(), step.deliveries.len(), log.has_backlog()), (expected, expected, renews));
    }
}

#[test]
fn topic_without_subscribers_stores_nothing() {
    let mut log = World::new(0, None).log;
    let mut turn = Transaction::<()>::default();
    log.publish([entry(1, true)], 0, &mut turn).unwrap();
    assert!(turn.is_empty());
}

#[test]
fn full_topic_rejects_only_new_subscribers() {
    let mut log = World::new(0, None).log;
    let mut subscribe = |number| log.subscribe(subscription(number), &mut Transaction::<()>::default());
    (0..MAX_SUBSCRIBERS).try_for_each(&mut subscribe).unwrap();
    assert_eq!([subscribe(MAX_SUBSCRIBERS), subscribe(0)], [Err(SubscribeError::Full), Ok(())]);
}

#[test]
fn pending_unsubscription_hides_a_pending_position() {
    let keys = SubscriberKeys::new(&grain(0), &topic());
    let handled = BTreeMap::from([(keys.position.clone(), RowChange::Set(7_u64.to_be_bytes().to_vec().into()))]);
    let left = BTreeMap::from([(keys.subscribed.clone(), RowChange::Clear)]);
    assert_eq!(keys.pending_position([&handled].into_iter()), Some(7));
    assert_eq!(keys.pending_position([&handled, &left].into_iter()), None);
}

#[test]
fn stored_bytes_never_change() {
    let mut world = World::new(0, None);
    world.subscribe(0);
    let mut turn = Transaction::default();
    let metadata = [("k".into(), "v".into())].into();
    world.log.publish([Entry { metadata, trace: "t".into(), ..entry(7, true) }], 9, &mut turn).unwrap();
    world.commit(turn);
    world.is_healed = true;
    world.step();
    let call = world.network[0].3.encode_to_vec();
    world.transmit();
    let entry = b"\x08\x01\x12\x017\x18\x01\x20\x09\x2a\x06\x0a\x01k\x12\x01v\x32\x01t";
    let rows: [(&[u8], &[u8]); 4] = [
        (b"Cgristmill/topic\0typed/news\0log\0\0\0\0\0\0\0\0\x01", entry),
        (
            b"Cgristmill/topic\0typed/news\0subscribers\0reader\x000",
            b"\x0a\x0b\x0a\x010\x12\x06reader\x12\x04read\x1a\x04news",
        ),
        (b"Creader\x000\0\0typed/news\0P", b"\0\0\0\0\0\0\0\x01"),
        (b"Creader\x000\0\0typed/news\0S", b"\x01"),
    ];
    assert_eq!(world.rows.iter().map(|(key, value)| (&**key, &**value)).collect::<Vec<_>>(), rows);
    assert_eq!(*world.record, *b"\x08\x01\x10\x01\x18\x02");
    let topic = b"\x0a\x1d\x0a\x0atyped/news\x12\x0fgristmill/topic\x12\x14";
    assert_eq!(call, [&topic[..], entry, b"\x22\x04read\x2a\x04news"].concat());
    assert_eq!(Publish { messages: vec!["7".into()], is_durable: true }.encode_to_vec(), b"\x0a\x017\x10\x01");
}
