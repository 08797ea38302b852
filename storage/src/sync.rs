use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning: the data under the mutexes of this crate is consistent between any two statements.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
