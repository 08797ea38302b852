//! Defects of singletons and local kinds.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[];
