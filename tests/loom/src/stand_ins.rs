//! What the shipped files need of the modules that are not compiled here.

pub mod relax {
    pub trait RelaxStrategy {
        fn relax();
    }
}

pub mod lock {
    use std::cell::{Cell, OnceCell};

    /// Loom's lock is created at the first use, as its atomics are.
    pub struct Mutex<T>(Cell<Option<T>>, OnceCell<loom::sync::Mutex<T>>);

    impl<T> Mutex<T> {
        pub const fn new(value: T) -> Self {
            Self(Cell::new(Some(value)), OnceCell::new())
        }

        pub fn lock(&self) -> loom::sync::MutexGuard<'_, T> {
            let create = || loom::sync::Mutex::new(self.0.take().unwrap());
            self.1.get_or_init(create).lock().unwrap()
        }
    }

    pub struct Yield;

    impl super::relax::RelaxStrategy for Yield {
        fn relax() {
            loom::thread::yield_now();
        }
    }
}

pub mod cores {
    use crate::core_state::CoreState;

    pub const HOUSEKEEPING_CORE: usize = 0;

    loom::lazy_static! {
        pub static ref HOUSEKEEPER: CoreState = CoreState::new();
    }

    pub fn reschedule(core: usize) {
        assert_eq!(core, HOUSEKEEPING_CORE);
        HOUSEKEEPER.request_reschedule();
    }
}

pub mod limits {
    pub const MAX_BOARD_GUESTS: usize = 1;
    pub const MAX_CORES: usize = 2;
}

pub mod machine {
    pub const VIRTIO_SLOTS: u8 = 2;
}

pub mod guests {
    #[derive(Clone, Copy)]
    pub struct DeviceAddress {
        pub guest: usize,
        pub device: usize,
    }
}

pub mod frame {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Mac(u64);

    impl Mac {
        pub const fn number(self) -> u64 {
            self.0
        }

        pub const fn from_number(number: u64) -> Self {
            Self(number << 16 >> 16)
        }
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Vlan(u16);

    impl Vlan {
        pub const NONE: Self = Self(0);

        pub const fn key(self) -> u16 {
            self.0
        }

        pub const fn from_key(key: u16) -> Self {
            Self(key)
        }
    }
}

pub mod sched {
    pub struct EntityId(pub u16);
}

pub mod time {
    use crate::atomic::{AtomicU64, Ordering};
    pub use crate::gate::Ticks;

    pub const AT_ONCE: Ticks = Ticks(0);

    /// Every deadline has passed by the time that it is checked.
    pub fn now() -> Ticks {
        Ticks(Ticks::NEVER.0 - 1)
    }

    pub fn after_us(microseconds: u64) -> Ticks {
        Ticks(microseconds)
    }

    pub struct AtomicTicks(AtomicU64);

    impl AtomicTicks {
        pub const fn new(value: Ticks) -> Self {
            Self(AtomicU64::new(value.0))
        }

        #[track_caller]
        pub fn load(&self, order: Ordering) -> Ticks {
            Ticks(self.0.load(order))
        }

        #[track_caller]
        pub fn store(&self, value: Ticks, order: Ordering) {
            self.0.store(value.0, order);
        }

        #[track_caller]
        pub fn swap(&self, value: Ticks, order: Ordering) -> Ticks {
            Ticks(self.0.swap(value.0, order))
        }

        #[track_caller]
        pub fn fetch_min(&self, value: Ticks, order: Ordering) -> Ticks {
            Ticks(self.0.fetch_min(value.0, order))
        }
    }
}

pub mod feature {
    pub const INDIRECT_DESC: u64 = 1 << 28;
    pub const EVENT_IDX: u64 = 1 << 29;
}

/// Only a queue's record asks the transport, and no model makes one.
pub mod transport {
    use crate::device::virtio::queue::Layout;

    pub enum Transport<const QUEUES: usize> {}

    impl<const QUEUES: usize> Transport<QUEUES> {
        pub fn layout(&self, _: u16) -> Option<Layout> {
            match *self {}
        }

        pub fn is_running(&self) -> bool {
            match *self {}
        }

        pub fn features(&self) -> u64 {
            match *self {}
        }
    }
}

/// A guest's RAM as 16-bit atomics. The real one makes its atomics from addresses, which loom cannot follow.
pub mod memory {
    use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

    use crate::addr::Ipa;
    use crate::atomic::AtomicU16;

    const WORDS: usize = 32;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct OutOfRange;

    pub struct GuestMemory([AtomicU16; WORDS]);

    impl GuestMemory {
        pub fn zeroed() -> Self {
            let words = [const { AtomicU16::new(0) }; WORDS];
            words.iter().for_each(|word| word.store(0, Relaxed));
            Self(words)
        }

        pub fn word(&self, at: Ipa) -> &AtomicU16 {
            &self.0[at.0 as usize / 2]
        }

        pub fn contains(&self, at: Ipa, length: u64) -> bool {
            at.0 + length <= 2 * WORDS as u64
        }

        pub fn load_u16(&self, at: Ipa) -> Result<u16, OutOfRange> {
            Ok(self.word(at).load(Relaxed))
        }

        #[track_caller]
        pub fn load_u16_acquire(&self, at: Ipa) -> Result<u16, OutOfRange> {
            Ok(self.word(at).load(Acquire))
        }

        pub fn store_u16(&self, at: Ipa, value: u16) -> Result<(), OutOfRange> {
            self.word(at).store(value, Relaxed);
            Ok(())
        }

        #[track_caller]
        pub fn store_u16_release(&self, at: Ipa, value: u16) -> Result<(), OutOfRange> {
            self.word(at).store(value, Release);
            Ok(())
        }

        pub fn store_u32(&self, at: Ipa, value: u32) -> Result<(), OutOfRange> {
            self.store_u16(at, value as u16)?;
            self.store_u16(Ipa(at.0 + 2), (value >> 16) as u16)
        }

        pub fn read(&self, from: Ipa, to: &mut [u8]) -> Result<(), OutOfRange> {
            for (bytes, at) in to.as_chunks_mut().0.iter_mut().zip((from.0..).step_by(2)) {
                *bytes = self.load_u16(Ipa(at))?.to_le_bytes();
            }
            Ok(())
        }

        pub fn write(&self, _: Ipa, _: &[u8]) -> Result<(), OutOfRange> {
            unreachable!("no model writes to a buffer")
        }

        pub fn copy_to(&self, _: Ipa, _: &Self, _: Ipa, _: usize) -> Result<(), OutOfRange> {
            unreachable!("no model copies a buffer")
        }

        /// There is none, so a queue takes its general path.
        pub fn window<const N: u64>(&self, _: Ipa, _: u64) -> Option<window::Window<'_, N>> {
            None
        }
    }

    pub mod window {
        use std::convert::Infallible;

        use super::OutOfRange;

        pub struct Window<'a, const N: u64>(&'a Infallible);

        impl<const N: u64> Window<'_, N> {
            pub fn load_u64_pair(&self, _: u64) -> Result<[u64; 2], OutOfRange> {
                match *self.0 {}
            }

            pub fn store_u32_pair(&self, _: u64, _: [u32; 2]) -> Result<(), OutOfRange> {
                match *self.0 {}
            }

            pub fn store_u16_release(&self, _: u64, _: u16) -> Result<(), OutOfRange> {
                match *self.0 {}
            }
        }
    }
}
