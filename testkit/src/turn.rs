//! Contexts for calling the methods of a struct grain directly.

use std::ops::Deref;
use std::time::Duration;

use gristmill::calls::Request;
use gristmill::durable::OutgoingCall;
use gristmill::generated::structure::{has_sent, name_text, test_view, timer_period, turn_of};
use gristmill::hosting::GrainState;
use gristmill::{GrainClient as _, Turn, View};

use crate::node::TestNode;

/// A turn for a unit test, which dereferences to the [`Turn`] that a change takes. It is never committed: its calls are
/// not sent, its statements do not run, and its rows are visible only through the turn itself, as in
/// `Account::LOG.get(&*turn, &key)`.
///
/// Only a hosted grain is rolled back. A method that is called directly keeps what it has changed before an error.
/// Timers do not tick and hooks do not run, so call their methods directly too.
#[derive(Debug)]
pub struct TestTurn<G>(View<G>);

impl TestNode {
    /// Creates a turn for the grain with this name, to pass to one of its changes. Calls that the method awaits go to
    /// the cluster, which may host test doubles.
    ///
    /// # Panics
    /// If the grain has a stored state that cannot be loaded.
    pub async fn turn_for<G: GrainState>(&self, name: impl Into<G::Name>) -> TestTurn<G> {
        TestTurn(self.view_for(name).await)
    }

    /// Creates a view for the grain with this name, to pass to one of its reads. It sees the rows that the cluster has
    /// stored.
    ///
    /// # Panics
    /// As for [`turn_for`](Self::turn_for).
    pub async fn view_for<G: GrainState>(&self, name: impl Into<G::Name>) -> View<G> {
        let context = self.grain_context((G::Client::KIND, name_text(&name.into())));
        test_view(&context).await.unwrap_or_else(|error| panic!("cannot load {}: {error}", context.identity()))
    }
}

impl<G> TestTurn<G> {
    /// Returns `true` if the turn has sent or scheduled a call with the same grain, method and arguments. A fallback
    /// does not count.
    #[must_use]
    pub fn has_sent(&self, call: impl OutgoingCall) -> bool {
        has_sent(self, call)
    }

    /// The period of the timer that the turn has started for an equal call, unless it has stopped it again.
    #[must_use]
    pub fn timer_period<T, E>(&self, call: Request<T, E>) -> Option<Duration> {
        timer_period(self, call)
    }
}

impl<G> Deref for TestTurn<G> {
    type Target = Turn<G>;

    fn deref(&self) -> &Turn<G> {
        turn_of(&self.0)
    }
}
