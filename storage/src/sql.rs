//! SQL statements for the application's own tables, with their values and result rows.

#[cfg(any(feature = "chrono", feature = "jiff", feature = "time", feature = "uuid"))]
mod foreign;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod time;

use std::any::type_name;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::SystemTime;

use crate::error::StorageError;

/// An SQL statement with its bound values, for `Turn::execute` and `GrainContext::query`. Parameters are written `$1`,
/// `$2` and so on, in both PostgreSQL and SQLite.
///
/// Parameters can repeat, in any order. SQLite also accepts `?`, `?1` and `:name`, but not mixed with `$1`.
///
/// ```
/// # use gristmill_storage::Sql;
/// let sql = Sql::new("UPDATE accounts SET cents = $2 WHERE name = $1").bind("alice").bind(70);
/// assert_eq!(sql.values().len(), 2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a statement does nothing unless it is passed to a turn or a query"]
pub struct Sql {
    text: Cow<'static, str>,
    values: Vec<SqlValue>,
    /// Set if a value was out of range and could not be bound.
    overflows: bool,
}

/// A parameter value or a column value. A database may return any value except `NULL` as text.
///
/// Cargo features add the types of other crates. They are bound by value, by reference or in an `Option`, and read with
/// [`SqlRow::get`].
///
/// | feature | type | variant | PostgreSQL type |
/// | --- | --- | --- | --- |
/// | `uuid` | `Uuid` | `Text` | `uuid` |
/// | `chrono` | `DateTime<Utc>` | `Time` | `timestamptz` |
/// | `jiff` | `Timestamp` | `Time` | `timestamptz` |
/// | `time` | `OffsetDateTime`, `UtcDateTime` | `Time` | `timestamptz` |
/// | `chrono`, `jiff`, `time` | `NaiveDate`, `civil::Date`, `Date` | `Text` | `date` |
///
/// Like a time, a date outside the years 1 to 9999 can make the statement fail. Bind such a time as text, and read
/// `infinity` as a `String`.
///
/// # Numbers
/// An integer is read as `f64` only if that is exact. A `numeric` with a fraction is read as the nearest `f64`, or
/// exactly as a `String`. An `f32` is widened exactly, so `0.1` becomes `0.10000000149011612`. In SQLite, an overflow
/// produces a `REAL`, which cannot be read as an integer, and which a `STRICT` table rejects.
///
/// # Text and bytes
/// PostgreSQL text cannot contain NUL. Text of the form `\x00ff`, its format for `bytea`, can be read as a `String` or
/// a `Vec<u8>`. In SQLite, read text that is not UTF-8 as a `Vec<u8>`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum SqlValue {
    /// `NULL`, which is `None` in Rust.
    Null,
    /// A boolean. SQLite stores it as 0 or 1.
    Bool(bool),
    /// An integer of any width.
    Integer(i64),
    /// A floating-point number. SQLite cannot store NaN, so binding NaN makes the statement fail there.
    Real(f64),
    /// Text. It also represents every PostgreSQL type without its own variant, such as `uuid`, `numeric` or `jsonb`.
    Text(String),
    /// A `bytea` or a `BLOB`.
    Bytes(Vec<u8>),
    /// A `timestamptz`, rounded down to the microsecond. SQLite stores it as UTC text that its date functions accept. A
    /// time outside the years 1 to 9999 can make the statement fail.
    Time(SystemTime),
}

/// A row in the result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqlRow {
    columns: Arc<[String]>,
    values: Vec<SqlValue>,
}

/// A type that can be read from a column with [`SqlRow::get`].
#[diagnostic::on_unimplemented(
    note = "a column is read as bool, i32, u32, i64, u64, f64, String, Vec<u8>, SystemTime, or an Option of these",
    note = "the features `uuid`, `chrono`, `jiff` and `time` of gristmill add Uuid, DateTime<Utc>, NaiveDate, \
            Timestamp, OffsetDateTime, UtcDateTime and Date"
)]
pub trait FromSqlValue: Sized {
    /// Converts a value. Returns `None` if it has an incompatible type or is out of range.
    fn from_sql_value(value: &SqlValue) -> Option<Self>;
}

impl Sql {
    /// Creates a statement without values. To prevent SQL injection, pass user input to [`bind`](Self::bind) and never
    /// put it into the text.
    pub fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), values: Vec::new(), overflows: false }
    }

    /// Binds the next parameter. [`SqlValue`] lists the SQL types, and its `From` and `TryFrom` implementations the
    /// Rust types. A `u64` that does not fit in a `BIGINT` makes the statement fail.
    pub fn bind(mut self, value: impl TryInto<SqlValue>) -> Self {
        match value.try_into() {
            Ok(value) => self.values.push(value),
            Err(_) => self.overflows = true,
        }
        self
    }

    /// Returns the text of the statement.
    #[must_use]
    pub fn text(&self) -> &str {
        // Text from `include_str!` may begin with a byte order mark.
        self.text.trim_start_matches('\u{feff}')
    }

    /// Returns the values of `$1`, `$2` and so on.
    #[must_use]
    pub fn values(&self) -> &[SqlValue] {
        &self.values
    }

    /// Rejects statements that could end the commit's transaction or alter a connection that other grains use.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        const VERBS: [&str; 9] = ["SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "MERGE", "REPLACE", "CALL", "VALUES"];
        if self.overflows {
            let problem = "a number is out of range for BIGINT: bind it as text, for a NUMERIC column or, in SQLite, \
                           a TEXT column";
            return Err(StorageError::Statement(problem.into()));
        }
        let verb = self.verb();
        if VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb)) {
            return Ok(());
        }
        let verbs = VERBS.join(", ");
        Err(StorageError::Statement(format!("it begins with `{verb}`, but a grain may run only {verbs}")))
    }

    /// Returns the first keyword.
    pub(crate) fn verb(&self) -> &str {
        let mut rest = self.text();
        loop {
            rest = rest.trim_start_matches(|it: char| it.is_whitespace() || it == '(');
            let end_of_comment = match rest.get(..2) {
                Some("--") => "\n",
                Some("/*") => "*/",
                _ => break rest.split(|it: char| !it.is_alphabetic()).next().unwrap_or_default(),
            };
            let (comment, after) = rest.get(2..).and_then(|rest| rest.split_once(end_of_comment)).unwrap_or_default();
            // Only PostgreSQL nests comments.
            rest = if end_of_comment == "*/" && comment.contains("/*") { "" } else { after };
        }
    }

    /// Returns the approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        let size = |value: &SqlValue| match value {
            SqlValue::Text(text) => text.len(),
            SqlValue::Bytes(bytes) => bytes.len(),
            _ => 8,
        };
        self.text.len() + self.values.iter().map(size).sum::<usize>()
    }
}

impl SqlRow {
    /// Creates a row with one value per column.
    #[must_use]
    pub const fn new(columns: Arc<[String]>, values: Vec<SqlValue>) -> Self {
        Self { columns, values }
    }

    /// Returns the value of the named column. Read a nullable column as an `Option`.
    ///
    /// # Errors
    /// Returns [`StorageError::Statement`] if the column does not exist, its value cannot be converted to `T`, or
    /// several columns have this name and different values. Rename those with `AS`.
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
            let found = value.type_description();
            let requested = type_name::<T>();
            StorageError::Statement(format!("the column `{column}` has {found}, which cannot be read as {requested}"))
        })
    }
}

impl SqlValue {
    /// Describes the type. The value is omitted because errors reach callers and logs.
    const fn type_description(&self) -> &'static str {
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
            SqlValue::Text(text) => time::parse(text),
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

/// Parses the nearest `f64`. Returns `None` if the number is out of range, or is an integer that would lose precision.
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
    let digits = whole.trim_start_matches(['+', '-', '0']);
    let size = real.abs();
    (digits == format!("{size:.0}") || digits == size.to_string()).then_some(real)
}

/// Encodes bytes as lowercase hexadecimal.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal text. Returns `None` if it is malformed.
#[must_use]
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    // `from_str_radix` accepts a sign.
    let byte = |at| u8::from_str_radix(text.get(at..at + 2).filter(|pair: &&str| !pair.starts_with('+'))?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}
