//! The result or the fallback, never both.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::harness::{DAY, MINUTE, SECOND, SUPERVISOR, Service, Work, WorkerClient, crash, eventually, matrix};

/// How the job of an order continues after its first step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Ending {
    UpdateSendsDeletion,
    /// The same, after a step that a replay cannot get past in time.
    UpdateAfterTimeout,
    UpdateMakesReceiverDelete,
    /// The member crashes before the function returns.
    UpdateThenCrash,
    /// The function waits outside a step before it returns.
    UpdateThenDelay,
    CallDeletes,
    CallMakesReceiverDelete,
    /// The function does not poll its call again, as if the reply were lost.
    UnansweredCall,
    StepDeletes,
    StepSendsDeletion,
    TurnCancelsAndDeletes,
    EarlierUpdateSendsDeletion,
    EarlierCallDeletes,
    EarlierStepDeletes,
    RefusalAfterLastUpdate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Notice {
    Paid,
    Refunded,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("declined")]
struct Declined;

/// It has the same name as its order.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Customer {
    notices: Vec<Notice>,
}

#[gristmill::grain]
impl Customer {
    pub(crate) fn notify(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    pub(crate) fn accept_and_close(&mut self, turn: &Turn<Self>) -> usize {
        self.notify(Notice::Paid);
        turn.send(OrderClient::new(turn, turn.name()).close());
        self.notices.len()
    }

    pub(crate) fn notices(&self) -> Vec<Notice> {
        self.notices.clone()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Order {}

#[gristmill::grain]
impl Order {
    pub(crate) fn place(&mut self, turn: &Turn<Self>, ending: Ending) {
        turn.send(turn.me().process(ending).named("process")).or(customer(turn).notify(Notice::Refunded));
    }

    pub(crate) fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    fn pay_and_close(&mut self, turn: &Turn<Self>) -> String {
        turn.send(customer(turn).notify(Notice::Paid));
        turn.delete_grain();
        "receipt".into()
    }

    fn pay_in_cash(&mut self, turn: &Turn<Self>) {
        turn.cancel_named("process");
        self.pay_and_close(turn);
    }

    async fn process(job: &Job<Self>, world: &World, ending: Ending) -> Result<(), Declined> {
        job.step("charge", |_| async { Ok(()) }).await;
        if ending == Ending::UpdateAfterTimeout {
            timeout(2 * SECOND, job.step::<(), _>("rate", |_| pending())).await.unwrap_err();
        }
        end(job, world, ending).await;
        match ending {
            Ending::RefusalAfterLastUpdate => return Err(Declined),
            Ending::TurnCancelsAndDeletes
            | Ending::EarlierUpdateSendsDeletion
            | Ending::EarlierCallDeletes
            | Ending::EarlierStepDeletes => job.sleep("ship", DAY).await,
            _ => {}
        }
        Ok(())
    }
}

fn customer(turn: &Turn<Order>) -> CustomerClient {
    CustomerClient::new(turn, turn.name())
}

async fn end(job: &Job<Order>, world: &World, ending: Ending) {
    let receiver = CustomerClient::new(job, job.name());
    match ending {
        Ending::CallDeletes => drop(job.call("pay", job.me().pay_and_close()).await),
        Ending::CallMakesReceiverDelete => drop(job.call("pay", receiver.accept_and_close()).await),
        Ending::UnansweredCall => {
            let mut call = Box::pin(job.call("pay", receiver.accept_and_close()));
            // The first poll may only begin the step.
            for _ in 0..3 {
                if std::future::poll_fn(|cx| call.as_mut().poll(cx).is_ready().into()).await {
                    return;
                }
                tokio::task::yield_now().await;
            }
            sleep(MINUTE).await;
        }
        Ending::StepDeletes => job.step("pay", |_| async { Ok(job.me().pay_and_close().await.map(drop)?) }).await,
        Ending::StepSendsDeletion => job.step("pay", |_| async { Ok(job.me().pay_and_close().one_way().await?) }).await,
        Ending::EarlierCallDeletes => drop(job.call("close", job.me().close()).await),
        Ending::EarlierStepDeletes => job.step("close", |_| async { Ok(job.me().as_ref().delete().await?) }).await,
        _ => job.update("pay", move |_, turn| update(turn, ending)).await,
    }
    match ending {
        Ending::UpdateThenCrash if !job.__is_dry_run() => crash(world).await,
        Ending::UpdateThenDelay => sleep(SECOND / 2).await,
        _ => {}
    }
}

fn update(turn: &Turn<Order>, ending: Ending) {
    match ending {
        Ending::UpdateMakesReceiverDelete => turn.send(customer(turn).accept_and_close()),
        Ending::TurnCancelsAndDeletes => turn.send(turn.me().pay_in_cash()),
        Ending::EarlierUpdateSendsDeletion | Ending::RefusalAfterLastUpdate => turn.send(turn.me().close()),
        Ending::UpdateThenDelay | Ending::UpdateThenCrash => turn.send(customer(turn).notify(Notice::Paid)),
        _ => {
            turn.send(customer(turn).notify(Notice::Paid));
            turn.send(turn.me().close())
        }
    };
}

async fn start(world: &World) -> ClusterContext {
    world.start(2, [Kind::with::<Order>(world.clone()), Kind::of::<Customer>()]).await
}

/// Places several orders for each ending, so that some share a member with their customer.
fn assert_only(expected: Notice, endings: &[Ending]) {
    run_once(World::builder(), 0, async |world| {
        let context = start(world).await;
        let orders = || endings.iter().flat_map(|ending| (0..4).map(move |it| (format!("{ending:?}-{it}"), *ending)));
        for (name, ending) in orders() {
            OrderClient::new(&context, name).place(ending).await.unwrap();
        }
        world.settle().await;

        let mut wrong = Vec::new();
        for (name, _) in orders() {
            let notices = CustomerClient::new(&context, &name).notices().await.unwrap();
            if notices != [expected] {
                wrong.push((name, notices));
            }
        }
        assert_eq!(wrong, []);
        assert!(world.backup().records.iter().all(|(grain, _)| grain.kind != "order"));
    });
}

#[test]
fn job_that_causes_its_deletion_has_only_its_result() {
    let endings = [
        Ending::UpdateSendsDeletion,
        Ending::UpdateAfterTimeout,
        Ending::UpdateMakesReceiverDelete,
        Ending::CallDeletes,
        Ending::CallMakesReceiverDelete,
        Ending::UnansweredCall,
        Ending::StepDeletes,
        Ending::StepSendsDeletion,
        Ending::TurnCancelsAndDeletes,
    ];
    assert_only(Notice::Paid, &endings);
}

#[test]
fn unfinished_job_falls_back_once() {
    let endings = [
        Ending::EarlierUpdateSendsDeletion,
        Ending::EarlierCallDeletes,
        Ending::EarlierStepDeletes,
        Ending::RefusalAfterLastUpdate,
    ];
    assert_only(Notice::Refunded, &endings);
}

#[test]
fn client_that_has_seen_the_result_can_delete() {
    let cases = [
        (Ending::UpdateThenDelay, None),
        (Ending::UpdateThenDelay, Some(Action::RestartAll)),
        (Ending::UpdateThenCrash, None),
    ];
    run_once(World::builder(), 0, async |world| {
        let context = start(world).await;
        for (ending, action) in cases {
            let name = format!("{ending:?}-{action:?}");
            let order = OrderClient::new(&context, &name);
            let customer = CustomerClient::new(&context, &name);
            order.place(ending).await.unwrap();
            let is_paid = async || customer.notices().await.is_ok_and(|notices| !notices.is_empty());
            eventually(world, MINUTE, "it is paid", is_paid).await;

            if let Some(action) = action {
                world.inject(Fault::new(action, 0, Duration::ZERO));
            }
            world.retry(|| order.as_ref().delete()).await;
            world.settle().await;
            assert_eq!(customer.notices().await.unwrap(), [Notice::Paid], "{name}");
        }
    });
}

#[test]
#[ignore = "drill"]
fn no_fault_adds_the_fallback_to_the_result() {
    World::builder().seeds(3).simulate(async |world| {
        let context = start(world).await;
        let order = OrderClient::new(&context, "17");
        let is_placed = order.place(Ending::UpdateSendsDeletion).await.is_ok();
        world.settle().await;
        let notices = CustomerClient::new(&context, "17").notices().await.unwrap();
        assert!(notices == [Notice::Paid] || !is_placed && notices.is_empty(), "{notices:?}");
    });
}

matrix!(expiry_during_an_attempt_has_one_outcome: durable_call, scheduled_call, job);
async fn expiry_during_an_attempt_has_one_outcome(world: &World, work: Work) {
    // The first task ends before the maintenance finds it expired, and the second one afterwards.
    let service = Service::new(world, async |_, attempt| {
        sleep(attempt.task * SECOND).await;
        Ok(())
    });
    let context = world.start(1, [service.kind()]).await;
    let tasks = [2, 14];
    let workers = tasks.map(|task| WorkerClient::new(&context, format!("worker-{task}")));
    for (worker, task) in workers.iter().zip(tasks) {
        worker.submit_with_fallback(work, task).await.unwrap();
    }
    eventually(world, MINUTE, "both run", async || service.attempts().len() == 2).await;
    world.jump(2 * DAY);
    sleep(15 * SECOND).await;
    world.settle().await;

    let supervisor = WorkerClient::new(&context, SUPERVISOR);
    let done = join_all(workers.iter().chain([&supervisor]).map(WorkerClient::done)).await;
    assert_eq!(done.into_iter().flat_map(Result::unwrap).collect::<Vec<_>>(), tasks);
}
