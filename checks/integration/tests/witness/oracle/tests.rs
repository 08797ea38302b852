use super::*;

fn history(lines: &[&str]) -> History {
    History::parse(lines.iter().map(|&line| line.to_owned()))
}

fn stored(entries: &[u64]) -> BTreeMap<String, Vec<u64>> {
    [("a".to_owned(), entries.to_vec())].into()
}

#[test]
fn printed_lines_are_parsed_unchanged() {
    let lines = ["turn a old 1", "call Write a 2 3 ok 1", "call Ping b 4 5 err no member hosts it", "7 ok 32"];
    let History { turns, calls } = history(&lines);
    let printed: Vec<_> = turns.iter().map(Turn::to_string).chain(calls.iter().map(Call::to_string)).collect();
    assert_eq!(printed, lines[..3]);
}

#[test]
fn successive_activations_do_not_overlap() {
    let history =
        history(&["turn a new 4", "turn a new 6", "turn a old 1", "turn a old 3", "turn b old 2", "turn b old 5"]);
    assert_eq!(check(&history, &stored(&[])), []);
}

#[test]
fn a_turn_of_a_replaced_activation_is_an_overlap() {
    let history = history(&["turn a old 1", "turn a old 3", "turn a new 2"]);
    assert_eq!(
        check(&history, &stored(&[])),
        [Violation::Overlap { late: &history.turns[1], after: &history.turns[2] }]
    );
}

#[test]
fn a_failed_write_may_be_stored_or_not() {
    let history = history(&["call Write a 1 2 err unknown", "call Write a 3 4 err unknown", "call Write a 5 6 ok 2"]);
    assert_eq!(check(&history, &stored(&[3, 5])), []);
}

#[test]
fn a_missing_or_overwritten_entry_is_a_lost_write() {
    let history = history(&["call Write a 1 2 ok 1", "call Write a 3 4 ok 2"]);
    for journal in [&[1][..], &[1, 9]] {
        assert_eq!(check(&history, &stored(journal)), [Violation::LostWrite(&history.calls[1])]);
    }
    assert_eq!(check(&history, &BTreeMap::new()).len(), 2);
}

#[test]
fn a_read_may_miss_a_concurrent_or_failed_write() {
    let history = history(&[
        "call Write a 1 3 ok 1",
        "call Read a 2 9 ok 0",
        "call Write a 4 5 err unknown",
        "call Read a 6 7 ok 1",
        "call Read b 6 7 ok 0",
    ]);
    assert_eq!(check(&history, &stored(&[1, 4])), []);
}

#[test]
fn a_read_that_misses_an_earlier_write_is_stale() {
    let history = history(&["call Write a 1 2 ok 1", "call Read a 3 4 ok 0"]);
    assert_eq!(
        check(&history, &stored(&[1])),
        [Violation::StaleRead { read: &history.calls[1], missed: &history.calls[0] }]
    );
}
