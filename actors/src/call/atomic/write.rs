//! The write of a part, as it travels to the grain that commits it.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::{NewState, Record, RowChange, StateChange, Write};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Sql, SqlValue};
use prost::{Enumeration, Message, Oneof};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartWrite {
    #[prost(message, required, tag = "1")]
    grain: ClusterIdentity,
    #[prost(fixed64, optional, tag = "2")]
    old_version: Option<u64>,
    #[prost(fixed64, tag = "3")]
    new_version: u64,
    #[prost(uint32, tag = "4")]
    schema: u32,
    /// `None` if only the version changes.
    #[prost(bytes = "bytes", optional, tag = "5")]
    state: Option<Bytes>,
    #[prost(message, repeated, tag = "6")]
    rows: Vec<PartRow>,
    #[prost(message, repeated, tag = "7")]
    statements: Vec<PartStatement>,
}

#[derive(Clone, PartialEq, Message)]
struct PartRow {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(enumeration = "RowOperation", tag = "2")]
    operation: i32,
    #[prost(bytes = "bytes", tag = "3")]
    value: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
enum RowOperation {
    Add = 0,
    Append = 1,
    Remove = 2,
    Set = 3,
    Clear = 4,
    /// No row: the grain has no record, and gets none. Version 0.1.4 rejects this, but would ignore a field.
    NoRecord = 5,
}

#[derive(Clone, PartialEq, Message)]
struct PartStatement {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(message, repeated, tag = "2")]
    parameters: Vec<Parameter>,
}

#[derive(Clone, PartialEq, Message)]
struct Parameter {
    /// `None` if a later version has sent a type that this one lacks.
    #[prost(oneof = "ParameterValue", tags = "1, 2, 3, 4, 5, 6, 7")]
    value: Option<ParameterValue>,
}

#[derive(Clone, PartialEq, Oneof)]
enum ParameterValue {
    #[prost(bool, tag = "1")]
    Null(bool),
    #[prost(bool, tag = "2")]
    Boolean(bool),
    #[prost(sint64, tag = "3")]
    Integer(i64),
    #[prost(double, tag = "4")]
    Real(f64),
    #[prost(string, tag = "5")]
    Text(String),
    #[prost(bytes = "vec", tag = "6")]
    Binary(Vec<u8>),
    #[prost(message, tag = "7")]
    Time(ParameterTime),
}

/// A distance from 1970.
#[derive(Clone, Copy, PartialEq, Message)]
struct ParameterTime {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint32, tag = "2")]
    nanos: u32,
    #[prost(bool, tag = "3")]
    is_before: bool,
}

impl PartWrite {
    /// Returns `None` for what no part writes, such as the removal of its record.
    pub(crate) fn new(Write { state, rows, statements }: Write<Sql>) -> Option<Self> {
        let StateChange { grain, old, new } = state?;
        let mut rows: Vec<_> = rows.into_iter().map(PartRow::new).collect();
        let (new_version, schema, state) = match new {
            NewState::Record(Record { version, schema, data }) => (version, schema, Some(data)),
            NewState::Version(version) => (version, 0, None),
            NewState::Nothing if old.is_some() => return None,
            NewState::Nothing => {
                rows.push(PartRow { operation: RowOperation::NoRecord.into(), ..PartRow::default() });
                (0, 0, None)
            }
        };
        let statements = statements.iter().map(PartStatement::new).collect::<Option<_>>()?;
        Some(Self { grain, old_version: old, new_version, schema, state, rows, statements })
    }

    /// Returns `None` if it has something that this version cannot store.
    pub(crate) fn into_write(self) -> Option<Write<Sql>> {
        let Self { grain, old_version, new_version: version, schema, state, mut rows, statements } = self;
        let no_record = rows.pop_if(|last| old_version.is_none() && last.operation() == RowOperation::NoRecord);
        let new = match state {
            Some(data) => NewState::Record(Record { version, schema, data }),
            None if no_record.is_some() => NewState::Nothing,
            None => NewState::Version(version),
        };
        Some(Write {
            state: Some(StateChange { grain, old: old_version, new }),
            rows: rows.into_iter().map(PartRow::into_change).collect::<Option<_>>()?,
            statements: statements.into_iter().map(PartStatement::into_sql).collect::<Option<_>>()?,
        })
    }
}

impl PartRow {
    fn new((key, change): (Bytes, RowChange)) -> Self {
        let (operation, value) = match change {
            RowChange::Add(value) => (RowOperation::Add, value),
            RowChange::Append(value) => (RowOperation::Append, value),
            RowChange::Remove => (RowOperation::Remove, Bytes::new()),
            RowChange::Set(value) => (RowOperation::Set, value),
            RowChange::Clear => (RowOperation::Clear, Bytes::new()),
        };
        Self { key, operation: operation.into(), value }
    }

    fn into_change(self) -> Option<(Bytes, RowChange)> {
        let change = match RowOperation::try_from(self.operation).ok()? {
            RowOperation::Add => RowChange::Add(self.value),
            RowOperation::Append => RowChange::Append(self.value),
            RowOperation::Remove => RowChange::Remove,
            RowOperation::Set => RowChange::Set(self.value),
            RowOperation::Clear => RowChange::Clear,
            RowOperation::NoRecord => return None,
        };
        Some((self.key, change))
    }
}

impl PartStatement {
    fn new(sql: &Sql) -> Option<Self> {
        let parameters = sql.values().iter().map(Parameter::new).collect::<Option<_>>()?;
        Some(Self { text: sql.text().into(), parameters })
    }

    fn into_sql(self) -> Option<Sql> {
        self.parameters.into_iter().try_fold(Sql::new(self.text), |sql, it| Some(sql.bind(it.into_value()?)))
    }
}

impl Parameter {
    fn new(value: &SqlValue) -> Option<Self> {
        let value = match value {
            SqlValue::Null => ParameterValue::Null(true),
            SqlValue::Bool(value) => ParameterValue::Boolean(*value),
            SqlValue::Integer(value) => ParameterValue::Integer(*value),
            SqlValue::Real(value) => ParameterValue::Real(*value),
            SqlValue::Text(text) => ParameterValue::Text(text.clone()),
            SqlValue::Bytes(bytes) => ParameterValue::Binary(bytes.clone()),
            SqlValue::Time(time) => ParameterValue::Time(ParameterTime::new(*time)),
            _ => return None,
        };
        Some(Self { value: Some(value) })
    }

    fn into_value(self) -> Option<SqlValue> {
        Some(match self.value? {
            ParameterValue::Null(_) => SqlValue::Null,
            ParameterValue::Boolean(value) => SqlValue::Bool(value),
            ParameterValue::Integer(value) => SqlValue::Integer(value),
            ParameterValue::Real(value) => SqlValue::Real(value),
            ParameterValue::Text(text) => SqlValue::Text(text),
            ParameterValue::Binary(bytes) => SqlValue::Bytes(bytes),
            ParameterValue::Time(time) => SqlValue::Time(time.into_time()?),
        })
    }
}

impl ParameterTime {
    fn new(time: SystemTime) -> Self {
        let since = time.duration_since(SystemTime::UNIX_EPOCH);
        let is_before = since.is_err();
        let distance = since.unwrap_or_else(|error| error.duration());
        Self { seconds: distance.as_secs(), nanos: distance.subsec_nanos(), is_before }
    }

    fn into_time(self) -> Option<SystemTime> {
        let distance = Duration::from_secs(self.seconds).checked_add(Duration::from_nanos(self.nanos.into()))?;
        let epoch = SystemTime::UNIX_EPOCH;
        if self.is_before { epoch.checked_sub(distance) } else { epoch.checked_add(distance) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(old: Option<u64>, new: NewState) -> Write<Sql> {
        let state = Some(StateChange { grain: ClusterIdentity::new("a", "b"), old, new });
        Write { state, rows: Vec::new(), statements: Vec::new() }
    }

    fn encoded(write: &Write<Sql>) -> Vec<u8> {
        PartWrite::new(write.clone()).unwrap().encode_to_vec()
    }

    fn decoded(bytes: &[u8]) -> Option<Write<Sql>> {
        PartWrite::decode(bytes).unwrap().into_write()
    }

    #[test]
    fn every_change_and_value_arrives_unchanged() {
        let distance = Duration::new(86_400, 123_456_789);
        let sql = Sql::new("INSERT").bind(None::<i64>).bind(false).bind(i64::MIN).bind(-0.0).bind(f64::NAN).bind("");
        let sql = sql.bind(vec![0_u8]).bind(SystemTime::UNIX_EPOCH + distance).bind(SystemTime::UNIX_EPOCH - distance);
        let value = || Bytes::from("v");
        let changes = [
            RowChange::Add(value()),
            RowChange::Append(value()),
            RowChange::Set(value()),
            RowChange::Remove,
            RowChange::Clear,
        ];
        let rows = changes.map(|change| (Bytes::from("k"), change)).into();

        let empty_record = NewState::Record(Record { version: 2, schema: 0, data: Bytes::new() });
        let full = Write { rows, statements: vec![sql], ..write(Some(0), NewState::Version(1)) };
        for write in [full, write(None, empty_record), write(None, NewState::Nothing)] {
            assert_eq!(decoded(&encoded(&write)), Some(write));
        }
    }

    #[test]
    fn encoding_never_changes() {
        let record = NewState::Record(Record { version: 2, schema: 3, data: "s".into() });
        let rows = vec![("k".into(), RowChange::Set("v".into()))];
        let write = Write { rows, statements: vec![Sql::new("q").bind(-1)], ..write(Some(1), record) };
        let state = b"\x0a\x06\x0a\x01b\x12\x01a\x11\x01\0\0\0\0\0\0\0\x19\x02\0\0\0\0\0\0\0\x20\x03\x2a\x01s";
        let rest = b"\x32\x08\x0a\x01k\x10\x03\x1a\x01v\x3a\x07\x0a\x01q\x12\x02\x18\x01";
        assert_eq!(encoded(&write), [&state[..], rest].concat());
    }

    #[test]
    fn unknown_change_or_value_is_not_stored() {
        let known = encoded(&write(Some(1), NewState::Version(2)));
        let row_operation_9 = b"\x32\x02\x10\x09";
        let parameter_with_tag_9 = b"\x3a\x04\x12\x02\x48\x01";
        assert_eq!(decoded(&[&known[..], row_operation_9].concat()), None);
        assert_eq!(decoded(&[&known[..], parameter_with_tag_9].concat()), None);
    }
}
