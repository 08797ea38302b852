//! A `text[]` parameter that needs no allocation for each element.

use std::error::Error;
use std::ops::Range;

use bytes::BytesMut;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

/// The length of a usual kind or name.
const USUAL_BYTES: usize = 16;

#[derive(Debug)]
pub(super) struct TextArray {
    text: String,
    elements: Vec<Range<usize>>,
}

impl TextArray {
    pub(super) fn with_capacity(elements: usize) -> Self {
        Self { text: String::with_capacity(elements * USUAL_BYTES), elements: Vec::with_capacity(elements) }
    }

    pub(super) fn push(&mut self, element: &str) {
        let start = self.text.len();
        self.text.push_str(element);
        self.elements.push(start..self.text.len());
    }
}

impl ToSql for TextArray {
    fn to_sql(&self, sent_as: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let elements: Vec<_> = self.elements.iter().map(|range| self.text.get(range.clone())).collect();
        elements.to_sql(sent_as, out)
    }

    fn accepts(sent_as: &Type) -> bool {
        *sent_as == Type::TEXT_ARRAY
    }

    to_sql_checked!();
}
