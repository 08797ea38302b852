//! Defects of the memory budget and the drain timeout.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[];
