//! Defects of lifecycle hooks, timers, presence and following.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[];
