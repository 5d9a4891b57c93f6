//! A [`System`] with one core, made of the test process's memory.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::{Arguments, Write as _};

use el2_hyp::addr::{BLOCK_2M, Pa};
use el2_hyp::arch::model;

use super::heap::{BoardHeap, Scope};
use crate::console::RemoteLog;
use crate::frame_pool::FramePool;
use crate::system::{AlertKind, QuiescenceCounters, System};
use crate::time;

/// The operating system backs only the pages that a test touches.
const RAM_BYTES: u64 = 256 << 20;

thread_local! {
    static CURRENT: Cell<Option<&'static Machine>> = const { Cell::new(None) };
    /// The RAM of this thread's machines, which is freed when the test ends.
    static RAM: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static LOGS_TO_STDERR: Cell<bool> = const { Cell::new(false) };
    static RANDOM: Cell<u64> = const { Cell::new(1) };
}

#[derive(Default)]
pub struct Machine {
    name: String,
    frames: FramePool,
    quiescence: QuiescenceCounters,
    pub heap: Option<&'static BoardHeap>,
    pub log: RefCell<String>,
    /// Called instead of an inter-processor interrupt.
    pub on_reschedule: OnceCell<Box<dyn Fn()>>,
    /// Where a whole board keeps its alerts for `hearth status`.
    pub remote_log: OnceCell<&'static RemoteLog>,
}

impl Machine {
    /// `name` prefixes the log lines in the output of a failed test.
    pub fn new(name: &str) -> &'static Self {
        let machine = Box::leak(Box::new(Self {
            name: name.into(),
            heap: BoardHeap::if_enabled(),
            ..Self::default()
        }));
        let mut ram = vec![0_u8; (RAM_BYTES + BLOCK_2M) as usize];
        let start = (ram.as_mut_ptr() as u64).next_multiple_of(BLOCK_2M);
        RAM.with_borrow_mut(|all| all.push(ram));
        // SAFETY: the range lies in `ram`, which is not accessed otherwise, and the machine cannot leave this thread.
        unsafe { machine.frames.add(start..start + RAM_BYTES) };
        machine
    }

    /// Makes the library use this machine.
    pub fn select(&'static self) {
        CURRENT.set(Some(self));
    }

    pub fn current() -> &'static Self {
        let machine = CURRENT.get().unwrap_or_else(|| Self::new("board"));
        machine.select();
        machine
    }
}

// SAFETY: a board selects its own machine before it runs, and has one core.
unsafe impl System for Machine {
    fn frames() -> &'static FramePool {
        &Self::current().frames
    }

    unsafe fn add_to_heap(_: Pa, bytes: usize) {
        // The process's own heap grows by itself.
        if let Some(heap) = Self::current().heap {
            heap.grow(bytes);
        }
    }

    fn online_cores() -> usize {
        1
    }

    fn reschedule(_: usize) {
        if let Some(reschedule) = Self::current().on_reschedule.get() {
            reschedule();
        }
    }

    fn quiescence() -> &'static QuiescenceCounters {
        &Self::current().quiescence
    }

    /// Knuth's linear congruential generator, so that every run of a test is the same.
    fn fill_random(bytes: &mut [u8]) {
        bytes.fill_with(|| {
            RANDOM.set(
                RANDOM
                    .get()
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1),
            );
            RANDOM.get().to_be_bytes()[0]
        });
    }

    fn log(message: Arguments<'_>) {
        let (machine, _host) = (Self::current(), Scope::enter(None));
        let line = format!("{:>9} {}: {message}", time::now_micros().0, machine.name);
        match LOGS_TO_STDERR.get() {
            true => eprintln!("{line}"),
            false => println!("{line}"),
        }
        writeln!(machine.log.borrow_mut(), "{message}").unwrap();
    }

    fn keep_alert(kind: AlertKind, message: Arguments<'_>) {
        Self::log(format_args!("alert {kind:?}: {message}"));
        if let Some(log) = Self::current().remote_log.get() {
            log.raise(kind, message);
        }
    }
}

crate::bind_system!(Machine);

/// Everything that the current machine has logged.
pub fn log() -> String {
    Machine::current().log.borrow().clone()
}

/// Keeps the logs of this thread's machines off standard output.
pub fn log_to_stderr() {
    LOGS_TO_STDERR.set(true);
}

/// Advances the virtual clock.
pub fn advance_us(microseconds: u64) {
    model::pass(time::ticks(microseconds).0);
}
