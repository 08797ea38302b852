use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

/// Locks a mutex that is often contended, and nearly always free again within a microsecond. Tries for some
/// microseconds before the thread sleeps, since to be woken takes longer. What these mutexes hold is consistent between
/// any two statements, so that a panic under them does no harm.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    for _ in 0..64 {
        match mutex.try_lock() {
            Ok(guard) => return guard,
            Err(TryLockError::Poisoned(poisoned)) => return poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => (0..16).for_each(|_| std::hint::spin_loop()),
        }
    }
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
