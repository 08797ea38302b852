//! Random scripts: short sequences of operations on one grain.

use std::time::{Duration, SystemTime};

use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};

use crate::diary::Mode;
use crate::history::{Action, Names, epoch_millis};
use crate::messages::{Credit, Deposit, Reaction, SetAlarm, StartJob, Transfer};

/// The first wallets subscribe for the whole round. The next one subscribes and unsubscribes.
const SUBSCRIBERS: usize = 3;

/// An operation that begins when the previous one in its script has ended.
pub(super) struct Step {
    pub(super) id: u64,
    pub(super) grain: String,
    pub(super) action: Action,
    pub(super) has_key: bool,
    /// Relative to the start of the script.
    pub(super) not_before: Duration,
    /// When to send a duplicate with the same key, whether or not the original has been answered.
    pub(super) duplicate_after: Option<Duration>,
}

pub(super) struct Generator<'a, R> {
    names: &'a Names,
    random: R,
    last_id: u64,
}

impl Step {
    pub(super) fn new(id: u64, grain: &str, action: Action) -> Self {
        Self { id, grain: grain.into(), action, has_key: false, not_before: Duration::ZERO, duplicate_after: None }
    }

    fn not_before(self, millis: u64) -> Self {
        Self { not_before: Duration::from_millis(millis), ..self }
    }
}

impl<'a, R: Rng> Generator<'a, R> {
    pub(super) const fn new(names: &'a Names, random: R) -> Self {
        Self { names, random, last_id: 0 }
    }

    pub(super) fn subscriptions(&mut self) -> Vec<Step> {
        self.names.wallets[..SUBSCRIBERS].iter().map(|wallet| self.once(wallet, Action::Subscribe)).collect()
    }

    /// The scripts to start together. Deposits at all counters at once make their statements share transactions.
    pub(super) fn scripts(&mut self) -> Vec<Vec<Step>> {
        if !self.random.random_ratio(1, 30) {
            let mut scripts = vec![self.script()];
            if self.random.random() {
                scripts.push(self.wallet_script());
            }
            return scripts;
        }
        let names = self.names;
        let deposit = |counter: &String| {
            if !self.random.random_ratio(1, 20) {
                return vec![self.deposit(counter)];
            }
            self.violation(counter)
        };
        names.counters.iter().map(deposit).collect()
    }

    /// Commits are rare, so that most diaries have unsaved changes when a fault occurs.
    pub(super) fn diary_script(&mut self) -> Vec<Step> {
        let diary = self.names.diaries.choose(&mut self.random).unwrap();
        let step = match self.random.random_range(0..100) {
            0..4 => self.plain(diary, Action::Write(Mode::Plain)),
            4..8 => self.plain(diary, Action::Write(Mode::Sending)),
            8..10 => self.once(diary, Action::Write(Mode::Keyed)),
            10..13 => self.plain(diary, Action::Deactivate),
            _ => self.plain(diary, Action::Write(Mode::Behind)),
        };
        vec![step]
    }

    fn script(&mut self) -> Vec<Step> {
        let account = self.account();
        let counter = self.counter();
        let any = if self.random.random() { account } else { counter };
        match self.random.random_range(0..100) {
            0..25 => vec![self.transfer(account), self.read(account)],
            25..35 => vec![self.deposit(account), self.read(account)],
            35..55 => vec![self.deposit(counter), self.read(counter)],
            55..75 => vec![self.plain(any, Action::Save), self.read(any)],
            75..87 => self.alarm(account),
            _ => vec![self.read(any)],
        }
    }

    fn wallet_script(&mut self) -> Vec<Step> {
        let wallet = self.wallet();
        match self.random.random_range(0..100) {
            0..15 => vec![self.transfer(wallet), self.read(wallet)],
            15..33 => vec![self.deposit(wallet), self.read(wallet)],
            33..35 => self.violation(wallet),
            35..45 => vec![self.plain(wallet, Action::Save), self.read(wallet)],
            45..52 => self.alarm(wallet),
            52..70 => self.job(wallet),
            70..95 => vec![self.publication(wallet), self.read(wallet)],
            95..97 => {
                let subscriber = &self.names.wallets[self.random.random_range(0..SUBSCRIBERS)];
                vec![self.once(subscriber, Action::Subscribe)]
            }
            _ => {
                let subscriber = &self.names.wallets[SUBSCRIBERS];
                vec![
                    self.once(subscriber, Action::Unsubscribe),
                    self.once(subscriber, Action::Subscribe).not_before(300),
                ]
            }
        }
    }

    fn job(&mut self, wallet: &str) -> Vec<Step> {
        let operation = self.next_id();
        let request = StartJob {
            operation,
            partner: self.wallet().into(),
            step_millis: self.random.random_range(0..2_000),
            fails_at_first: self.random.random_ratio(1, 10),
        };
        let interrupt_at = self.random.random_range(0..request.step_millis + 500);
        let start = self.keyed(operation, wallet, Action::StartJob(request));
        let interruption = match self.random.random_range(0..20) {
            0..4 => self.once(wallet, Action::CancelJob { started_by: operation }),
            4 => self.plain(wallet, Action::Deactivate),
            _ => self.read(wallet),
        };
        vec![start, interruption.not_before(interrupt_at)]
    }

    fn publication(&mut self, wallet: &str) -> Step {
        let action = Action::Publish { fails_at_first: self.random.random_ratio(1, 15) };
        if self.random.random() { self.once(wallet, action) } else { self.plain(wallet, action) }
    }

    /// A deposit that violates a constraint.
    fn violation(&mut self, grain: &str) -> Vec<Step> {
        let operation = self.next_id();
        vec![Step::new(operation, grain, Action::Deposit(Deposit { operation, amount: 0 })), self.read(grain)]
    }

    fn deposit(&mut self, grain: &str) -> Step {
        let id = self.next_id();
        let action = Action::Deposit(Deposit { operation: id, amount: self.random.random_range(1..=100) });
        if self.random.random_ratio(2, 3) { self.keyed(id, grain, action) } else { Step::new(id, grain, action) }
    }

    /// Credits go to one receiver, so that their order can be checked.
    fn transfer(&mut self, sender: &str) -> Step {
        let operation = self.next_id();
        let receiver = if Names::is_wallet(sender) {
            self.wallet()
        } else if self.random.random_ratio(1, 8) {
            self.counter()
        } else {
            self.account()
        };
        let credits = (0..self.random.random_range(1..=5)).map(|part| self.credit(operation, part, receiver)).collect();
        self.keyed(operation, sender, Action::Transfer(Transfer { operation, credits }))
    }

    fn credit(&mut self, operation: u64, part: u32, receiver: &str) -> Credit {
        // A large amount usually overdraws the account.
        let amount = if self.random.random_ratio(1, 30) { 1_000 } else { self.random.random_range(1..=15) };
        let credit = Credit { operation, part, receiver: receiver.into(), amount, ..Credit::default() };
        if Names::is_counter(receiver) {
            return credit;
        }
        let reaction = match self.random.random_range(0..100) {
            0..88 => Reaction::Accept,
            88..91 => Reaction::FailAtFirst,
            91..98 => Reaction::Reject,
            _ => Reaction::RejectAfterSave,
        };
        let due = self.random.random_ratio(1, 12).then(|| now() + self.random.random_range(0..1_500));
        Credit { reaction: reaction.into(), is_refundable: self.random.random_ratio(2, 3), due, ..credit }
    }

    /// Each script has its own alarm, so that a later request cannot hide a lost call.
    fn alarm(&mut self, grain: &str) -> Vec<Step> {
        let alarm = self.next_id();
        let delay = self.random.random_range(200..1_200);
        let due = now() + delay;
        let repeats = self.random.random_range(0..4);
        // Changes come before and after the due time, so that some race with the call.
        let change_at = self.random.random_range(0..delay + 800);
        let mut steps = vec![self.set_alarm(grain, alarm, Some(due), repeats)];
        // An activation remembers its own scheduled calls, and treats those of its predecessors differently.
        if self.random.random_ratio(1, 8) {
            steps.push(self.plain(grain, Action::Deactivate));
        }
        match self.random.random_range(0..4) {
            0 => {}
            1 => steps.push(self.set_alarm(grain, alarm, None, 0).not_before(change_at)),
            2 => {
                let other_due = due - 500 + self.random.random_range(0..1_500);
                steps.push(self.set_alarm(grain, alarm, Some(other_due), repeats).not_before(change_at));
            }
            _ => {
                steps.push(self.set_alarm(grain, alarm, None, 0));
                let just_after = delay + self.random.random_range(0..800);
                steps.push(self.set_alarm(grain, alarm, Some(due), 0).not_before(just_after));
            }
        }
        steps
    }

    fn set_alarm(&mut self, grain: &str, alarm: u64, due: Option<u64>, repeats: u32) -> Step {
        let operation = self.next_id();
        self.keyed(operation, grain, Action::SetAlarm(SetAlarm { operation, alarm, due, repeats }))
    }

    fn read(&mut self, grain: &str) -> Step {
        let with_rows = self.random.random_ratio(1, 4);
        self.plain(grain, Action::Read { with_rows })
    }

    fn plain(&mut self, grain: &str, action: Action) -> Step {
        Step::new(self.next_id(), grain, action)
    }

    fn once(&mut self, grain: &str, action: Action) -> Step {
        let id = self.next_id();
        self.keyed(id, grain, action)
    }

    fn keyed(&mut self, id: u64, grain: &str, action: Action) -> Step {
        let duplicate_after = match self.random.random_range(0..10) {
            0 => Some(Duration::ZERO),
            1 => Some(Duration::from_millis(self.random.random_range(1..1_500))),
            _ => None,
        };
        Step { has_key: true, duplicate_after, ..Step::new(id, grain, action) }
    }

    fn account(&mut self) -> &'a str {
        self.names.accounts.choose(&mut self.random).unwrap()
    }

    fn counter(&mut self) -> &'a str {
        self.names.counters.choose(&mut self.random).unwrap()
    }

    fn wallet(&mut self) -> &'a str {
        self.names.wallets.choose(&mut self.random).unwrap()
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

fn now() -> u64 {
    epoch_millis(SystemTime::now())
}
