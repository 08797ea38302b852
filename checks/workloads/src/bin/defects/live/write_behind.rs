//! Defects of write-behind.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[];
