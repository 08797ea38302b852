//! Lists the places in a type at which a value can be: its fields, elements and entries, at any depth.

use std::collections::BTreeMap;

use super::shape::{Field, Object, Others, Shape, Side, Types};

/// Types that contain each other have exponentially many places. The deepest ones are left out.
pub(super) const MAX_PLACES: usize = 1_000;

pub(super) struct Place<'a> {
    /// Has the form of the path of a finding, and does not depend on the names of Rust types.
    pub(super) path: String,
    pub(super) cases: Vec<&'a Shape>,
    pub(super) parent: Option<Parent<'a>>,
    enclosing: Vec<&'a Shape>,
}

/// The place that contains another one, and where it does.
#[derive(Clone, Copy)]
pub(super) struct Parent<'a> {
    pub(super) index: usize,
    pub(super) position: Position<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Position<'a> {
    Element,
    Item { items: &'a [Shape], index: usize },
    Field { object: &'a Object, name: &'a str, field: &'a Field },
    Entry { object: &'a Object, key: &'a Shape },
}

impl<'a> Place<'a> {
    pub(super) const fn field(&self) -> Option<&'a Field> {
        match self.parent {
            Some(Parent { position: Position::Field { field, .. }, .. }) => Some(field),
            _ => None,
        }
    }
}

/// The places of `shape`, whose own path is `path`. Each follows its parent. A recursive type is entered once.
pub(super) fn places<'a>(types: &'a Types, shape: &'a Shape, path: &str, side: Side) -> Vec<Place<'a>> {
    let root = Place { path: path.to_owned(), cases: types.cases(shape, side), parent: None, enclosing: Vec::new() };
    let mut places = vec![root];
    let mut index = 0;
    while let Some(parent) = places.get(index)
        && places.len() < MAX_PLACES
    {
        let mut children = Vec::new();
        for &case in &parent.cases {
            if parent.enclosing.iter().any(|outer| std::ptr::eq(*outer, case)) {
                continue;
            }
            // Otherwise each variant of a recursive enum would be entered within each other one.
            let enclosing = [parent.enclosing.as_slice(), &parent.cases].concat();
            children.extend(parts(case, side).into_iter().map(|(position, part)| Place {
                path: format!("{}{}", parent.path, position.step()),
                cases: types.cases(part, side),
                parent: Some(Parent { index, position }),
                enclosing: enclosing.clone(),
            }));
        }
        places.extend(children);
        index += 1;
    }
    places
}

/// Groups places by their path, which the variants of an untagged enum may share.
pub(super) fn by_path<'a, 'b>(places: &'a [Place<'b>]) -> BTreeMap<&'a str, Vec<&'a Place<'b>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for place in places {
        groups.entry(place.path.as_str()).or_default().push(place);
    }
    groups
}

fn parts(case: &Shape, side: Side) -> Vec<(Position<'_>, &Shape)> {
    match case {
        Shape::Tuple(items) => {
            items.iter().enumerate().map(|(index, item)| (Position::Item { items, index }, item)).collect()
        }
        Shape::Object(object) => {
            let mut parts = Vec::new();
            for (name, field) in object.fields(side) {
                parts.push((Position::Field { object, name, field }, &field.shape));
            }
            if let Others::Map { key, value } = &object.others {
                parts.push((Position::Entry { object, key }, value));
            }
            parts
        }
        _ => Vec::from_iter(case.element().map(|element| (Position::Element, element))),
    }
}

impl Position<'_> {
    fn step(self) -> String {
        match self {
            Self::Element => "[]".to_owned(),
            Self::Item { index, .. } => format!(".{index}"),
            Self::Field { object, name, field } => object.variant_step() + &field.step(name),
            Self::Entry { object, .. } => object.variant_step() + "{}",
        }
    }
}
