//! Generates JSON that a shape reads.

use serde_json::{Map, Value, json};

use crate::contract::shape::{Object, Presence, Scalar, Shape, Side, Types};

/// Returns a small value, or `None` if the type has none. Different seeds give different values where possible.
pub(in crate::contract) fn sample(types: &Types, shape: &Shape, seed: u8) -> Option<Value> {
    Sampler { types, seed, enclosing: Vec::new() }.value(shape)
}

/// Returns the required fields of `object`.
pub(super) fn members(types: &Types, object: &Object) -> Option<Map<String, Value>> {
    Sampler { types, seed: 0, enclosing: Vec::new() }.members(object)
}

struct Sampler<'a> {
    types: &'a Types,
    seed: u8,
    enclosing: Vec<&'a Shape>,
}

impl<'a> Sampler<'a> {
    fn value(&mut self, shape: &'a Shape) -> Option<Value> {
        let mut cases = self.types.cases(shape, Side::Read);
        cases.retain(|case| !self.enclosing.iter().any(|outer| std::ptr::eq(*outer, *case)));
        let first = usize::from(self.seed).checked_rem(cases.len())?;
        cases.rotate_left(first);
        cases.into_iter().find_map(|case| {
            self.enclosing.push(case);
            let value = self.case(case);
            self.enclosing.pop();
            value
        })
    }

    fn case(&mut self, case: &'a Shape) -> Option<Value> {
        match case {
            Shape::Scalar(scalar) => Some(scalar_value(scalar, self.seed + 1)),
            Shape::Literal(literal) => Some(literal.value.clone()),
            Shape::Tuple(items) => items.iter().map(|item| self.value(item)).collect(),
            Shape::Object(object) => self.members(object).map(Value::Object),
            _ if self.seed == 0 => Some(json!([])),
            _ => Some(self.value(case.element()?).into_iter().collect()),
        }
    }

    fn members(&mut self, object: &'a Object) -> Option<Map<String, Value>> {
        let is_minimal = self.seed == 0;
        let fields = object.fields(Side::Read).filter(|(_, field)| !is_minimal || field.read == Presence::Required);
        fields.map(|(name, field)| Some((name.clone(), self.value(&field.shape)?))).collect()
    }
}

fn scalar_value(scalar: &Scalar, digit: u8) -> Value {
    match scalar {
        Scalar::Null => Value::Null,
        Scalar::Bool => json!(digit.is_multiple_of(2)),
        Scalar::Any | Scalar::Integer { .. } | Scalar::Float { .. } => json!(digit),
        Scalar::String { format } => json!(match format.as_deref().unwrap_or_default() {
            "uuid" => format!("00000000-0000-4000-8000-00000000000{digit}"),
            "date" => format!("2000-01-0{digit}"),
            "date-time" => format!("2000-01-0{digit}T00:00:00Z"),
            "partial-date-time" => format!("2000-01-0{digit}T00:00:00"),
            "zoned-date-time" => format!("2000-01-0{digit}T00:00:00+00:00[UTC]"),
            "partial-time" => format!("00:00:0{digit}"),
            "duration" => format!("PT{digit}S"),
            "ip" | "ipv4" => format!("192.0.2.{digit}"),
            "ipv6" => format!("2001:db8::{digit}"),
            "uri" => format!("https://example.com/{digit}"),
            "Blob" => format!("AAA{digit}"),
            "email" => format!("{digit}@example.com"),
            _ => digit.to_string(),
        }),
    }
}
