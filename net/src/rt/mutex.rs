//! Lock of the standard library that also tells a simulator when it is taken: there, another task may run first, as on another core.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};

use super::{engine, stand_aside};

/// How often [`Mutex::acquire_slow`] tries a lock before it counts as held for long.
const TRIES: u32 = 64;

/// As [`std::sync::Mutex`].
#[derive(Default)]
pub struct Mutex<T: ?Sized>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the lock and takes it, even if it is poisoned. Mark a function that returns the guard `#[track_caller]`, so that a
    /// simulator can tell its callers apart.
    #[track_caller]
    pub fn acquire(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`Mutex::acquire`], with a label that tells a simulator what the lock is taken for.
    #[track_caller]
    pub fn acquire_as(&self, label: &'static str) -> MutexGuard<'_, T> {
        self.lock_as(Some(label), std::sync::Mutex::lock)
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`Mutex::acquire_as`], for a lock whose holder may be waiting for a disk: a long wait [stands aside](stand_aside). Not for
    /// use in a waker, which the runtime may call while it cannot hand over its tasks.
    #[track_caller]
    pub fn acquire_slow(&self, label: Option<&'static str>) -> MutexGuard<'_, T> {
        let locked = self.lock_as(label, |mutex| {
            for _ in 0..TRIES {
                match mutex.try_lock() {
                    Ok(guard) => return Ok(guard),
                    Err(TryLockError::Poisoned(poisoned)) => return Err(poisoned),
                    Err(TryLockError::WouldBlock) => std::thread::yield_now(),
                }
            }
            stand_aside(|| mutex.lock())
        });
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`Mutex::acquire`], but reports poisoning.
    ///
    /// # Errors
    /// As [`std::sync::Mutex::lock`]: a thread panicked while it held the lock.
    #[track_caller]
    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        self.lock_as(None, std::sync::Mutex::lock)
    }

    #[track_caller]
    fn lock_as<'a>(
        &'a self,
        label: Option<&'static str>,
        lock: impl FnOnce(&'a std::sync::Mutex<T>) -> LockResult<std::sync::MutexGuard<'a, T>>,
    ) -> LockResult<MutexGuard<'a, T>> {
        let told = Told::of_this_thread();
        if let Some(engine) = &told.0 {
            engine.before_acquisition(engine::Acquisition {
                type_name: std::any::type_name::<T>(),
                label,
                site: Location::caller(),
                mutex: std::ptr::from_ref(self).addr(),
            });
            engine.after_lock();
        }
        match lock(&self.0) {
            Ok(guard) => Ok(MutexGuard { guard, _told: told }),
            Err(poisoned) => Err(PoisonError::new(MutexGuard {
                guard: poisoned.into_inner(),
                _told: told,
            })),
        }
    }

    /// Takes the lock if it is free.
    ///
    /// # Errors
    /// As [`std::sync::Mutex::try_lock`].
    pub fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        let guard = |guard| {
            let told = Told::of_this_thread();
            if let Some(engine) = &told.0 {
                engine.after_lock();
            }
            MutexGuard { guard, _told: told }
        };
        match self.0.try_lock() {
            Ok(locked) => Ok(guard(locked)),
            Err(TryLockError::WouldBlock) => Err(TryLockError::WouldBlock),
            Err(TryLockError::Poisoned(poisoned)) => {
                Err(TryLockError::Poisoned(PoisonError::new(guard(poisoned.into_inner()))))
            }
        }
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// As [`std::sync::MutexGuard`].
#[must_use = "if unused the Mutex will immediately unlock"]
pub struct MutexGuard<'a, T: ?Sized> {
    // Dropped first.
    guard: std::sync::MutexGuard<'a, T>,
    _told: Told,
}

impl<T: ?Sized> Deref for MutexGuard<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T: ?Sized> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for MutexGuard<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guard.fmt(f)
    }
}

/// The engine that was told of the lock, and has to know when it is free.
struct Told(Option<std::sync::Arc<dyn engine::Engine>>);

impl Told {
    /// The engine of this thread, if it suspends tasks at locks.
    fn of_this_thread() -> Self {
        let suspends = engine::with(|engine| engine.is_some_and(|engine| engine.suspends_tasks()));
        // Not within `with`: other tasks use the engine meanwhile.
        Self(if suspends { engine::current() } else { None })
    }
}

impl Drop for Told {
    fn drop(&mut self) {
        if let Some(engine) = &self.0 {
            engine.after_unlock();
        }
    }
}
