//! Statements for the user's own tables, their values, and the rows that they return.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod time;

use std::any::type_name;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::SystemTime;

use crate::error::StorageError;

/// One SQL statement with its values, for `Turn::execute` and
/// `GrainContext::query`. `$1` stands for the first value, in PostgreSQL and in SQLite.
///
/// ```
/// let sql = gristmill_storage::Sql::new("UPDATE accounts SET cents = $2 WHERE name = $1").bind("alice").bind(70);
/// assert_eq!(sql.values().len(), 2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a statement does nothing unless it is handed to a turn, or to a query"]
pub struct Sql {
    text: Cow<'static, str>,
    values: Vec<SqlValue>,
    /// A value could not be bound.
    overflows: bool,
}

/// A value of a statement or of a row. A database may return any value but `NULL` as text.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum SqlValue {
    /// `NULL`, which is `None` in Rust.
    Null,
    /// In SQLite 0 or 1.
    Bool(bool),
    /// An integer of any width.
    Integer(i64),
    /// A floating-point number. SQLite cannot store NaN, so a statement with it fails there.
    Real(f64),
    /// Text. It also stands for each type of PostgreSQL that has no variant here, such as `uuid`, `numeric` or `jsonb`.
    Text(String),
    /// `bytea`, or a `BLOB`.
    Bytes(Vec<u8>),
    /// A `timestamptz`, rounded down to the microsecond. In SQLite text in UTC, as its date functions read it. A
    /// statement with a time outside the years 1 to 9999 can fail.
    Time(SystemTime),
}

/// A row that a query has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqlRow {
    columns: Arc<[String]>,
    values: Vec<SqlValue>,
}

/// A type as which a column can be read: see [`SqlRow::get`].
pub trait FromSqlValue: Sized {
    /// None if the value has another type, or does not fit.
    fn from_sql_value(value: &SqlValue) -> Option<Self>;
}

impl Sql {
    /// A statement without values yet. Input of users belongs into [`bind`](Self::bind), never into the text.
    pub fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), values: Vec::new(), overflows: false }
    }

    /// Adds the next value. With a `u64` that fits no `BIGINT` the statement fails.
    pub fn bind(mut self, value: impl TryInto<SqlValue>) -> Self {
        match value.try_into() {
            Ok(value) => self.values.push(value),
            Err(_) => self.overflows = true,
        }
        self
    }

    /// The statement as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        // A file that is included may begin with a byte order mark.
        self.text.trim_start_matches('\u{feff}')
    }

    /// The values of `$1`, `$2` and so on.
    #[must_use]
    pub fn values(&self) -> &[SqlValue] {
        &self.values
    }

    /// Refuses what could end the transaction of a commit, or change a connection that other grains use.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), StorageError> {
        const VERBS: [&str; 9] = ["SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "MERGE", "REPLACE", "CALL", "VALUES"];
        if self.overflows {
            let problem = "a number fits no BIGINT: bind it as text, for a NUMERIC column or, in SQLite, a TEXT column";
            return Err(StorageError::Statement(problem.into()));
        }
        let mut rest = self.text();
        let verb = loop {
            rest = rest.trim_start_matches(|it: char| it.is_whitespace() || it == '(');
            let end_of_comment = match rest.get(..2) {
                Some("--") => "\n",
                Some("/*") => "*/",
                _ => break rest.split(|it: char| !it.is_alphabetic()).next().unwrap_or_default(),
            };
            let (comment, behind) = rest.get(2..).and_then(|rest| rest.split_once(end_of_comment)).unwrap_or_default();
            // Only PostgreSQL nests comments.
            rest = if end_of_comment == "*/" && comment.contains("/*") { "" } else { behind };
        };
        if VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb)) {
            return Ok(());
        }
        let verbs = VERBS.join(", ");
        Err(StorageError::Statement(format!("it begins with `{verb}`, but a grain runs only {verbs}")))
    }

    /// How many bytes it has, roughly.
    #[doc(hidden)]
    #[must_use]
    pub fn size(&self) -> usize {
        let size = |value: &SqlValue| match value {
            SqlValue::Text(text) => text.len(),
            SqlValue::Bytes(bytes) => bytes.len(),
            _ => 8,
        };
        self.text.len() + self.values.iter().map(size).sum::<usize>()
    }
}

impl SqlRow {
    /// A row with one value for each of these columns.
    #[must_use]
    pub const fn new(columns: Arc<[String]>, values: Vec<SqlValue>) -> Self {
        Self { columns, values }
    }

    /// The value of the column with this name. One that may be `NULL` is read as an `Option`.
    ///
    /// # Errors
    /// [`StorageError::Statement`] if there is no such column, its value is no `T`, or several columns have this name
    /// and different values.
    pub fn get<T: FromSqlValue>(&self, column: &str) -> Result<T, StorageError> {
        let mut named = self.columns.iter().zip(&self.values).filter(|(name, _)| *name == column);
        let Some((_, value)) = named.next() else {
            let columns = self.columns.join(", ");
            return Err(StorageError::Statement(format!("the row has no column `{column}`, only {columns}")));
        };
        if named.any(|(_, other)| other != value) {
            return Err(StorageError::Statement(format!(
                "the row has several columns `{column}`: rename them with AS"
            )));
        }
        T::from_sql_value(value).ok_or_else(|| {
            let (found, asked) = (value.described(), type_name::<T>());
            StorageError::Statement(format!("the column `{column}` has {found}, which cannot be read as {asked}"))
        })
    }
}

impl SqlValue {
    /// Without the value itself, since errors reach callers and logs.
    const fn described(&self) -> &'static str {
        match self {
            Self::Null => "NULL",
            Self::Bool(_) => "a boolean",
            Self::Integer(_) => "an integer",
            Self::Real(_) => "a floating-point number",
            Self::Text(_) => "text",
            Self::Bytes(_) => "bytes",
            Self::Time(_) => "a time",
        }
    }
}

/// Floating-point numbers are equal if their bits are.
impl PartialEq for SqlValue {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(one), Self::Bool(other)) => one == other,
            (Self::Integer(one), Self::Integer(other)) => one == other,
            (Self::Real(one), Self::Real(other)) => one.to_bits() == other.to_bits(),
            (Self::Text(one), Self::Text(other)) => one == other,
            (Self::Bytes(one), Self::Bytes(other)) => one == other,
            (Self::Time(one), Self::Time(other)) => one == other,
            _ => false,
        }
    }
}

impl Eq for SqlValue {}

macro_rules! values {
    ($($variant:ident: $($from:ty),*;)*) => {$($(
        impl From<$from> for SqlValue {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )*)*};
}

values! {
    Bool: bool;
    Integer: i16, i32, i64, u16, u32;
    Real: f32, f64;
    Text: &str, &String, String;
    Bytes: &[u8], Vec<u8>, bytes::Bytes;
    Time: SystemTime;
}

impl TryFrom<u64> for SqlValue {
    type Error = std::num::TryFromIntError;

    fn try_from(value: u64) -> Result<Self, Self::Error> {
        value.try_into().map(Self::Integer)
    }
}

impl<T: Into<Self>> From<Option<T>> for SqlValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

macro_rules! columns {
    ($($to:ty { $($pattern:pat => $read:expr),* $(,)? })*) => {$(
        impl FromSqlValue for $to {
            fn from_sql_value(value: &SqlValue) -> Option<Self> {
                match value {
                    $($pattern => $read,)*
                    _ => None,
                }
            }
        }
    )*};
}

columns! {
    bool {
        SqlValue::Bool(value) => Some(*value),
        SqlValue::Integer(value @ (0 | 1)) => Some(*value == 1),
        SqlValue::Text(text) => match text.as_str() {
            "t" | "true" | "1" => Some(true),
            "f" | "false" | "0" => Some(false),
            _ => None,
        },
    }
    i32 { SqlValue::Integer(value) => (*value).try_into().ok(), SqlValue::Text(text) => text.parse().ok() }
    u32 { SqlValue::Integer(value) => (*value).try_into().ok(), SqlValue::Text(text) => text.parse().ok() }
    i64 { SqlValue::Integer(value) => Some(*value), SqlValue::Text(text) => text.parse().ok() }
    u64 { SqlValue::Integer(value) => (*value).try_into().ok(), SqlValue::Text(text) => text.parse().ok() }
    f64 {
        SqlValue::Real(value) => Some(*value),
        SqlValue::Integer(value) => Some(*value as f64).filter(|real| *real as i128 == i128::from(*value)),
        SqlValue::Text(text) => parse_real(text),
    }
    String { SqlValue::Text(text) => Some(text.clone()) }
    Vec<u8> {
        SqlValue::Bytes(bytes) => Some(bytes.clone()),
        SqlValue::Text(text) => from_hex(text.strip_prefix("\\x")?),
    }
}

impl FromSqlValue for SystemTime {
    fn from_sql_value(value: &SqlValue) -> Option<Self> {
        match value {
            SqlValue::Time(time) => Some(*time),
            #[cfg(any(feature = "postgres", feature = "sqlite"))]
            SqlValue::Text(text) => time::read(text),
            _ => None,
        }
    }
}

impl FromSqlValue for SqlValue {
    fn from_sql_value(value: &SqlValue) -> Option<Self> {
        Some(value.clone())
    }
}

impl<T: FromSqlValue> FromSqlValue for Option<T> {
    fn from_sql_value(value: &SqlValue) -> Option<Self> {
        if *value == SqlValue::Null { Some(None) } else { T::from_sql_value(value).map(Some) }
    }
}

/// The nearest `f64`. None for a number outside its range, and for an integer that it would change.
fn parse_real(text: &str) -> Option<f64> {
    let real: f64 = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next()?;
    if !real.is_finite() || real == 0.0 {
        return (!mantissa.contains(|digit| ('1'..='9').contains(&digit))).then_some(real);
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if mantissa != text || fraction.contains(|digit| digit != '0') {
        return Some(real);
    }
    // The second form is the one in which a bound `f64` reaches a `numeric` column.
    let (digits, size) = (whole.trim_start_matches(['+', '-', '0']), real.abs());
    (digits == format!("{size:.0}") || digits == size.to_string()).then_some(real)
}

/// Two hexadecimal digits for each byte.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The bytes of which the text has two hexadecimal digits each.
#[must_use]
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    // `from_str_radix` accepts a sign.
    let byte = |at| u8::from_str_radix(text.get(at..at + 2).filter(|pair: &&str| !pair.starts_with('+'))?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}
