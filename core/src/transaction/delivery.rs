//! Reads a grain's durable calls from its inbox and its schedule, and hands them out in order.

pub(super) mod inbox;
pub(super) mod reader;
pub(super) mod schedule;
