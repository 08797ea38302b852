//! A value for each attribute in serde's documentation, and what must become of it. `borrow` is missing, because values
//! are owned, and so are `variant_identifier` and `field_identifier`, whose types cannot be serialized.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;

pub enum Expected {
    Equal,
    /// It loses what its author chose to lose, as with plain serde_json.
    Becomes(Case),
    /// With an error that contains this text.
    Rejected(&'static str),
}

use Expected::{Equal, Rejected};

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)] $item)* };
}

/// One enum holds all types, so that a single grain can carry them.
macro_rules! cases {
    ($($name:ident: $type:ty = $value:expr => $expected:expr;)*) => {
        types! { pub enum Case { $($name($type),)* } }

        pub fn all() -> Vec<(&'static str, Case, Expected)> {
            vec![$((stringify!($name), Case::$name($value), $expected),)*]
        }
    };
}

macro_rules! becomes {
    ($name:ident, $value:expr) => {
        Expected::Becomes(Case::$name($value))
    };
}

const REFUNDED: Payment = Payment::Refunded { cents: 5, refunded: 2 };
const PLAIN: Payment = Payment::Plain { cents: 5 };

cases! {
    Numbers: (u128, i64, f64, f32) = (u128::MAX, i64::MIN, 0.1 + 0.2, -0.0) => Equal;
    HashOrder: HashMap<u8, HashSet<u8>> = (0..9).map(|key| (key, (0..9).collect())).collect() => Equal;
    Dynamic: serde_json::Value = json!({ "b": [1, -1, 1.0, null], "a": "null" }) => Equal;
    Borrowed: Cow<'static, str> = Cow::Borrowed("a") => Equal;
    NotFinite: Option<f64> = Some(f64::NAN) => Rejected("not finite");
    NestedNone: Option<Option<u8>> = Some(None) => Rejected("Some(None)");
    TupleKeys: BTreeMap<(u8, u8), u8> = [((1, 2), 3)].into() => Rejected("key must be a string");

    Names: Names<u8> = Names { first_name: 1, nick: 2 } => Equal;
    VariantNames: [VariantNames; 2] = [VariantNames::OneWay { due_at: 1 }, VariantNames::Other { due_at: 2 }] => Equal;
    OneSidedName: OneSided = OneSided { due_at: Some(1) } => Rejected("written as `dueAt`, but read as `due_at`");
    OneSidedInList: Vec<Option<OneSided>> = vec![None, Some(OneSided { due_at: Some(1) })] => Rejected("`dueAt`");
    OneSidedInVariant: Tagged = Tagged::Written { due_at: Some(1) } => Rejected("`dueAt`, but read as `due_at`");
    ReadInVariant: Tagged = Tagged::Read { due_at: Some(1) } => Rejected("`due_at`, but read as `dueAt`");
    OneSidedFlattened: Flat<OneSided> = Flat { id: 1, rest: OneSided { due_at: Some(1) } } => Rejected("`dueAt`");
    OneSidedVariant: Variants = Variants::OneSided => Rejected("unknown variant `written`");

    Internal: Internal = Internal::Paid { cents: 5 } => Equal;
    InternalNumberKeys: Internal = Internal::Split { shares: [(1, 2)].into() } => Rejected("expected u32");
    InternalWide: Tagged = Tagged::Wide { id: 1 } => Rejected("u128 is not supported");
    InternalList: Internal = Internal::List(vec![1]) => Rejected("tagged newtype variant");
    InternalOther: Internal = Internal::Retired { cents: 5 } => becomes!(InternalOther, Internal::Unknown);
    TaggedStruct: TaggedStruct = TaggedStruct { cents: 5 } => Equal;
    Adjacent: Adjacent = Adjacent::Paid(PLAIN) => Equal;
    AdjacentShadowed: Adjacent = Adjacent::Paid(REFUNDED) => Rejected("`Payment` becomes another variant");

    Untagged: Payment = PLAIN => Equal;
    Shadowed: Payment = REFUNDED => Rejected("`Payment` becomes another variant");
    ShadowedInList: Vec<Payment> = vec![REFUNDED, PLAIN] => Rejected("`Payment`");
    ShadowedInMap: BTreeMap<u8, Payment> = [(1, PLAIN), (2, REFUNDED)].into() => Rejected("`Payment`");
    ShadowedKey: BTreeMap<Id, u8> = [(Id::Number(7), 1)].into() => Rejected("untagged");
    ShadowedNumber: Scalar = Scalar::Large(5) => Rejected("untagged");
    DistinctNumber: Scalar = Scalar::Large(500) => Equal;
    ShadowedNewtype: Scalar = Scalar::Order(OrderId("a".into())) => Rejected("`OrderId`");
    UntaggedVariant: Open = Open::Other("Red".into()) => Rejected("untagged");
    DistinctVariant: Open = Open::Other("Blue".into()) => Equal;

    Flattened: Flat<BTreeMap<String, u8>> = Flat { id: 1, rest: [("b".into(), 2)].into() } => Equal;
    FlattenedTwice: Flat<BTreeMap<String, u8>> = Flat { id: 1, rest: [("id".into(), 2)].into() } => Rejected("`id`");
    FlattenedShadowed: Flat<Payment> = Flat { id: 1, rest: REFUNDED } => Rejected("flatten");
    FlattenedUnread: Flat<Unread> = flat_unread(Some(1)) => becomes!(FlattenedUnread, flat_unread(None));
    FlattenedNone: Flat<Option<Defaults>> = Flat { id: 1, rest: None } => Rejected("flatten");

    Defaults: Defaults = Defaults { size: 0, retries: 1 } => Equal;
    OmittedZero: Defaults = Defaults { size: 0, retries: 0 } => Rejected("`retries`, `skip_serializing_if`");
    OmittedRequired: Required = Required { size: 0 } => Rejected("missing field `size`");
    Skipped: Skipped = Skipped::new(7, Some(REFUNDED), PLAIN) => becomes!(Skipped, Skipped::new(0, Some(PLAIN), PLAIN));
    SkippedBesideShadowed: Skipped = Skipped::new(7, Some(REFUNDED), REFUNDED) => Rejected("in `kept`");
    SkippedVariant: Variants = Variants::Skipped => Rejected("cannot be serialized");
    UnwrittenVariant: Variants = Variants::Unwritten => Rejected("cannot be serialized");
    UnreadVariant: Variants = Variants::Unread => Rejected("unknown variant `Unread`");

    With: Units = Units { both: 1_200, read: 0, written: 0 } => Equal;
    DeserializeWith: Units = Units { both: 0, read: 12, written: 0 } => Rejected("every round trip (in `read`)");
    SerializeWith: Units = Units { both: 0, read: 0, written: 12 } => Rejected("every round trip");
    Divided: InEuros = InEuros(1_200) => Rejected("every round trip");
    Overflowing: Units = Units { both: 0, read: u64::MAX / 100, written: 0 } => Rejected("every round trip");
    Clamped: NotNegative = NotNegative(-5) => becomes!(Clamped, NotNegative(0));
    VariantWith: Variants = Variants::Both(1_200) => Equal;
    VariantDeserializeWith: Variants = Variants::Read(12) => Rejected("every round trip");
    VariantSerializeWith: Variants = Variants::Written(12) => Rejected("every round trip");
    Normalized: Trimmed = Trimmed(" a".into()) => becomes!(Normalized, Trimmed("a".into()));
    NormalizedSet: HashSet<Label> = labels(" ") => becomes!(NormalizedSet, labels(""));
    Transparent: Transparent = Transparent { range: 1..3 } => Equal;
    Converted: Percent = Percent(100) => Equal;
    Invalid: Percent = Percent(101) => Rejected("above 100");
}

types! {
    #[serde(rename = "Person", rename_all = "camelCase", deny_unknown_fields, expecting = "a person", crate = "serde")]
    #[serde(bound = "T: Serialize + serde::de::DeserializeOwned")]
    #[schemars(crate = "schemars", bound = "T: JsonSchema")]
    pub struct Names<T> { first_name: T, #[serde(rename = "nickname", alias = "nick", bound = "")] nick: u8 }

    #[serde(rename_all = "kebab-case", rename_all_fields = "camelCase")]
    pub enum VariantNames {
        OneWay { due_at: u8 },
        #[serde(rename = "b", alias = "c", rename_all = "UPPERCASE", bound = "")]
        Other { due_at: u8 },
    }

    #[serde(rename_all(serialize = "camelCase"))]
    pub struct OneSided { due_at: Option<u8> }

    pub enum Variants {
        #[serde(rename(serialize = "written"))] OneSided,
        #[serde(skip)] Skipped,
        #[serde(skip_serializing)] Unwritten,
        #[serde(skip_deserializing)] Unread,
        #[serde(with = "euros")] #[schemars(with = "u64")] Both(u64),
        #[serde(deserialize_with = "euros::deserialize")] Read(u64),
        #[serde(serialize_with = "doubled")] Written(u64),
    }

    #[serde(tag = "type")]
    pub enum Internal {
        Paid { cents: u8 },
        Split { shares: BTreeMap<u32, u8> },
        List(Vec<u8>),
        #[serde(skip_deserializing)] Retired { cents: u8 },
        #[serde(other)] Unknown,
    }

    #[serde(tag = "type")]
    pub struct TaggedStruct { cents: u8 }

    #[serde(tag = "type", content = "data")]
    pub enum Adjacent { Paid(Payment) }

    #[serde(untagged)]
    pub enum Payment { Plain { cents: u8 }, Refunded { cents: u8, refunded: u8 } }

    #[serde(untagged)]
    pub enum Scalar { Small(u8), Large(u64), Text(String), Order(OrderId) }

    pub struct OrderId(String);

    #[derive(Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    pub enum Id { Number(u8), Text(String) }

    #[serde(tag = "type")]
    pub enum Tagged {
        #[serde(rename_all(serialize = "camelCase"))] Written { due_at: Option<u8> },
        #[serde(rename_all(deserialize = "camelCase"))] Read { due_at: Option<u8> },
        Wide { id: u128 },
    }

    pub struct Unread {
        #[serde(skip_deserializing, skip_serializing_if = "is_zero")] count: u8,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")] etag: Option<u8>,
        #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")] links: Vec<u8>,
    }

    pub struct InEuros(#[serde(serialize_with = "euros::serialize")] u64);

    #[serde(from = "i64")]
    pub struct NotNegative(i64);

    pub enum Open { Red, #[serde(untagged)] Other(String) }

    pub struct Flat<T> { id: u8, #[serde(flatten)] rest: T }

    #[derive(Default)]
    #[serde(default)]
    pub struct Defaults {
        #[serde(skip_serializing_if = "is_zero")] size: u8,
        #[serde(default = "three", skip_serializing_if = "is_zero")] retries: u8,
    }

    pub struct Required { #[serde(skip_serializing_if = "is_zero")] size: u8 }

    pub struct Skipped {
        #[serde(skip)] cache: u8,
        #[serde(default, skip_serializing)] unwritten: u8,
        #[serde(skip_deserializing)] unread: u8,
        #[serde(skip_deserializing, default = "plain")] last: Option<Payment>,
        kept: Payment,
    }

    pub struct Units {
        #[serde(with = "euros")] #[schemars(with = "u64")] both: u64,
        #[serde(deserialize_with = "euros::deserialize")] read: u64,
        #[serde(serialize_with = "doubled")] written: u64,
    }

    #[derive(Eq, Hash)]
    #[serde(from = "String")]
    pub struct Trimmed(String);

    #[derive(Eq, Hash)]
    #[serde(untagged)]
    pub enum Label { One(Trimmed), Many(Vec<Trimmed>) }

    #[serde(transparent)]
    pub struct Transparent { #[serde(with = "RemoteRange")] range: std::ops::Range<u8> }

    #[serde(try_from = "u8", into = "u8")]
    pub struct Percent(u8);
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "std::ops::Range<u8>")]
struct RemoteRange {
    start: u8,
    #[serde(getter = "ExactSizeIterator::len")]
    length: usize,
}

impl From<RemoteRange> for std::ops::Range<u8> {
    fn from(range: RemoteRange) -> Self {
        range.start..range.start + u8::try_from(range.length).unwrap()
    }
}

impl Skipped {
    const fn new(lost: u8, last: Option<Payment>, kept: Payment) -> Self {
        Self { cache: lost, unwritten: lost, unread: lost, last, kept }
    }
}

impl From<String> for Trimmed {
    fn from(text: String) -> Self {
        Self(text.trim().into())
    }
}

impl From<i64> for NotNegative {
    fn from(number: i64) -> Self {
        Self(number.max(0))
    }
}

impl TryFrom<u8> for Percent {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        if number <= 100 { Ok(Self(number)) } else { Err("above 100") }
    }
}

impl From<Percent> for u8 {
    fn from(percent: Percent) -> Self {
        percent.0
    }
}

mod euros {
    use super::*;

    pub(super) fn serialize<S: Serializer>(cents: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(cents / 100)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        u64::deserialize(from).map(|euros| euros * 100)
    }
}

fn doubled<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(number * 2)
}

fn labels(padding: &str) -> HashSet<Label> {
    let text = |number| Trimmed(format!("{padding}{number}"));
    (0..9).flat_map(|number| [Label::One(text(number)), Label::Many(vec![text(number)])]).collect()
}

fn flat_unread(etag: Option<u8>) -> Flat<Unread> {
    Flat { id: 1, rest: Unread { count: etag.unwrap_or(0), etag, links: Vec::from_iter(etag) } }
}

const fn is_zero(number: &u8) -> bool {
    *number == 0
}

const fn three() -> u8 {
    3
}

const fn plain() -> Option<Payment> {
    Some(PLAIN)
}
