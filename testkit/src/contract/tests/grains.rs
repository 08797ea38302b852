//! The rules for states, collections, indexes and methods.

use gristmill::generated::contract::Access::{Change, Job, Read, Stream};

use super::*;

types! {
    struct Wider { x: u8, y: Option<String> }
    enum Role { User }
    enum Roles { User, Tool }
}

#[test]
fn top_level_fields_of_a_plain_state_are_preserved() {
    types! {
        struct Flat<T> { #[serde(flatten)] all: T }
        struct Node { children: Vec<Node> }
        struct Named { children: Vec<Named>, name: Option<String> }
    }
    let narrow = describe::<Stored<Of<u8>>>();
    let wide = describe::<Stored<Wider>>();
    assert_findings(&[&narrow, &wide], &[]);
    assert_findings(&[&wide, &narrow], &[]);
    assert_findings(&[&describe::<Stored<Flat<Of<u8>>>>(), &wide], &["G.y: drops it"]);
    assert_findings(&[&describe::<Stored<Of<Of<u8>>>>(), &describe::<Stored<Of<Wider>>>()], &["G.x.y: drops it"]);
    assert_findings(&[&describe::<Stored<Node>>(), &describe::<Stored<Named>>()], &["G.children[].name: drops it"]);
}

#[test]
fn a_field_can_be_erased_but_not_renamed() {
    types! {
        struct Erased { x: u8, #[serde(rename = "y", default, skip_serializing)] _y: Option<String> }
        struct Half { x: u8, #[serde(rename(serialize = "z"))] y: Option<String> }
        struct Renamed { x: u8, z: Option<String> }
    }
    assert_findings(&[&describe::<Stored<Of<Wider>>>(), &describe::<Stored<Of<Erased>>>()], &[]);
    assert_findings(&[&describe::<Stored<Wider>>(), &describe::<Stored<Renamed>>()], &[r#"G.y: rename = "y""#]);
    assert_findings(&[&describe::<Stored<Wider>>(), &describe::<Stored<Half>>()], &["G.z: knows only `y`"]);
}

#[test]
fn a_field_seems_moved_only_to_a_collection_that_can_hold_it() {
    types! { struct Listed { x: u8, #[serde(default)] y: Vec<String> } }
    let numbers = grain!(state<Of<u8>>(1, 1), collection<u8, u8>("c"));
    let rows = grain!(state<Of<u8>>(1, 1), collection<u8, u8>("c"), collection<u8, Wider>("d"));
    let keys = grain!(state<Of<u8>>(1, 1), collection<String, u8>("c"));
    let text = describe::<Stored<Wider>>();
    assert_findings(&[&text, &numbers], &[]);
    assert_findings(&[&text, &rows], &["G.y: moved to `d`"]);
    assert_findings(&[&text, &keys], &["G.y: moved to `c`"]);
    assert_findings(&[&describe::<Stored<Listed>>(), &numbers], &["G.y: moved to `c`"]);
}

#[test]
fn an_unchanged_type_is_not_reported() {
    types! { #[serde(untagged)] enum Shadowed { Narrow(Of<u8>), Wide(Wider) } }
    type State = Of<(Shadowed, serde_json::Value, Result<std::time::Duration, std::net::IpAddr>)>;
    assert_findings(&[&describe::<Stored<State>>(), &grain!(state<State>(1, 1), index<u8>("i"))], &[]);
}

#[test]
fn code_must_read_what_it_writes() {
    types! { struct Lost { #[serde(skip_serializing_if = "Vec::is_empty")] x: Vec<u8> } }
    assert_findings(&[&describe::<Stored<Lost>>()], &["G.x: add `#[serde(default)]`"]);
}

#[test]
fn two_upgrades_add_variants_and_deeper_fields() {
    type Old = Of<(Role, Of<u8>)>;
    type New = Of<(Roles, Wider)>;
    let old = describe::<Stored<Old>>();
    let first = describe::<Stored<New, 1, 2>>();
    let second = describe::<Stored<New, 2, 2>>();
    let additions = ["G.x.0: `#[grain(schema = 1, reads_schema = 2)]`", "G.x.1.y: `#[grain(schema = 2)]`"];
    assert_findings(&[&old, &describe::<Stored<New>>()], &additions);
    assert_findings(&[&old, &first], &[]);
    assert_findings(&[&old, &first, &second], &[]);
    assert_findings(&[&old, &second], &["G: reads up to 1", additions[0], additions[1]]);
    assert_findings(&[&second, &describe::<Stored<New>>()], &["G: reads_schema = 2"]);
    // The last version claims to read schema 2, but does not know the additions.
    assert_findings(
        &[&describe::<Stored<Old, 1, 2>>(), &first],
        &["G.x.0: reads_schema = 3", "G.x.1.y: reads_schema = 3"],
    );
}

#[test]
fn two_upgrades_do_not_excuse_a_rename_or_another_type() {
    types! { enum Renamed { #[serde(alias = "User")] Person } }
    let old = describe::<Stored<Of<(Role, u8)>>>();
    let new = describe::<Stored<Of<(Renamed, f32)>, 1, 2>>();
    assert_findings(&[&old, &new], &["G.x.0: an alias", "G.x.1: writes f32"]);
}

#[test]
fn stored_data_is_compared_with_every_version() {
    types! { struct Defaulted { x: u8, #[serde(default)] y: u8 } struct Required { x: u8, y: u8 } }
    let versions = [describe::<Stored<Of<u8>>>(), describe::<Stored<Defaulted>>(), describe::<Stored<Required>>()];
    assert_findings(&versions.each_ref(), &["G.y: (version 1)"]);
    assert_findings(&versions.each_ref()[1..], &[]);
}

#[test]
fn the_identity_of_stored_data_must_not_change() {
    types! { struct Id(u32); }
    let old = grain!(name<u32>(), collection<u32, u8>("c"), index<u32>("i"));
    assert_findings(
        &[&old, &grain!(name<Id>(), collection<Id, u8>("c"), collection<u8, u8>("d"), index<u8>("j"))],
        &[],
    );
    assert_findings(
        &[&old, &grain!(name<String>(), collection<u64, u8>("c"), index<i32>("i"))],
        &["G.name(): from u32 to string", "G[c]{key}: from u32 to u64", r#"G index "i": "i-2""#],
    );
    assert_findings(&[&old, &grain!(name<u32>())], &["G[c]: was removed"]);
    assert_findings(&[&old, &Version { kind: "h".into(), ..old.clone() }], &[r#"G: kind = "g""#]);
    assert_findings(&[&describe::<Stored<u8>>(), &grain!()], &["G: Remove `memory`"]);
    assert_findings(&[&grain!(), &describe::<Stored<u8>>()], &[]);
}

#[test]
fn two_upgrades_widen_the_type_of_the_name() {
    let old = grain!(name<u32>(), state<()>(1, 1));
    assert_findings(&[&old, &grain!(name<u64>(), state<()>(1, 1))], &["G.name(): two steps"]);
    assert_findings(&[&old, &grain!(name<u64>(), state<()>(1, 2))], &[]);
}

/// A stored grain with the change `m`, which has these arguments.
macro_rules! change {
    ($($name:ident: $of:ty),*) => {
        grain!(state<()>(1, 1), method<()>("m", Change) $(, argument<$of>("m", stringify!($name)))*)
    };
}

#[test]
fn methods_and_optional_arguments_can_be_added() {
    assert_findings(&[&grain!(), &change!(a: u8)], &[]);
    assert_findings(&[&change!(a: u8), &change!(a: u8, b: Option<Wider>)], &[]);
    assert_findings(&[&change!(a: Role), &change!(a: Roles)], &[]);
    assert_findings(&[&change!(a: u8), &change!(a: u8, b: u8)], &["G::m(b): Make it an `Option`"]);
    assert_findings(&[&change!(a: u8), &change!(a: Option<u8>)], &["G::m(a): u8 or null"]);
    assert_findings(
        &[&change!(a: Of<u8>), &change!(a: Wider)],
        &["G::m(a).y: drops it", "G::m(a).y: hash of the arguments"],
    );
}

#[test]
fn calls_of_old_versions_must_still_run() {
    let read = grain!(state<()>(1, 1), method<()>("m", Read));
    let none = grain!(state<()>(1, 1));
    assert_findings(&[&change!(), &none], &["G::m: durable calls"]);
    assert_findings(&[&read, &none], &["G::m: old nodes"]);
    assert_findings(&[&change!(), &read], &["G::m: Keep `&mut self`"]);
    assert_findings(&[&read, &change!()], &["G::m: Keep `&self`"]);
    assert_findings(&[&change!(a: Option<u8>), &change!()], &["G::m(a): Keep it as `_a`"]);
    assert_findings(&[&change!(a: Roles), &change!(a: Role)], &["G::m(a): variant `Tool`"]);
    let first = change!();
    let second = change!(a: Option<u8>);
    assert_findings(&[&first, &second, &change!(a: u8)], &["G::m(a): u8 or null", "G::m(a): (version 1)"]);
}

#[test]
fn a_method_stays_a_change_a_read_a_stream_or_a_job() {
    let versions = [
        ("change", grain!(method<()>("m", Change))),
        ("read", grain!(method<()>("m", Read))),
        ("stream", grain!(method<()>("m", Stream))),
        ("job", grain!(method<()>("m", Job))),
    ];
    for (before, old) in &versions {
        for (now, new) in versions.iter().filter(|(now, _)| now != before) {
            assert_findings(&[old, new], &[&format!("G::m: the {before} is now a {now}")]);
        }
    }
}

#[test]
fn jobs_are_stored_but_streams_are_not() {
    let job = grain!(method<()>("m", Job), argument<u8>("m", "a"));
    let stream = grain!(method<u8>("m", Stream));
    assert_findings(&[&job, &grain!()], &["G::m: stored jobs"]);
    assert_findings(&[&stream, &grain!()], &["G::m: old nodes"]);
    assert_findings(&[&stream, &grain!(method<u16>("m", Stream))], &["G::m.result: writes u16"]);
    assert_findings(&[&grain!(method<()>("m", Job), argument<HashSet<u8>>("m", "a"))], &["G::m(a): BTreeSet"]);

    // The argument `b` is required at last, which only the calls of the first version lack.
    macro_rules! versions {
        ($access:ident) => {
            [
                &grain!(state<()>(1, 1), method<()>("m", $access)),
                &grain!(state<()>(1, 1), method<()>("m", $access), argument<Option<u8>>("m", "b")),
                &grain!(state<()>(1, 1), method<()>("m", $access), argument<u8>("m", "b")),
            ]
        };
    }
    assert_findings(&versions!(Job), &["G::m(b): u8 or null", "G::m(b): (version 1)"]);
    assert_findings(&versions!(Stream), &["G::m(b): u8 or null"]);
}

#[test]
fn arguments_must_keep_their_hash() {
    types! {
        struct Defaulted { x: u8, #[serde(default)] y: u8 }
        struct Null { x: u8, y: Option<u8> }
        struct Omitted { x: u8, #[serde(default, skip_serializing_if = "Option::is_none")] y: Option<u8> }
        #[derive(PartialEq, Eq, Hash, PartialOrd, Ord)] enum Two { A, B }
        #[serde(tag = "t")] enum Tagged<T> { It { id: uuid::Uuid, set: T } }
    }
    let prepared = grain!(state<()>(1, 2), method<()>("m", Change), argument<Defaulted>("m", "a"));
    assert_findings(&[&change!(a: Of<u8>), &prepared], &["G::m(a).y: hash of the arguments"]);
    let null = grain!(state<()>(1, 2), method<()>("m", Change), argument<Null>("m", "a"));
    assert_findings(&[&change!(a: Of<u8>), &null], &["G::m(a).y: skip_serializing_if"]);
    let omitted = grain!(state<()>(1, 2), method<()>("m", Change), argument<Omitted>("m", "a"));
    assert_findings(&[&change!(a: Of<u8>), &omitted], &[]);
    assert_findings(&[&change!(a: Null), &change!(a: Omitted)], &["G::m(a).y: other JSON"]);
    assert_findings(&[&change!(a: BTreeSet<Two>, b: Tagged<BTreeSet<String>>, c: HashMap<u8, Vec<u8>>)], &[]);
    assert_findings(
        &[&change!(a: HashSet<Two>, b: Vec<Tagged<HashSet<String>>>)],
        &["G::m(a): BTreeSet", "G::m(b)[].set: BTreeSet"],
    );
    assert_findings(&[&grain!(state<HashSet<u8>>(1, 1), method<()>("m", Read), argument<HashSet<u8>>("m", "a"))], &[]);
}

#[test]
fn both_versions_must_read_results_and_refusals() {
    types! {
        struct Required { x: u8, y: u8 }
        enum Open { User, #[serde(other)] Other }
        enum Opened { User, Tool, #[serde(other)] Other }
    }
    let old = grain!(state<()>(1, 1), method<Of<u8>>("m", Change), refusal<Role>("m"));
    assert_findings(&[&old, &grain!(state<()>(1, 1), method<Wider>("m", Change), refusal<Role>("m"))], &[]);
    assert_findings(&[&old, &grain!(state<()>(1, 2), method<Wider>("m", Change), refusal<Roles>("m"))], &[]);
    assert_findings(
        &[&old, &grain!(state<()>(1, 1), method<Required>("m", Change), refusal<Roles>("m"))],
        &["G::m.result.y: this code requires it", "G::m.refusal: variant `Tool`"],
    );
    assert_findings(
        &[&grain!(method<()>("m", Change)), &grain!(method<()>("m", Change), refusal<Role>("m"))],
        &["G::m.refusal: `User`"],
    );
    assert_findings(
        &[&grain!(method<()>("m", Change), refusal<Open>("m")), &grain!(method<()>("m", Change), refusal<Opened>("m"))],
        &[],
    );
}
