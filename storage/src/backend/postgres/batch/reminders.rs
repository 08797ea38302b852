//! Batched reads of the reminders of grains. Each deletion makes one.

use gristmill_messages::ClusterIdentity;

use super::scan::MAX_SCANS;
use super::{Batching, load, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::reminder;
use crate::backend::postgres::statement::{Access, Session, Statement};
use crate::reminder::Reminder;

/// `OFFSET` keeps the planner from choosing a join that reads the whole table.
const LIST: &str = "SELECT number, method, version, due, period
    FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
    LATERAL (SELECT * FROM gristmill_reminders WHERE kind = k AND identity = i OFFSET 0) AS found";

pub(in crate::backend::postgres) struct ReminderReads;

impl Batching for ReminderReads {
    type Request = ClusterIdentity;
    type Response = Vec<Reminder>;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &ClusterIdentity) -> usize {
        share(1, MAX_SCANS)
    }

    async fn run(&self, grains: &[ClusterIdentity], session: Session<'_>) -> Result<Vec<Vec<Reminder>>, Failure> {
        let mut lists = vec![Vec::new(); grains.len()];
        for row in Statement::read(LIST, load::values(grains)).run(session).await?.rows {
            if let Some(list) = usize::try_from(row.get::<_, i64>(0) - 1).ok().and_then(|index| lists.get_mut(index)) {
                list.push(reminder(&row));
            }
        }
        Ok(lists)
    }
}
