//! `#[gristmill::value]`: which checks it skips, and that no value changes without them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use futures_util::{Stream, stream};
use gristmill::calls::Blob;
use gristmill::generated::structure::{NoProof as _, Plain, Proof, Value};
use gristmill::query::Index;
use gristmill::{CallError, ErrorCode, Kind, RequestError};
use serde::{Deserialize, Serialize};

use crate::{builder, failure, store, stored};

/// With serde_json's `arbitrary_precision`, a number owns its digits, and a value with a float is decoded in two ways.
const PER_VALUE: usize = if std::mem::needs_drop::<serde_json::Number>() { 2 } else { 1 };

thread_local! {
    static DECODINGS: Cell<usize> = const { Cell::new(0) };
}

/// serde creates the default of a container whenever it decodes one.
fn count_decoding<T: Default>() -> T {
    DECODINGS.set(DECODINGS.get() + 1);
    T::default()
}

#[gristmill::value]
#[derive(Debug, Default, Clone, PartialEq)]
#[serde(default = "count_decoding")]
struct Note {
    rating: f64,
    reply: Option<Option<u8>>,
}

#[derive(Serialize, Deserialize)]
struct Checked(Note);

#[gristmill::value]
#[derive(Default, Clone)]
#[serde(default = "count_decoding", rename_all = "camelCase")]
struct Diary {
    page_count: u32,
    rating: f64,
}

#[gristmill::grain]
impl Diary {
    const PAGES: Index<DiaryClient, Self, u32> = Index::new("pages", |diary| Some(diary.page_count));

    fn add_page(&mut self) {
        self.page_count += 1;
    }

    fn divide_rating(&mut self) {
        self.rating /= 0.0;
    }

    fn take(&self, notes: Vec<Note>, _label: Option<String>) -> usize {
        notes.len()
    }

    fn take_mixed(&self, _note: Note, _checked: Checked) {}

    fn give(&self, divisor: f64) -> Note {
        Note { rating: 1.0 / divisor, reply: None }
    }

    fn give_checked(&self) -> Checked {
        Checked(Note::default())
    }

    fn watch(&self) -> impl Stream<Item = Note> {
        stream::iter([Note::default(), Note { rating: 0.0, reply: Some(None) }])
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_receiver_decodes_a_plain_value() {
    let cluster = builder().kind(Kind::of::<Diary>()).start().await;
    let diary = DiaryClient::new(cluster.member(0).context(), "a");
    diary.add_page().await.unwrap();
    diary.add_page().await.unwrap();
    assert_eq!(DECODINGS.take(), 0);
    assert_eq!(stored(&cluster, "diary", "a").await.unwrap(), r#"{"pageCount":2,"rating":0.0}"#);

    assert_eq!(diary.take(vec![Note::default()], None).await, Ok(1));
    assert_eq!(DECODINGS.take(), PER_VALUE);
    diary.give(1.0).await.unwrap();
    assert_eq!(DECODINGS.take(), PER_VALUE);
    diary.watch().await.unwrap().next().await.unwrap().unwrap();
    assert_eq!(DECODINGS.take(), 2 * PER_VALUE, "the reader, and the check of the second item's null");
}

#[tokio::test(start_paused = true)]
async fn plain_value_within_another_type_is_checked() {
    let cluster = builder().kind(Kind::of::<Diary>()).start().await;
    let diary = DiaryClient::new(cluster.member(0).context(), "a");
    diary.take_mixed(Note::default(), Checked(Note::default())).await.unwrap();
    assert_eq!(DECODINGS.take(), 4 * PER_VALUE);
    diary.give_checked().await.unwrap();
    assert_eq!(DECODINGS.take(), 2 * PER_VALUE);
}

#[tokio::test(start_paused = true)]
async fn plain_values_that_json_loses_are_rejected() {
    let cluster = builder().kind(Kind::of::<Diary>()).start().await;
    let diary = DiaryClient::new(cluster.member(0).context(), "a");
    for note in [Note { rating: f64::NAN, reply: None }, Note { rating: 0.0, reply: Some(None) }] {
        let sent = diary.take(vec![note], None).await;
        assert!(matches!(sent, Err(CallError::Failed(RequestError::InvalidArguments { .. }))), "{sent:?}");
    }
    assert!(failure(diary.give(0.0).await, ErrorCode::Internal).message.contains("not finite"));
    assert!(failure(diary.divide_rating().await, ErrorCode::Internal).message.contains("not finite"));
    assert_eq!(stored(&cluster, "diary", "a").await, None);

    let mut notes = diary.watch().await.unwrap();
    assert_eq!(notes.next().await, Some(Ok(Note::default())));
    failure(notes.next().await.unwrap(), ErrorCode::Internal);
}

#[tokio::test(start_paused = true)]
async fn plain_state_keeps_unknown_fields_and_its_index() {
    let cluster = builder().kind(Kind::of::<Diary>()).start().await;
    let context = cluster.member(0).context();
    store(&cluster, "diary", "newer", r#"{"pageCount":4,"rating":1.0,"cover":"red"}"#).await;
    DiaryClient::new(context, "newer").add_page().await.unwrap();
    let state: serde_json::Value = stored(&cluster, "diary", "newer").await.unwrap().parse().unwrap();
    assert_eq!(state, serde_json::json!({"pageCount": 5, "rating": 1.0, "cover": "red"}));

    DiaryClient::new(context, "own").add_page().await.unwrap();
    let found = || async { context.find(Diary::PAGES).equal(1).count().await.ok() };
    crate::becomes(found, Some(1)).await;
}

#[gristmill::value]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case", rename_all_fields = "UPPERCASE", deny_unknown_fields)]
enum Shape<T> {
    #[serde(alias = "Dot")]
    UnitVariant,
    Newtype(T),
    Tuple(T, Option<T>),
    EmptyTuple(),
    #[serde(rename = "box")]
    Struct {
        r#type: T,
        #[serde(default, rename = "n", alias = "number")]
        count: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<T>,
        #[cfg(any())]
        #[serde(skip)]
        absent: std::fs::File,
    },
}

#[gristmill::value]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[serde(transparent)]
struct Id<T> {
    inner: T,
}

#[gristmill::value]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Unit;

/// Returns `false` if serde_json refuses to write the value.
#[track_caller]
fn round_trips<T: Plain + Value + PartialEq + Debug>(value: &T) -> bool {
    let Ok(json) = serde_json::to_string(value) else { return false };
    assert_eq!(&serde_json::from_str::<T>(&json).expect(&json), value);
    let depths = json.bytes().scan(0, |depth, byte| {
        *depth = *depth + usize::from(b"[{".contains(&byte)) - usize::from(b"]}".contains(&byte));
        Some(*depth)
    });
    assert!(depths.max() <= Some(T::DEPTH), "{json} is deeper than {}", T::DEPTH);
    true
}

/// Sends values on their own, in each form of an enum, and as the keys of a map.
#[track_caller]
fn assert_plain<T: Plain + Value + Clone + Ord + Debug>(values: &[T]) {
    for value in values {
        assert!(round_trips(value));
        let shapes = vec![
            Shape::UnitVariant,
            Shape::Newtype(value.clone()),
            Shape::Tuple(value.clone(), None),
            Shape::EmptyTuple(),
            Shape::Struct { r#type: value.clone(), count: 1, note: None },
        ];
        assert!(round_trips(&shapes));
    }
    round_trips(&BTreeMap::from_iter(values.iter().cloned().zip(0_u8..)));
    round_trips(&BTreeMap::from_iter(values.iter().cloned().map(|inner| Id { inner }).zip(0_u8..)));
}

#[test]
fn extremes_of_each_plain_type_round_trip() {
    macro_rules! extremes {
        ($($type:ty),*) => { $(assert_plain(&[<$type>::MIN, <$type>::MAX]);)* };
    }
    extremes!(u8, u64, u128, usize, i8, i64, i128, NonZero<i128>, char, jiff::Timestamp, jiff::civil::Date);
    extremes!(chrono::NaiveDate);
    assert_plain(&[chrono::DateTime::<chrono::Utc>::MIN_UTC, chrono::DateTime::<chrono::Utc>::MAX_UTC]);
    assert_plain(&[uuid::Uuid::nil(), uuid::Uuid::max()]);
    assert_plain(&[Duration::ZERO, Duration::MAX]);
    assert_plain(&[SystemTime::UNIX_EPOCH + Duration::new(1 << 35, 1)]);
    assert_plain(&[String::new(), "null".into(), "1".into(), "\"\\\u{0}\u{10ffff}".into()]);
    assert_plain(&[false, true]);
    assert_plain(&[Unit]);
    assert_plain(&[(PathBuf::from("a//b/../"), IpAddr::from([0xffff_u16; 8]), PhantomData::<Cell<u8>>)]);
    assert_plain(&[Some(Box::<str>::from("null"))]);
    assert_plain(&[Ok(()), Err((1_u8, 'a', [2_i8; 3], Box::<[u8]>::from([4])))]);
    assert_plain(&[Shape::<u8>::UnitVariant]);
    assert_plain(&[(VecDeque::from([1_u8]), BTreeSet::from([Some(2_u8), None]))]);
    assert!(round_trips(&HashMap::<_, _>::from([(-1_i64, HashSet::<_>::from([(), ()]))])));
    assert!(round_trips(&[Blob::from(vec![0, 255]), Blob::from(Vec::new())]));
    assert!(round_trips(&[f64::MIN, f64::MAX, f64::MIN_POSITIVE, 5e-324, 0.1 + 0.2]));
    assert!(round_trips(&[f32::MIN, f32::MAX, f32::MIN_POSITIVE, 1e-45, 7.038_531e-26]));
}

#[test]
fn json_is_that_of_the_derives() {
    let shapes = (Shape::<u8>::UnitVariant, Shape::Struct { r#type: Id { inner: 7_u8 }, count: 1, note: None }, Unit);
    assert_eq!(serde_json::to_string(&shapes).unwrap(), r#"["unit-variant",{"box":{"TYPE":7,"n":1}},null]"#);
}

#[test]
fn unproved_and_very_deep_types_are_not_plain() {
    type Deep5<T> = Vec<Vec<Vec<Vec<Vec<T>>>>>;
    type Deep25<T> = Deep5<Deep5<Deep5<Deep5<Deep5<T>>>>>;
    type Deep100 = Deep25<Deep25<Deep25<Deep25<u8>>>>;
    assert_eq!([Proof::<Shape<Note>>::IS_PLAIN, Proof::<Deep100>::IS_PLAIN], [true; 2]);
    let others =
        [Proof::<Shape<Checked>>::IS_PLAIN, Proof::<serde_json::Value>::IS_PLAIN, Proof::<Vec<Deep100>>::IS_PLAIN];
    assert_eq!(others, [false; 3]);
}
