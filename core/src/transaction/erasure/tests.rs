use alloc::vec;

use gristmill_messages::ClusterIdentity;

use super::Finding::{Activation, Failure, Nothing, StoredData};
use super::*;
use crate::transaction::stored::keys::{self, Table};

#[test]
fn first_part_matches_only_a_whole_element() {
    let cases: [(&str, &[&str], &[&str]); 11] = [
        ("1", &["1", "[1]", "[1,2]", r#"["1",2]"#], &["10", "1/2", "[10,1]", "[1.5,1]", r#"["10",1]"#, "[[1,2],3]"]),
        ("a", &["a", r#"["a"]"#, r#"["a","b"]"#], &["A", "ab", "[a,1]", r#"["ab",1]"#, r#"["a\",",1]"#]),
        (r#"["a",1]"#, &[r#"["[\"a\",1]",2]"#], &[r#"["a",1]"#]),
        ("[1,2]", &["[[1,2],3]"], &["[1,2]"]),
        ("[draft]", &["[draft]"], &[]),
        ("1,2", &[r#"["1,2",3]"#], &["[1,2,3]", "[1,2]"]),
        ("[1", &[r#"["[1",2]"#], &["[[1,2],3]", "[1,2]"]),
        ("[1],[2]", &[], &["[[1],[2],3]"]),
        (r#""a""#, &[r#"["\"a\"",1]"#], &[r#"["a",1]"#]),
        (r#"a","b"#, &[], &[r#"["a","b",1]"#]),
        (r#"{"id":"\"}"}"#, &[r#"[{"id":"\"}"},1]"#], &[]),
    ];
    for (part, selected, others) in cases {
        let selection = Selection::new(vec!["chat".into()], Some(part));
        let ranges = [selection.inboxes(), selection.other_rows()].concat();
        for name in selected.iter().chain(others) {
            for grain in ["chat", "chats"].map(|kind| ClusterIdentity::new(kind, *name)) {
                let expected = grain.kind == "chat" && selected.contains(name);
                assert_eq!(selection.contains(&grain), expected, "{part} and {grain}");
                for key in [Table::Inbox.key(&grain, &[b"1"]), keys::collection(&grain, "lines")] {
                    assert_eq!(ranges.iter().filter(|range| range.contains(&key)).count(), usize::from(expected));
                }
            }
        }
    }
}

#[test]
fn passes_end_without_data_or_without_progress() {
    let cases: [(&[Finding], PassEnd); 6] = [
        (&[Nothing, Nothing], PassEnd::Finish),
        (&[StoredData, Activation, Nothing], PassEnd::Finish),
        (&[Activation, Activation, StoredData, Activation, Activation, Activation], PassEnd::Finish),
        (&[Failure, StoredData, Nothing], PassEnd::Finish),
        (&[Failure, Failure], PassEnd::GiveUp),
        (&[StoredData; 12], PassEnd::GiveUp),
    ];
    for (findings, expected) in cases {
        let mut passes = Passes::default();
        let (last, earlier) = findings.split_last().unwrap();
        assert!(earlier.iter().all(|finding| passes.end(*finding) == PassEnd::Repeat), "{findings:?}");
        assert_eq!(passes.end(*last), expected, "{findings:?}");
    }
}
