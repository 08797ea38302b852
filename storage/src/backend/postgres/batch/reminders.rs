//! Batched reads of the reminders of grains. Each deletion makes one.

use std::sync::Arc;

use gristmill_messages::ClusterIdentity;

use super::scan::MAX_SCANS;
use super::{Batching, load, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::planner::{Planner, queries};
use crate::backend::postgres::reminder;
use crate::backend::postgres::statement::{Access, Session};
use crate::reminder::Reminder;

pub(in crate::backend::postgres) struct ReminderReads(pub(in crate::backend::postgres) Arc<Planner>);

impl Batching for ReminderReads {
    type Request = ClusterIdentity;
    type Response = Vec<Reminder>;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &ClusterIdentity) -> usize {
        share(1, MAX_SCANS)
    }

    async fn run(&self, grains: &[ClusterIdentity], session: Session<'_>) -> Result<Vec<Vec<Reminder>>, Failure> {
        let mut lists = vec![Vec::new(); grains.len()];
        for row in self.0.statement(&queries::REMINDERS, load::values(grains)).run(session).await?.rows {
            if let Some(list) = usize::try_from(row.get::<_, i64>(0) - 1).ok().and_then(|index| lists.get_mut(index)) {
                list.push(reminder(&row));
            }
        }
        Ok(lists)
    }
}
