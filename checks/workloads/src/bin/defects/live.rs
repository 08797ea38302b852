//! The defects that the tests of live grains must find. The rule of each is the name of its test.

mod causes;
mod errors;
mod handover;
mod hooks;
mod hosting;
mod idle_actors;
mod jobs;
mod limits;
mod links;
mod movable;
mod moves;
mod planned_ends;
mod recovery;
mod schedules;
mod spreading;
mod startup;
mod subscriptions;
mod ticks;
mod topics;
mod unsaved;
mod write_behind;

use crate::table::Defect;

pub(crate) fn defects() -> impl Iterator<Item = &'static Defect> {
    [
        causes::DEFECTS,
        errors::DEFECTS,
        handover::DEFECTS,
        hooks::DEFECTS,
        hosting::DEFECTS,
        idle_actors::DEFECTS,
        jobs::DEFECTS,
        limits::DEFECTS,
        links::DEFECTS,
        movable::DEFECTS,
        moves::DEFECTS,
        planned_ends::DEFECTS,
        recovery::DEFECTS,
        schedules::DEFECTS,
        spreading::DEFECTS,
        startup::DEFECTS,
        subscriptions::DEFECTS,
        ticks::DEFECTS,
        topics::DEFECTS,
        unsaved::DEFECTS,
        write_behind::DEFECTS,
    ]
    .into_iter()
    .flatten()
}
