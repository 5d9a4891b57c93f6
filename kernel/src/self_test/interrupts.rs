//! Tests that a core gets an inter-processor interrupt, and the interrupts of EL2's timer and the virtual timer.
//!
//! A busy core would notice flags and deadlines without any interrupt, so the handlers themselves report to the probe.
//!
//! **Lock order.** The probe's lock is taken last.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::service::diagnostics::CheckState;
use el2_hyp::arch::timer::{ENABLE, VirtualTimer};
use el2_hyp::host::{Host, HostInterrupt};
use el2_hyp::lock::Mutex;

use super::{failed, nanoseconds, running, skipped};
use crate::cores;
use crate::time::{self, Ticks};

const ROUNDS: u64 = 16;
/// How far ahead EL2's timer is set.
const TIMER_US: u64 = 1_000;
/// A round fails after this many steps, which take at least 5 s. Steps are counted rather than time, since an emulated
/// board may be stopped as a whole.
const MAX_STEPS: u32 = 10_000;
/// How often the interrupt controller is asked for the interrupt of a virtual timer that is due already.
const VIRTUAL_TIMER_POLLS: usize = 1_000;

/// What a round waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Interrupt { sent_at: Ticks },
    Timer { due: Ticks },
    VirtualTimer,
    Passed,
}

#[derive(Clone, Copy)]
struct Round {
    core: u8,
    stage: Stage,
    interrupt_latency: Ticks,
    timer_latency: Ticks,
}

/// What the core under test shares with the housekeeping core. All cores read it often, so it has its own cache line.
#[repr(align(128))]
pub struct CoreProbe {
    /// Keeps the cores from taking the lock while there is no round.
    is_active: AtomicBool,
    round: Mutex<Option<Round>>,
}

impl CoreProbe {
    pub(crate) const fn new() -> Self {
        Self {
            is_active: AtomicBool::new(false),
            round: Mutex::new(None),
        }
    }

    /// Whether a core is being tested. The other methods do nothing otherwise, but cost more.
    #[inline(always)]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Reports that the calling core has taken an inter-processor interrupt.
    #[cold]
    #[inline(never)]
    pub fn note_kick(&self, core: u8) {
        self.with_round(core, |round| {
            if let Stage::Interrupt { sent_at } = round.stage {
                round.interrupt_latency = time::now().since(sent_at);
                let due = time::after_us(TIMER_US);
                round.stage = Stage::Timer { due };
                cores::reschedule(core.into());
            }
        });
    }

    /// Reports that the calling core has taken the interrupt of EL2's timer.
    #[cold]
    #[inline(never)]
    pub fn note_timer(&self, core: u8) {
        self.with_round(core, |round| match round.stage {
            Stage::Timer { due } if due <= time::now() => {
                round.timer_latency = time::now().since(due);
                round.stage = Stage::VirtualTimer;
            }
            _ => {}
        });
    }

    /// When that core's EL2 timer has to fire.
    #[cold]
    #[inline(never)]
    pub(crate) fn next_due(&self, core: u8) -> Ticks {
        match self.with_round(core, |round| round.stage) {
            Some(Stage::Timer { due }) => due,
            _ => Ticks::NEVER,
        }
    }

    /// Tests the calling core's virtual timer, whose interrupt is `intid`, if that is next. No vCPU may be loaded.
    pub(crate) fn test_virtual_timer(&self, host: &impl Host, intid: u32) {
        if self.with_round(host.core(), |round| round.stage) != Some(Stage::VirtualTimer) {
            return;
        }
        let expired = VirtualTimer {
            control: ENABLE,
            compare: 0,
        };
        expired.load(0);
        let has_fired =
            (0..VIRTUAL_TIMER_POLLS).any(|_| host.interrupt() == HostInterrupt::VirtualTimer);
        VirtualTimer::unload();
        if has_fired {
            host.deactivate(intid);
            self.with_round(host.core(), |round| round.stage = Stage::Passed);
        }
    }

    fn with_round<T>(&self, core: u8, action: impl FnOnce(&mut Round) -> T) -> Option<T> {
        let mut round = self.round.lock();
        round.as_mut().filter(|it| it.core == core).map(action)
    }

    fn set(&self, round: Option<Round>) {
        *self.round.lock() = round;
        // Sending an interrupt and acknowledging it each have a barrier, so its handler sees this.
        self.is_active.store(round.is_some(), Ordering::Relaxed);
    }
}

pub struct CoreCheck {
    core: u8,
    rounds: u64,
    steps: u32,
    best_interrupt: Ticks,
    best_timer: Ticks,
}

impl CoreCheck {
    pub fn new(core: u8) -> Self {
        Self {
            core,
            rounds: 0,
            steps: 0,
            best_interrupt: Ticks::NEVER,
            best_timer: Ticks::NEVER,
        }
    }

    pub fn step(&mut self, host: &impl Host, probe: &CoreProbe) -> CheckState {
        if usize::from(self.core) >= cores::online() {
            return skipped(&"the board has no such core");
        }
        self.steps += 1;
        match probe.with_round(self.core, |round| *round) {
            None if self.rounds == ROUNDS => {
                return CheckState::Core {
                    interrupt_ns: nanoseconds(self.best_interrupt),
                    timer_ns: nanoseconds(self.best_timer),
                };
            }
            None => {
                let sent_at = time::now();
                probe.set(Some(Round {
                    core: self.core,
                    stage: Stage::Interrupt { sent_at },
                    interrupt_latency: Ticks::NEVER,
                    timer_latency: Ticks::NEVER,
                }));
                host.kick(self.core);
            }
            Some(round) if round.stage == Stage::Passed => {
                probe.set(None);
                self.best_interrupt = self.best_interrupt.min(round.interrupt_latency);
                self.best_timer = self.best_timer.min(round.timer_latency);
                (self.rounds, self.steps) = (self.rounds + 1, 0);
            }
            Some(round) if self.steps >= MAX_STEPS => {
                probe.set(None);
                return failed(&match round.stage {
                    Stage::Interrupt { .. } => "it gets no inter-processor interrupt",
                    Stage::Timer { .. } => "it gets no interrupt from the hypervisor's timer",
                    _ => "it gets no interrupt from the guests' timer",
                });
            }
            Some(_) => {}
        }
        running(self.rounds, ROUNDS)
    }
}
