//! Each command works on each item of the list of calls, even if its grain cannot run, and says what has happened.

mod grains;

use axum::http::StatusCode;
use futures_util::future::join_all;
use gristmill::{ClusterContext, Kind};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, run_once, seeds_or};
use serde_json::{Value, json};

use self::grains::State::{Failing, Refused, Scheduled, Waiting};
use self::grains::{Clerk, ClerkClient, Ledger, LedgerClient, Repair, Sort, State};
use crate::admin::AdminApi;
use crate::harness::{DAY, MINUTE, deploy};
use crate::problems::Broken;

/// Jobs that have started are missing, because their grain carries out the commands.
const ITEMS: [(Sort, &[State]); 7] = [
    (Sort::Call, &[Waiting, Failing, Refused]),
    (Sort::ScheduledCall, &[Scheduled, Waiting, Failing, Refused]),
    (Sort::Outgoing, &[Scheduled, Waiting]),
    (Sort::Series, &[Scheduled, Waiting]),
    (Sort::OutgoingSeries, &[Scheduled, Waiting]),
    (Sort::Job, &[Scheduled, Waiting, Refused]),
    (Sort::TopicMessage, &[Waiting, Failing, Refused]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hosting {
    /// Items wait because their grain is stuck in a method.
    Hosted,
    Removed,
    NotActivating,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    Retry,
    Discard,
    Erase,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    hosting: Hosting,
    sort: Sort,
    state: State,
    command: Command,
}

#[test]
fn commands_work_for_a_hosted_kind() {
    check(Hosting::Hosted);
}

#[test]
fn commands_work_for_a_removed_kind() {
    check(Hosting::Removed);
}

#[test]
fn commands_work_for_a_kind_that_cannot_activate() {
    check(Hosting::NotActivating);
}

fn check(hosting: Hosting) {
    let cases = Case::all(hosting);
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let repair = Repair::default();
            let context = start(world, hosting, &repair).await;
            let admin = AdminApi::new(world);
            join_all(cases.iter().map(|case| case.prepare(&context, &admin))).await;
            if hosting != Hosting::Hosted {
                deploy(world, Action::RollbackAll).await;
            }
            world.jump(DAY + MINUTE);
            join_all(cases.iter().map(|case| case.carry_out(&admin))).await;

            repair.set(()).unwrap();
            if hosting != Hosting::Hosted {
                deploy(world, Action::UpgradeAll).await;
            }
            finish(world, &admin).await;
            for case in &cases {
                let effects = ClerkClient::new(&context, case.name()).effects().await.unwrap();
                assert_eq!(effects, u32::from(case.command == Command::Retry), "{case:?}");
            }
        });
    }
}

/// The ledgers work until the rollback.
async fn start(world: &World, hosting: Hosting, repair: &Repair) -> ClusterContext {
    world.next_version([Kind::with::<Ledger>(repair.clone())]);
    let broken = (hosting == Hosting::NotActivating).then(|| Kind::new("ledger", || Broken));
    let context = world.start(1, broken.into_iter().chain([Kind::of::<Clerk>()])).await;
    deploy(world, Action::UpgradeAll).await;
    context
}

/// Runs what is left, including the items that were retried before the repair.
async fn finish(world: &World, admin: &AdminApi) {
    world.jump(15 * MINUTE);
    world.settle().await;
    admin.post("calls/retry?status=refused").await;
    world.settle().await;
}

impl Case {
    fn all(hosting: Hosting) -> Vec<Self> {
        let mut all = Vec::new();
        for (sort, states) in ITEMS {
            for &state in states {
                let commands = [Command::Retry, Command::Discard, Command::Erase];
                all.extend(commands.map(|command| Self { hosting, sort, state, command }));
            }
        }
        // An erasure waits for the running turn.
        all.retain(|case| !(case.is_stuck() && case.command == Command::Erase));
        all
    }

    async fn prepare(&self, context: &ClusterContext, admin: &AdminApi) {
        let ledger = LedgerClient::new(context, self.name());
        ledger.prepare(self.sort, self.state).await.unwrap();
        if self.state != Waiting {
            self.listed(admin).await;
        } else if self.is_stuck() {
            ledger.hang().one_way().await.unwrap();
        }
    }

    async fn carry_out(&self, admin: &AdminApi) {
        let item = self.listed(admin).await;
        let [id, kind] = ["id", "kind"].map(|field| item[field].as_str().unwrap());
        let filter = format!("id={id}&kind={kind}&name={}", self.name());
        let path = match self.command {
            Command::Retry => format!("calls/retry?{filter}"),
            Command::Discard => format!("calls/discard?{filter}"),
            Command::Erase => format!("grains/ledger/{}/erase", self.name()),
        };
        let plan = admin.get(&path).await;
        assert!(plan["count"] == 1 || plan["is_empty"] == false, "{self:?}: {plan}");

        let mut answer = admin.post(&path).await;
        // A failing call changes with each attempt.
        while answer.body["text"].as_str().is_some_and(|text| text.contains("changed in the meantime")) {
            answer = admin.post(&path).await;
        }
        assert_eq!(answer.status, StatusCode::OK, "{self:?}: {answer:?}");
        let text = answer.body["text"].as_str().unwrap();
        assert!(self.expected_texts().iter().all(|part| text.contains(part)), "{self:?}: {text}");
        if self.command != Command::Retry {
            assert_eq!(admin.get(&format!("calls?{filter}")).await["calls"], json!([]), "{self:?}");
        }
    }

    fn expected_texts(&self) -> &[&str] {
        let is_series = matches!(self.sort, Sort::Series | Sort::OutgoingSeries);
        match (self.command, self.hosting) {
            (Command::Retry, Hosting::Removed) => &["Retried 1", "No member hosts the kind ledger"],
            (Command::Retry, Hosting::NotActivating) => &["Retried 1", "no licence"],
            (Command::Retry, Hosting::Hosted) if self.is_stuck() => &["Retried 1", "already due"],
            (Command::Retry, Hosting::Hosted) => &["Retried 1"],
            (Command::Discard, _) if is_series => &["Discarded 1", "no further runs"],
            (Command::Discard, _) => &["Discarded 1"],
            (Command::Erase, _) => &["Erased"],
        }
    }

    /// Waits until the item has its state.
    async fn listed(&self, admin: &AdminApi) -> Value {
        let status = format!("{:?}", self.state).to_lowercase();
        let is_item = |call: &&Value| call["status"] == status;
        let find = |data: &Value| data["calls"].as_array()?.iter().find(is_item).cloned();
        find(&admin.wait_for(&format!("grains/ledger/{}/data", self.name()), |data| find(data).is_some()).await)
            .unwrap()
    }

    fn is_stuck(&self) -> bool {
        self.hosting == Hosting::Hosted && self.state == Waiting
    }

    fn name(&self) -> String {
        format!("{:?}-{:?}-{:?}", self.sort, self.state, self.command)
    }
}
