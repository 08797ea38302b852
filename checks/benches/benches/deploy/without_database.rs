//! A rolling upgrade and its rollback in a cluster without a database, which has only rooms and singletons.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfigBuilder, Shutdown};
use gristmill_benches::{OtherProcess, say};

use crate::files::{LIVE, NO_DATABASE, append};
use crate::node::{config, end_of_input};
use crate::report::{assert_checks, check_none};
use crate::{MEMBERS, Members, fixed_address, live};

/// The file with a line for each call that has failed.
const FAILED: &str = "failed-calls";

/// Half of the members restart at their address, and the successors of the others start first.
pub(crate) fn check_upgrade(case: &str, programs: Vec<String>) {
    let directory = std::env::temp_dir().join(format!("gristmill-deploy-{}", std::process::id()));
    std::fs::create_dir_all(&directory).unwrap();
    for file in [LIVE, NO_DATABASE, FAILED] {
        std::fs::write(directory.join(file), "").unwrap();
    }
    let builds = programs.len();
    let mut members = Members::new(directory.clone(), programs);
    (0..MEMBERS).for_each(|index| members.start(&fixed_address(index)));
    let argument = members.argument(&["room client"]);
    let clients = Vec::from_iter(members.programs.iter().map(|program| OtherProcess::start_build(program, &argument)));

    for replaced in 0..MEMBERS * builds {
        let old = members.processes.pop_front().unwrap();
        if replaced % 2 == 0 {
            let address = old.said.clone();
            members.end(old);
            members.start(&address);
        } else {
            members.start(&fixed_address(MEMBERS + replaced / 2));
            members.end(old);
        }
    }
    clients.into_iter().for_each(OtherProcess::end);

    let failed = std::fs::read_to_string(directory.join(FAILED)).unwrap();
    check_none(case, "failed calls", &Vec::from_iter(failed.lines()));
    live::audit_singletons(case, &directory, builds);
    live::audit_rooms(case, &directory);
    drop(members);
    std::fs::remove_dir_all(directory).unwrap();
    assert_checks(case);
}

pub(crate) async fn run_member(directory: &Path, listen: &str, seeds: &[&str]) {
    let config = live::memory_kinds(directory).into_iter().fold(config(seeds), ClusterConfigBuilder::kind);
    let (cluster, context) = ClusterActor::start_member(config.listen(listen).build().unwrap()).await.unwrap();
    say(context.address());
    end_of_input().await;
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await.unwrap();
    live::record_dropped_states(directory, &context);
}

pub(crate) async fn run_client(directory: &Path, seeds: &[&str]) {
    let (_cluster, context) = ClusterActor::start_client(config(seeds).build().unwrap()).await.unwrap();
    let stopped = Arc::new(AtomicBool::new(false));
    let visits = tokio::spawn(live::visit_rooms(context, Arc::clone(&stopped)));
    say("started");
    end_of_input().await;
    stopped.store(true, Ordering::Relaxed);
    for failure in visits.await.unwrap().failed {
        append(&directory.join(FAILED), failure);
    }
}
