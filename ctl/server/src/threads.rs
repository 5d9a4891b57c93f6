//! Starting threads, and locking what they share.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::limits::STACK_BYTES;

/// Locks a mutex even if a thread has panicked with it, so that one failed request does not fail all later ones.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a thread whose stack is large enough for the client library.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let builder = std::thread::Builder::new().name(name.into());
    builder.stack_size(STACK_BYTES).spawn(work).map(drop)
}
