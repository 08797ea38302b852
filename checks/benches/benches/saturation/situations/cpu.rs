//! A member with one worker thread, whose methods compute. The database has its full speed, and a client calls.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind};
use tokio::time::sleep;

use super::{accounts, postgres};
use crate::account::new_key;
use crate::load::{Caller, OpenLoop, closed_loop};
use crate::member::prepare;
use crate::tally::Outcome;
use crate::{DEADLINE, window};

const CPU_TIME: Duration = Duration::from_millis(1);

#[gristmill::value]
#[derive(Default, Clone)]
struct Solver {
    solved: u64,
}

#[gristmill::grain(name_type = i64)]
impl Solver {
    fn change(&mut self) {
        self.solved = self.read() + 1;
    }

    #[call(write_behind)]
    fn change_behind(&mut self) {
        self.change();
    }

    fn read(&self) -> u64 {
        let began = Instant::now();
        while began.elapsed() < CPU_TIME {}
        self.solved
    }
}

#[derive(Clone, Copy)]
pub(super) enum Method {
    Keyed,
    Change,
    WriteBehind,
    Read,
}

pub(super) async fn short_of_cpu(case: &str, method: Method, multiple: f64) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let start = || runtime.block_on(postgres::start(Some(Kind::of::<Solver>())));
    let (_database, member) = tokio::task::block_in_place(start);
    let config = ClusterConfig::builder("bench").seeds([member.context.address().clone()]);
    let (_client, context) = ClusterActor::start_client(config.build().unwrap()).await.unwrap();
    let grains = accounts();
    prepare(grains, |name| SolverClient::new(&context, name).change().once(new_key())).await;

    let caller: Caller = Arc::new(move || method.call(context.clone(), rand::random_range(0..grains)).boxed());
    let capacity = closed_loop(vec![caller.clone(); 200], Duration::from_secs(2)).await.goodput();
    let load = OpenLoop::start(multiple * capacity, caller);
    sleep(2 * DEADLINE).await;
    load.measure(sleep(window(10_000))).await.report_relative(case, capacity, multiple);
    member.stop().await;
    runtime.shutdown_background();
}

impl Method {
    pub(super) const ALL: [Self; 4] = [Self::Keyed, Self::Change, Self::WriteBehind, Self::Read];

    async fn call(self, context: ClusterContext, name: i64) -> Outcome {
        let solver = SolverClient::new(&context, name);
        match self {
            Self::Keyed => Outcome::of(solver.change().once(new_key()).await),
            Self::Change => Outcome::of(solver.change().await),
            Self::WriteBehind => Outcome::of(solver.change_behind().await),
            Self::Read => Outcome::of(solver.read().await),
        }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keyed => "keyed changes",
            Self::Change => "changes",
            Self::WriteBehind => "write-behind changes",
            Self::Read => "reads",
        })
    }
}
