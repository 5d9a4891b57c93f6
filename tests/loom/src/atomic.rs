//! `core::sync::atomic` on top of loom, with four additions.
//!
//! - Constructors are `const`. Loom's atomic is created at the first use, which must precede the model's threads.
//! - Loom treats `SeqCst` accesses as acquire and release, and so reports correct code. On Armv8 they are LDAR and
//!   STLR, and an LDAR never overtakes an earlier STLR. A fence between such a store and such a load stands for that.
//! - Loom lets a store slip between the halves of a read-modify-write. So a store is a swap that acquires nothing.
//! - One call site can be [weakened](weaken): its access becomes `Relaxed`, or its fence is left out.

// Which type needs which operation is up to the shipped files.
#![allow(dead_code)]

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::{fmt, ptr};

pub use std::sync::atomic::Ordering;

/// Where a shipped file has an access or a fence.
pub type Site = &'static Location<'static>;

// All threads of a model run on one thread of the system.
thread_local! {
    static WEAKENED: Cell<Option<Site>> = const { Cell::new(None) };
    static SITES: RefCell<BTreeSet<Site>> = const { RefCell::new(BTreeSet::new()) };
}

loom::thread_local! {
    /// The model's thread has made a `SeqCst` store, and no fence since.
    static HAS_STORED: Cell<bool> = Cell::new(false);
}

/// Weakens one site from now on, or none.
pub fn weaken(site: Option<Site>) {
    WEAKENED.set(site);
}

/// The sites that were met since the last call, and are not `Relaxed`.
pub fn take_sites() -> BTreeSet<Site> {
    SITES.take()
}

/// The ordering that the caller gets.
#[track_caller]
fn effective(order: Ordering) -> Ordering {
    let site = Location::caller();
    if order != Relaxed && site.file().contains("../") {
        SITES.with_borrow_mut(|sites| sites.insert(site));
    }
    match WEAKENED.get() == Some(site) {
        true => Relaxed,
        false => order,
    }
}

#[track_caller]
fn loading(order: Ordering) -> Ordering {
    let order = effective(order);
    if order == SeqCst && HAS_STORED.with(Cell::take) {
        loom::sync::atomic::fence(SeqCst);
    }
    order
}

#[track_caller]
fn storing(order: Ordering) -> Ordering {
    let order = effective(order);
    if order == SeqCst {
        HAS_STORED.with(|it| it.set(true));
    }
    order
}

#[track_caller]
fn updating(order: Ordering) -> Ordering {
    loading(order);
    storing(order)
}

#[track_caller]
pub fn fence(order: Ordering) {
    if effective(order) != Relaxed {
        loom::sync::atomic::fence(order);
    }
}

macro_rules! atomic {
    ($name:ident, $value:ty $(, $update:ident)*) => {
        pub struct $name($value, OnceCell<loom::sync::atomic::$name>);

        // SAFETY: all threads of a model run on one thread of the system.
        unsafe impl Sync for $name {}

        impl $name {
            pub const fn new(value: $value) -> Self {
                Self(value, OnceCell::new())
            }

            fn get(&self) -> &loom::sync::atomic::$name {
                self.1.get_or_init(|| loom::sync::atomic::$name::new(self.0))
            }

            #[track_caller]
            pub fn load(&self, order: Ordering) -> $value {
                self.get().load(loading(order))
            }

            #[track_caller]
            pub fn store(&self, value: $value, order: Ordering) {
                let order = match storing(order) {
                    Relaxed => Relaxed,
                    _ => Ordering::Release,
                };
                self.get().swap(value, order);
            }

            #[track_caller]
            pub fn compare_exchange(
                &self,
                old: $value,
                new: $value,
                success: Ordering,
                failure: Ordering,
            ) -> Result<$value, $value> {
                self.get().compare_exchange(old, new, updating(success), failure)
            }

            #[track_caller]
            pub fn try_update(
                &self,
                success: Ordering,
                failure: Ordering,
                change: impl FnMut($value) -> Option<$value>,
            ) -> Result<$value, $value> {
                self.get().fetch_update(updating(success), failure, change)
            }

            #[track_caller]
            pub fn update(&self, success: Ordering, failure: Ordering, change: impl Fn($value) -> $value) {
                let _ = self.try_update(success, failure, |value| Some(change(value)));
            }

            $(#[track_caller]
            pub fn $update(&self, value: $value, order: Ordering) -> $value {
                self.get().$update(value, updating(order))
            })*
        }

        impl From<$value> for $name {
            fn from(value: $value) -> Self {
                Self::new(value)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    };
}

atomic!(AtomicBool, bool, swap);
atomic!(AtomicU8, u8, fetch_or);
atomic!(AtomicU16, u16, swap, fetch_or);
atomic!(AtomicU32, u32);
atomic!(
    AtomicU64, u64, swap, fetch_or, fetch_and, fetch_add, fetch_min, fetch_max
);
atomic!(AtomicUsize, usize, swap);

pub struct AtomicPtr<T>(AtomicUsize, PhantomData<fn() -> T>);

impl<T> AtomicPtr<T> {
    pub const fn new(null: *mut T) -> Self {
        assert!(null.is_null());
        Self(AtomicUsize::new(0), PhantomData)
    }

    #[track_caller]
    pub fn load(&self, order: Ordering) -> *mut T {
        ptr::with_exposed_provenance_mut(self.0.load(order))
    }

    #[track_caller]
    pub fn swap(&self, value: *mut T, order: Ordering) -> *mut T {
        ptr::with_exposed_provenance_mut(self.0.swap(value.expose_provenance(), order))
    }
}
