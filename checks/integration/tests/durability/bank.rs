//! The bank test of atomic calls: transfers in both directions among ten accounts, on three members.
//!
//! Each change also appends the number of its call to a list in the account, and each read returns that list. So one
//! history serves two checkers: [`totals`] and [`cycles`]. `GRISTMILL_DURABILITY_SECONDS` and `_SEED` apply.

mod cycles;
mod purse;
mod totals;
mod workload;

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

use gristmill::storage::StorageError;
use gristmill::{ClusterConfigBuilder, GrainStorage as _, Kind, PostgresStorage};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use tokio::time::Instant;

use self::purse::Purse;
use self::workload::{Bank, History, Outcome};
use crate::database::Database;
use crate::members::{self, Layout};
use crate::nemesis::Nemesis;
use crate::proxy::{Plan, Proxy};
use crate::settings::Settings;
use crate::tally::{Fault, Subject, Tally};
use crate::{MAX_EXTENSION, partition, trace, workers};

const PROCESS_FAULTS: [Fault; 5] =
    [Fault::Kill, Fault::Partition, Fault::ShortStall, Fault::LongStall, Fault::RollingRestart];
const COMMIT_FAULTS: [Fault; 4] =
    [Fault::CutCommit, Fault::DroppedAnswer, Fault::DelayedAnswer, Fault::LateCommit(Subject::AtomicCall)];

/// Each fault holds up most calls, since they share few accounts.
const PROXY_PLAN: Plan = Plan { subjects: &[Subject::AtomicCall], pause: 2_000..4_000 };

/// The faults continue until this many calls have begun.
const MIN_CALLS: u64 = 2_000;

/// The round whose commits the defective backend splits.
const SPLIT_ROUND: u32 = 9_999;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn bank_stays_consistent_under_faults() {
    if cfg!(not(target_os = "linux")) {
        return println!("skipped: partitions need Linux");
    }
    let settings = Settings::from_environment();
    let add_storage = |config, storage| partition::relay(config).storage(storage).kind(Kind::of::<Purse>());
    let layout = Layout { members: 3, has_witness: true, add_storage };
    let _running = members::begin_run(layout).await;
    let Some(database) = Database::open(&settings).await else { return };

    let tally =
        Tally::requiring(&[&PROCESS_FAULTS[..], &COMMIT_FAULTS, workers::required_faults(&database.target)].concat());
    let proxy = Proxy::start(database.target.address(), tally.clone());
    let cluster = start(layout, &database, &database.url_behind(&proxy).await).await;
    let bank = Bank::new(cluster.context(), 1);
    let mut nemesis = Nemesis::new(cluster, layout.members, tally.clone());

    let mut seeds = Xoshiro256PlusPlus::seed_from_u64(settings.seed);
    let [load, processes, network, crashes] = [(); 4].map(|()| Xoshiro256PlusPlus::from_rng(&mut seeds));
    let end = Instant::now() + settings.duration;
    let has_faults_ended = Cell::new(false);
    let faults = async {
        let is_enough = || tally.missing_faults().is_empty() && bank.started() >= MIN_CALLS;
        let is_over = || Instant::now() >= if is_enough() { end } else { end + MAX_EXTENSION };
        nemesis.cycle(&PROCESS_FAULTS, &proxy, processes, is_over).await;
        has_faults_ended.set(true);
    };
    let is_over = || has_faults_ended.get();
    let (calls, (), (), ()) = tokio::join!(
        bank.run(load, is_over),
        faults,
        proxy.inject(PROXY_PLAN, network, is_over),
        workers::inject(&database.target, &tally, crashes, is_over),
    );
    let history = bank.close(calls).await;

    let count = |is_counted: fn(&Outcome) -> bool| history.calls.iter().filter(|it| is_counted(&it.outcome)).count();
    tally.add("succeeded", count(|outcome| matches!(outcome, Outcome::Succeeded(_))));
    tally.add("refused", count(|outcome| matches!(outcome, Outcome::Refused)));
    tally.add("undone", count(|outcome| matches!(outcome, Outcome::Undone)));
    tally.add("unknown", count(|outcome| matches!(outcome, Outcome::Unknown)));
    tally.add("audits", history.audits().count());
    println!("bank: {settings}: {tally}");

    let context = || format!("{:#?}\nThe logs are in {}", tally.take_timeline(), members::directory().display());
    assert_eq!(totals::check(&history), Ok(()), "{}", context());
    assert_eq!(cycles::check(&history), Ok(()), "{}", context());
    assert_eq!(tally.missing_faults(), [""; 0]);
    assert!(!database.target.may_crash_workers() || tally.count(workers::DIRECT_COMMITS) > 0);
    assert!(history.audits().count() > 1 && count(|outcome| matches!(outcome, Outcome::Refused)) > 0);
    drop(nemesis);
    members::remove_directory();
    database.target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn both_checkers_find_a_planted_defect() {
    let layout = Layout { members: 2, has_witness: false, add_storage: with_split_commits };
    let _running = members::begin_run(layout).await;
    let Some(database) = Database::open(&Settings::from_environment()).await else { return };
    let cluster = start(layout, &database, &database.target.url).await;

    let correct = run_briefly(&Bank::new(cluster.context(), 1)).await;
    assert_eq!((totals::check(&correct), cycles::check(&correct)), (Ok(()), Ok(())));

    let split = run_briefly(&Bank::new(cluster.context(), SPLIT_ROUND)).await;
    let violation = totals::check(&split).unwrap_err();
    assert!(violation.contains("total"), "{violation}");

    // A cycle needs two calls to race.
    let mut violation = None;
    for round in 2..20 {
        let separate = run_briefly(&Bank::new(cluster.context(), round).without_atomic_calls()).await;
        violation = cycles::check(&separate).err();
        if violation.is_some() {
            break;
        }
    }
    assert!(violation.as_ref().is_some_and(|it| it.contains("cycle")), "{violation:?}");
    drop(cluster);
    members::remove_directory();
    database.target.remove().await;
}

async fn start(layout: Layout, database: &Database, url: &str) -> gristmill_testkit::ProcessCluster {
    std::fs::create_dir_all(members::directory()).unwrap();
    trace::clear();
    members::start(layout, url, database.target.is_distributed).await
}

async fn run_briefly(bank: &Bank) -> History {
    let calls = bank.run(Xoshiro256PlusPlus::seed_from_u64(1), || bank.started() >= 300).await;
    bank.close(calls).await
}

/// The planted defect: in one round, the backend stores only the first write of some calls.
fn with_split_commits(config: ClusterConfigBuilder, storage: PostgresStorage) -> ClusterConfigBuilder {
    static COMMITS: AtomicU32 = AtomicU32::new(0);
    let defective = FaultyStorage::new(storage.clone());
    defective.before(move |operation| {
        let storage = storage.clone();
        async move {
            let StorageOperation::CommitAll(commits) = operation else { return Ok(()) };
            let first = commits[0].state.as_ref().unwrap();
            if first.grain.identity.contains(&SPLIT_ROUND.to_string())
                && COMMITS.fetch_add(1, Ordering::Relaxed).is_multiple_of(4)
            {
                storage.commit(&commits[0]).await?;
                return Err(StorageError::Failed("the planted defect".into()));
            }
            Ok(())
        }
    });
    config.storage(defective).kind(Kind::of::<Purse>())
}
