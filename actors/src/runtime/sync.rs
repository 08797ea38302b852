use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

/// Locks a mutex that is often contended but rarely held for more than a microsecond.
///
/// Spins for a few microseconds before blocking, because waking a thread takes longer. Ignores poisoning: the data
/// behind these mutexes is consistent between any two statements.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    for _ in 0..64 {
        match mutex.try_lock() {
            Ok(guard) => return guard,
            Err(TryLockError::Poisoned(poisoned)) => return poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                for _ in 0..16 {
                    std::hint::spin_loop();
                }
            }
        }
    }
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
