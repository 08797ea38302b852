//! The directories of several members, without nodes around them, under random joins, leaves, evictions and delays.
//!
//! Most rules of a move matter only if several members change at once, and learn of it in different orders. Real nodes
//! agree too soon for that.

mod history;
mod oracle;

use gristmill_testkit::internal::seeds_or;

use self::history::History;

fn run(seeds: u64) {
    let moves: u64 = seeds_or(seeds).map(History::run).sum();
    assert!(moves > 0, "no grain has started from a parcel");
}

#[test]
fn some_histories_keep_the_rules() {
    run(60);
}

#[test]
#[ignore = "long"]
fn many_histories_keep_the_rules() {
    run(3_000);
}
