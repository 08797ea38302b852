//! Defects of live topics.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[];
