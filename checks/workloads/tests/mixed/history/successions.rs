//! What each activation of a movable grain has passed on to the next.

use super::{Activation, History};
use crate::change::Grain;
use crate::grains::movable::Opened;
use crate::recorder::{Moment, Observed};

/// An activation with its run of `on_activate`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stay<'a> {
    pub(crate) activation: &'a Activation,
    pub(crate) opened: &'a Observed<Opened>,
}

/// Two consecutive stays of a grain.
pub(crate) struct Succession<'a> {
    pub(crate) old: Stay<'a>,
    pub(crate) new: Stay<'a>,
}

impl History {
    /// A rival in a second cluster succeeds no activation if the existing one remains.
    pub(crate) fn successions(&self) -> Vec<Succession<'_>> {
        let is_aside = |it: &Activation| self.is_late_rival(it) || self.is_forgotten_rival(it);
        let mut successions = Vec::new();
        for grain in Grain::MOVABLE {
            let activations = self.activations.iter().filter(|it| it.grain == grain && !is_aside(it));
            let mut stays: Vec<_> = activations.filter_map(|activation| self.stay(activation)).collect();
            stays.sort_by_key(|stay| stay.opened.at);
            successions.extend(stays.windows(2).map(|pair| Succession { old: pair[0], new: pair[1] }));
        }
        successions
    }

    /// When an activation has run `on_activate`, if that was before it began.
    pub(crate) fn start_of(&self, activation: &Activation) -> Moment {
        self.stay(activation).map_or(activation.began, |stay| stay.opened.at.min(activation.began))
    }

    /// The runs of `on_activate` that have found the state of an activation.
    pub(super) fn arrivals_from(&self, activation: &Activation) -> impl Iterator<Item = &Observed<Opened>> {
        let number = self.stay(activation).map(|stay| stay.opened.number);
        self.observed::<Opened>().filter(move |opened| number.is_some() && opened.found.opening == number)
    }

    /// The hook precedes the start of the activation, unless it waits for work. `None` if it has never run.
    fn stay<'a>(&'a self, activation: &'a Activation) -> Option<Stay<'a>> {
        let Activation { grain, process, began, .. } = *activation;
        let mut own = self.observed::<Opened>().filter(|it| it.grain == grain && it.process == Some(process));
        let opened = own.rfind(|opened| opened.at < began || activation.contains(opened.at))?;
        let mut others = self.activations.iter().filter(|it| it.grain == grain && it.process == process);
        let is_of_another = others.any(|other| other.began < began && other.ended > Some(opened.at));
        (!is_of_another).then_some(Stay { activation, opened })
    }
}

impl Succession<'_> {
    pub(crate) fn is_reset(&self) -> bool {
        self.new.opened.found.opening.is_none()
    }
}
