//! The struct grain of the workload. It does what an [account](crate::grains) does, and has jobs and a durable topic.

use std::time::{Duration, SystemTime};

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterContext, Collection, Turn};
use serde::{Deserialize, Serialize};

use crate::grains::{ALARM_INTERVAL, REJECTION, following, insert_entry, is_failing, system_time, view};
use crate::history::{Names, epoch_millis};
use crate::messages::{Credit, Deposit, Effect, Entry, Reaction, SetAlarm, StartJob, Totals, Transfer, View};
use crate::service;

/// How long a job sleeps before its last update.
pub(crate) const JOB_SLEEP_MILLIS: u64 = 200;

const NEWS: Topic<News> = Topic::durable("news");

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Wallet {
    pub(crate) totals: Totals,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub(crate) struct Refusal(String);

#[derive(Serialize, Deserialize)]
pub(crate) struct News {
    operation: u64,
    sent: u64,
    fails_at_first: bool,
}

#[gristmill::grain]
impl Wallet {
    const JOURNAL: Collection<u64, Entry> = Collection::new("journal");

    /// Also writes the entry to a user table, whose constraint may undo the change.
    pub(crate) fn deposit(&mut self, turn: &Turn<Self>, deposit: Deposit) -> View {
        let entry = Entry::new(Effect::Deposited, deposit.operation, deposit.amount);
        turn.execute(insert_entry(turn.name(), &entry));
        self.append(turn, entry)
    }

    pub(crate) fn transfer(&mut self, turn: &Turn<Self>, transfer: Transfer) -> Result<View, Refusal> {
        let view = self.append(turn, Entry::new(Effect::Debited, transfer.operation, -transfer.amount()));
        for credit in transfer.credits {
            self.totals.sent += 1;
            let credit = Credit { number: self.totals.sent, sent: epoch_millis(SystemTime::now()), ..credit };
            let call = WalletClient::new(turn, &credit.receiver).credit(credit.clone());
            let sent = match credit.due {
                Some(due) => turn.at(system_time(due)).send(call),
                None => turn.send(call),
            };
            if credit.is_refundable {
                sent.or(turn.me().refund(credit));
            }
        }
        // Checked last, so that the refusal has a state, a row and calls to undo.
        if view.balance < 0 { Err(Refusal(format!("overdraft at {view:?}"))) } else { Ok(view) }
    }

    pub(crate) fn credit(&mut self, turn: &Turn<Self>, credit: Credit) -> Result<(), CallError<Refusal>> {
        self.append(turn, Entry::of_credit(Effect::Credited, &credit));
        if credit.is_rejected() {
            return Err(Refusal(REJECTION.into()).into());
        }
        if credit.reaction() == Reaction::FailAtFirst && is_failing(credit.sent) {
            return Err(CallError::failed("the workload fails this attempt").into());
        }
        Ok(())
    }

    fn refund(&mut self, turn: &Turn<Self>, credit: Credit) {
        self.append(turn, Entry::of_credit(Effect::Refunded, &credit));
    }

    pub(crate) fn set_alarm(&mut self, turn: &Turn<Self>, request: SetAlarm) -> View {
        let SetAlarm { operation, alarm, due, repeats } = request;
        let name = format!("alarm {alarm}");
        if let Some(due) = due {
            turn.at(system_time(due)).named(&name).send(turn.me().fire(alarm, repeats));
        } else {
            turn.cancel_named(&name);
        }
        self.append(turn, Entry::of_alarm(Effect::AlarmSet, operation, alarm, due))
    }

    fn fire(&mut self, turn: &Turn<Self>, alarm: u64, repeats: u32) {
        self.append(turn, Entry::of_alarm(Effect::AlarmFired, 0, alarm, Some(epoch_millis(turn.due()))));
        if repeats > 0 {
            let next = turn.due() + ALARM_INTERVAL;
            turn.at(next).named(&format!("alarm {alarm}")).send(turn.me().fire(alarm, repeats - 1));
            self.append(turn, Entry::of_alarm(Effect::AlarmRenewed, 0, alarm, Some(epoch_millis(next))));
        }
    }

    /// Changes only the state.
    pub(crate) fn save(&mut self, turn: &Turn<Self>, operation: u64) -> View {
        self.totals.saves.push(operation);
        self.view(turn.cluster())
    }

    pub(crate) fn start_job(&mut self, turn: &Turn<Self>, request: StartJob) -> View {
        let operation = request.operation;
        turn.send(turn.me().work(request).named(&format!("job {operation}")));
        self.append(turn, Entry::new(Effect::JobStarted, operation, 0))
    }

    pub(crate) fn cancel_job(&mut self, turn: &Turn<Self>, operation: u64, started_by: u64) -> View {
        turn.cancel_named(&format!("job {started_by}"));
        self.append(turn, Entry::of_job(Effect::JobCancelled, operation, started_by))
    }

    /// Each entry has the result of the first step, so a replay that gets another result shows.
    async fn work(job: &Job<Self>, request: StartJob) {
        let result = job.step("service", |step| service::call(&request, step, job.cluster().id())).await;
        let operation = request.operation;
        let entry = move |effect| Entry::of_job(effect, operation, result);
        job.update("first", move |wallet, turn| wallet.record(turn, entry(Effect::JobUpdated))).await;
        let partner = WalletClient::new(job.cluster(), &request.partner);
        let Ok(()) = job.call("partner", partner.record(entry(Effect::JobCalled))).await;
        job.sleep("sleep", Duration::from_millis(JOB_SLEEP_MILLIS)).await;
        job.update("last", move |wallet, turn| wallet.record(turn, entry(Effect::JobFinished))).await;
    }

    pub(crate) fn record(&mut self, turn: &Turn<Self>, entry: Entry) {
        self.append(turn, entry);
    }

    pub(crate) fn subscribe(&mut self, turn: &Turn<Self>, operation: u64) -> View {
        turn.subscribe(&topic(turn));
        self.append(turn, Entry::new(Effect::Subscribed, operation, 0))
    }

    pub(crate) fn unsubscribe(&mut self, turn: &Turn<Self>, operation: u64) -> View {
        turn.unsubscribe(&topic(turn));
        self.append(turn, Entry::new(Effect::Unsubscribed, operation, 0))
    }

    pub(crate) fn publish(&mut self, turn: &Turn<Self>, operation: u64, fails_at_first: bool) -> View {
        turn.publish(&topic(turn), &News { operation, sent: epoch_millis(SystemTime::now()), fails_at_first });
        self.append(turn, Entry::new(Effect::Published, operation, 0))
    }

    #[call(subscriber)]
    fn receive(&mut self, turn: &Turn<Self>, news: News) -> Result<(), CallError> {
        self.append(turn, Entry::new(Effect::Received, news.operation, 0));
        if news.fails_at_first && is_failing(news.sent) {
            return Err(CallError::failed("the workload fails this attempt"));
        }
        Ok(())
    }

    pub(crate) async fn read(&self, context: &gristmill::View<Self>, with_rows: bool) -> Result<View, CallError> {
        let mut view = self.view(context.cluster());
        if with_rows {
            let rows = Self::JOURNAL.descending(context, .., 1).await?;
            view.last_row = Some(rows.first().map_or(0, |(position, _)| *position));
        }
        Ok(view)
    }

    pub(crate) async fn journal(&self, context: &gristmill::View<Self>) -> Result<Vec<Entry>, CallError> {
        let rows = Self::JOURNAL.ascending(context, .., usize::MAX).await?;
        Ok(rows.into_iter().map(|(_, entry)| entry).collect())
    }
}

impl Wallet {
    fn append(&mut self, turn: &Turn<Self>, entry: Entry) -> View {
        let entry = following(self.totals.length, self.totals.balance, entry);
        Self::JOURNAL.insert(turn, &entry.position, &entry);
        self.totals.length = entry.position;
        self.totals.balance = entry.balance;
        self.view(turn.cluster())
    }

    fn view(&self, cluster: &ClusterContext) -> View {
        view(self.totals.length, self.totals.balance, &self.totals, &cluster.id().to_string())
    }
}

fn topic(turn: &Turn<Wallet>) -> Topic<News> {
    NEWS.with_key(Names::topic_of(turn.name()))
}
