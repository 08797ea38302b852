//! Runs a topic and its subscribers under crashes and a network that loses, repeats and reorders calls.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec;

use gristmill_messages::StableHasher;

use super::*;
use crate::transaction::keys::Table;
use crate::transaction::subscription::{DeferredMessage, deferred_key, unsubscription};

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
struct Flight(Delivery, Vec<Published>, Vec<Option<MessageOutcome>>);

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
    /// The deferred message of each grain.
    deferred: [Option<DeferredMessage>; GRAINS],
    /// The inbox of the topic.
    notifications: VecDeque<DeferralEnded>,
    /// The grain 0 runs on version 0.1.2.
    has_old_member: bool,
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

fn index(grain: &ClusterIdentity) -> usize {
    grain.identity.parse().unwrap()
}

fn subscription(number: usize) -> Subscription {
    Subscription { grain: grain(number), method: "read".into(), argument: "news".into(), ..Subscription::default() }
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
            deferred: Default::default(),
            notifications: VecDeque::new(),
            has_old_member: false,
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
        for call in turn.calls {
            match call {
                Outgoing::Defer(call) => self.deferred[index(&call.target())] = DeferredMessage::of(&call),
                Outgoing::CancelDeferred(grain) => self.deferred[index(&grain)] = None,
                _ => {}
            }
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
        while !self.fails(3)
            && let Some(ended) = self.notifications.pop_front()
        {
            self.log.deferral_ended(&ended, self.now, &mut turn).unwrap();
        }
        let step = self.log.step(&mut self.reports, self.now, &mut turn).unwrap();
        self.check_agenda(&step);
        self.commit(turn);
        self.send(step.deliveries);
        step.is_idle
    }

    /// A step that looked at all subscribers would have done nothing more.
    fn check_agenda(&mut self, step: &Step) {
        let Log { subscribers, agenda, last, .. } = &mut self.log;
        let lowest = subscribers.values().map(|cursor| cursor.position).fold(*last, u64::min);
        assert_eq!(agenda.passed(subscribers, *last), lowest);
        for cursor in subscribers.values().filter(|cursor| cursor.in_flight.is_none() && cursor.position < *last) {
            assert!(cursor.retry_at > self.now, "a delivery has not begun");
            let has_timer = step.next.is_some_and(|next| next <= cursor.retry_at);
            assert!(has_timer || wall_time::between(self.now, cursor.retry_at) >= WAITING_INTERVAL);
        }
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
            let to = index(&delivery.subscription.grain);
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
                Some(Defect::TrustsSilence) => MessageOutcome::Passed(call.entry.number),
                _ => MessageOutcome::Unanswered("timeout".into()),
            };
            let outcome = if self.fails(15) {
                silence
            } else if self.fails(15) {
                self.network.push((0, 0, to, call));
                silence
            } else {
                let answer = self.receive(to, call);
                if self.fails(15) { silence } else { answer }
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

    fn receive(&mut self, to: usize, mut call: Published) -> MessageOutcome {
        let mut turn = Transaction::default();
        let value = str::from_utf8(&call.entry.message).unwrap().parse().unwrap();
        if self.defect == Some(Defect::IgnoresOrder) {
            call.after = 0;
        }
        if to == 0 && self.has_old_member {
            call.set_attempt(Attempt::First);
        }
        let deferred = self.deferred[to].as_ref().filter(|_| call.attempt() == Attempt::Probe).map(|it| it.number);
        let activated = if self.fails(2) { self.now } else { 0 };
        let state = SubscriberState { position: self.position(to), deferred, suspect_until: activated };
        let outcome = match call.admit(&grain(to), state, self.now, &mut turn).unwrap() {
            Admission::Run(call) => {
                assert_eq!(call.message, format!("{{\"news\":{value}}}"));
                *self.runs.entry((to, value)).or_default() += 1;
                if self.fails(10) {
                    return MessageOutcome::Failed("failure".into());
                } else if self.fails(20) {
                    return MessageOutcome::Refused("refusal".into());
                }
                self.committed[to].push(value);
                MessageOutcome::Handled
            }
            Admission::Passed(position) => MessageOutcome::Passed(position),
            Admission::Early => MessageOutcome::Early,
            Admission::Defer => MessageOutcome::Defer,
            Admission::Unsubscribed => MessageOutcome::Unsubscribed,
        };
        if turn.rows.keys().any(|key| Table::DeadLetters.has(key)) {
            self.committed[to].push(value);
        }
        if self.defect != Some(Defect::ForgetsPosition) {
            self.commit(turn);
        }
        outcome
    }

    fn position(&self, of: usize) -> Option<u64> {
        let keys = SubscriberKeys::new(&grain(of), &topic());
        keys.position_in(&self.scan(keys.range(), SubscriberKeys::ROWS))
    }

    fn run_deferred(&mut self, of: usize) {
        if of == 0 && self.has_old_member || self.fails(3) {
            return;
        }
        let Some(message) = self.deferred[of].take() else { return };
        // An operator on version 0.1.2 discards it.
        if self.fails(10) {
            return;
        }
        let mut turn = Transaction::default();
        if message.admit(&grain(of), self.position(of), &mut turn).unwrap() {
            let value = str::from_utf8(&message.arguments).unwrap().trim_matches(|it: char| !it.is_ascii_digit());
            self.committed[of].push(value.parse().unwrap());
        }
        self.commit(turn);
        self.notifications.push_back(DeferralEnded { grain: grain(of), number: message.number, failures: 0 });
    }

    /// Runs without further faults until the topic is idle.
    fn settle(&mut self) -> Result<(), String> {
        self.is_healed = true;
        for _ in 0..1_000 {
            self.now += 60_000;
            for grain in 0..GRAINS {
                self.run_deferred(grain);
            }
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
                35 => self.has_old_member = !self.has_old_member,
                number @ 36..=44 => self.run_deferred(number % GRAINS),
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
fn answer(log: &mut Log, delivery: &Delivery, outcome: MessageOutcome, now: u64) -> Step {
    let report = delivery.report(&delivery.calls(&topic(), Vec::new()).unwrap(), vec![outcome]);
    log.step(&mut vec![report], now, &mut Transaction::<()>::default()).unwrap()
}

// proves PS-4
#[test]
fn probes_that_fail_for_a_day_end_in_a_dead_letter() {
    let (mut log, mut delivery) = delivering(2);
    let mut now = 0;
    let mut waits = Vec::new();
    let rejection = |delivery: &Delivery| delivery.calls(&topic(), Vec::new()).unwrap().remove(0).rejection;
    while rejection(&delivery).is_none() {
        let mut step = answer(&mut log, &delivery, MessageOutcome::Failed("broken".into()), now);
        if step.deliveries.is_empty() {
            let next = log.subscribers.values().next().unwrap().retry_at;
            waits.push(next - now);
            now = next;
            step = log.step(&mut Vec::new(), now, &mut Transaction::<()>::default()).unwrap();
        }
        delivery = step.deliveries.remove(0);
    }
    assert!(matches!(waits[..], [4_000, 8_000..=12_000, 16_000..=24_000, .., 400_000..=600_000]), "{waits:?}");
    assert!((DAY..DAY + 600_000).contains(&now), "{now}");
    // The next message is as old, and gets one attempt.
    let next = answer(&mut log, &delivery, MessageOutcome::Passed(1), now).deliveries.remove(0);
    assert_eq!(rejection(&next), None);
    let next = answer(&mut log, &next, MessageOutcome::Failed("still broken".into()), now).deliveries.remove(0);
    assert_eq!(rejection(&next).as_deref(), Some("still broken"));
}

#[test]
fn old_message_survives_a_few_failures() {
    let (mut log, delivery) = delivering(1);
    let call = deferral(&mut log, &delivery, MessageOutcome::Failed("once".into()), 2 * DAY).unwrap();
    assert_eq!((call.next, call.failures, &*call.last_error), (2 * DAY + 1_000, 1, "once"));
}

/// Like [`answer`], but returns the call if the message is deferred.
fn deferral(log: &mut Log, delivery: &Delivery, outcome: MessageOutcome, now: u64) -> Option<StoredCall> {
    let report = delivery.report(&delivery.calls(&topic(), Vec::new()).unwrap(), vec![outcome]);
    let mut turn = Transaction::<()>::default();
    log.step(&mut vec![report], now, &mut turn).unwrap();
    turn.calls.into_iter().find_map(|call| if let Outgoing::Defer(call) = call { Some(call) } else { None })
}

#[test]
fn only_a_long_silence_defers_a_message() {
    for outcome in [MessageOutcome::Unreached("down".into()), MessageOutcome::Unanswered("late".into())] {
        for (now, failures) in [(9_999, None), (10_000, Some(0))] {
            let (mut log, delivery) = delivering(1);
            assert_eq!(deferral(&mut log, &delivery, outcome.clone(), now).map(|call| call.failures), failures);
        }
    }
}

#[test]
fn early_first_message_is_sent_again_without_an_event() {
    let (mut log, delivery) = delivering(1);
    let step = answer(&mut log, &delivery, MessageOutcome::Early, 20_000);
    assert_eq!((step.next, step.events), (Some(20_100), Vec::new()));
}

#[test]
fn new_handler_takes_over_a_deferred_message() {
    let (mut log, delivery) = delivering(1);
    deferral(&mut log, &delivery, MessageOutcome::Failed("no such method".into()), 0).unwrap();
    let mut turn = Transaction::<()>::default();
    log.subscribe(Subscription { method: "renamed".into(), ..subscription(0) }, &mut turn).unwrap();
    assert!(matches!(turn.calls(), [Outgoing::CancelDeferred(_)]));

    let delivery = log.step(&mut Vec::new(), 0, &mut turn).unwrap().deliveries.remove(0);
    let call = delivery.calls(&topic(), Vec::new()).unwrap().remove(0);
    assert_eq!((&*call.method, call.entry.number, call.attempt()), ("renamed", 1, Attempt::First));
}

#[test]
fn waiting_topic_resumes_rarely_until_it_has_work() {
    let due = |turn: &Transaction<()>| match turn.calls() {
        [.., Outgoing::Schedule(_, call)] => call.due,
        calls => panic!("{calls:?}"),
    };
    let (mut log, delivery) = delivering(1);
    deferral(&mut log, &delivery, MessageOutcome::Defer, 0).unwrap();
    let turn = &mut Transaction::default();
    log.resume(2_000, turn).unwrap();
    log.publish([entry(2, true)], 3_000, turn).unwrap();
    assert_eq!(due(turn), 32_000);

    log.subscribe(subscription(1), turn).unwrap();
    log.publish([entry(3, true)], 4_000, turn).unwrap();
    assert_eq!(due(turn), 6_000);
}

#[test]
fn discard_stops_a_late_delivery_and_keeps_a_later_position() {
    let (mut log, delivery) = delivering(1);
    let late = delivery.calls(&topic(), Vec::new()).unwrap().remove(0);
    let call = deferral(&mut log, &delivery, MessageOutcome::Defer, 0).unwrap();
    let row = (deferred_key(&grain(0), &topic()), call.encode_to_vec().into());
    let stored = crate::transaction::Entry::all(vec![row]).next().unwrap();
    let discard = |world: &mut World| {
        let mut turn = Transaction::default();
        turn.rows.extend(stored.discard(0));
        world.commit(turn);
    };

    let mut world = World { is_healed: true, ..World::new(0, None) };
    world.subscribe(0);
    discard(&mut world);
    assert_eq!(world.receive(0, late.clone()), MessageOutcome::Passed(1));
    world.receive(0, Published { entry: Entry { number: 2, ..entry(2, true) }, ..late });
    discard(&mut world);
    assert_eq!(world.position(0), Some(2));
}

#[test]
fn rows_of_a_deferred_message_never_change() {
    let (mut log, delivery) = delivering(1);
    let call = deferral(&mut log, &delivery, MessageOutcome::Defer, 0).unwrap();
    let message = b"\x0a\x1d\x0a\x0atyped/news\x12\x0fgristmill/topic\x10\x01\x1a\x04read\x22\x0a{\"news\":1}";
    assert_eq!((&*call.method, &*call.message), ("+deferred", &message[..]));
    // A message without an id has the turn id that version 0.1.2 computes.
    assert_eq!(*call.id, StoredCall::new(&grain(0), "typed/news", "\0\0\0\0\0\0\0\x01".into(), 0).hash());
    assert_eq!(deferred_key(&grain(0), &topic()), b"S\rreader\x000\x00\x9dW\xf9\xaf\x9e.^\x02bc\xb0\xea5\xd3a\x06"[..]);
    assert_eq!(SubscriberKeys::new(&grain(0), &topic()).skipped(), "Creader\x000\0\0typed/news\0T");
}

#[test]
fn older_topic_understands_the_call_of_a_deletion() {
    let keys = SubscriberKeys::new(&grain(0), &topic());
    let call = unsubscription(&keys.subscribed, 0).unwrap();
    assert_eq!((call.target(), &*call.method), (topic(), "unsubscribe"));
    assert_eq!(Subscription::decode(call.message).unwrap().grain, grain(0));
    assert_eq!(unsubscription(&keys.position, 0), None);
    assert_eq!(unsubscription(b"Creader\x000\0notes\0key\0S", 0), None);
}

#[test]
fn late_report_does_not_end_a_renewed_subscription() {
    for renews in [false, true] {
        let (mut log, delivery) = delivering(1);
        if renews {
            log.subscribe(subscription(0), &mut Transaction::<()>::default()).unwrap();
        }
        let step = answer(&mut log, &delivery, MessageOutcome::Unsubscribed, 0);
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
fn only_a_recent_first_attempt_needs_no_position() {
    let entry = Entry { number: 8, published: 1_000, ..entry(0, true) };
    let first = Published::new(&topic(), &Subscription::default(), entry);
    assert!(first.is_new_after(7, 1_000));
    assert!(!first.is_new_after(8, 1_000), "it may be a duplicate");
    assert!(!first.is_new_after(7, 6_000), "an operator may have discarded it");
    assert!(!Published { after: 7, ..first.clone() }.is_new_after(7, 1_000), "its predecessor may have failed");
    for attempt in [Attempt::Repeated, Attempt::Probe] {
        assert!(!Published { attempt: attempt.into(), ..first.clone() }.is_new_after(7, 1_000));
    }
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
