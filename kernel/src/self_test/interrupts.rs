//! Tests that a core gets an inter-processor interrupt, and the interrupts of EL2's timer and the virtual timer.
//!
//! A busy core would notice flags and deadlines without any interrupt, so the handlers themselves report to the probe.
//!
//! **Lock order.** The probe's lock is taken last.

use core::sync::atomic::Ordering;

use cluster_proto::service::diagnostics::CheckState;
use el2_hyp::arch::timer::{ENABLE, VirtualTimer};
use el2_hyp::host::{Host, HostInterrupt};
use el2_hyp::lock::Mutex;

use super::{failed, nanoseconds, running, skipped};
use crate::board::CoreState;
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
    state: &'static CoreState,
    stage: Stage,
    interrupt_latency: Ticks,
    timer_latency: Ticks,
}

/// What the core under test shares with the housekeeping core. A core calls it only while it
/// [is under test](CoreState::is_under_test).
pub struct CoreProbe {
    round: Mutex<Option<Round>>,
}

impl CoreProbe {
    pub(crate) const fn new() -> Self {
        Self {
            round: Mutex::new(None),
        }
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
                round.state.test_deadline.store(due, Ordering::Relaxed);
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
                round
                    .state
                    .test_deadline
                    .store(Ticks::NEVER, Ordering::Relaxed);
            }
            _ => {}
        });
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

    fn start(&self, round: Round) {
        *self.round.lock() = Some(round);
        // Sending an interrupt and acknowledging it each have a barrier, so its handler sees this.
        round.state.is_under_test.store(true, Ordering::Relaxed);
    }

    fn end(&self) {
        if let Some(Round { state, .. }) = self.round.lock().take() {
            state.is_under_test.store(false, Ordering::Relaxed);
            state.test_deadline.store(Ticks::NEVER, Ordering::Relaxed);
        }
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

    pub fn step(
        &mut self,
        host: &impl Host,
        probe: &CoreProbe,
        states: &'static [CoreState],
    ) -> CheckState {
        if usize::from(self.core) >= cores::online().min(states.len()) {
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
                probe.start(Round {
                    core: self.core,
                    state: &states[usize::from(self.core)],
                    stage: Stage::Interrupt { sent_at },
                    interrupt_latency: Ticks::NEVER,
                    timer_latency: Ticks::NEVER,
                });
                host.kick(self.core);
            }
            Some(round) if round.stage == Stage::Passed => {
                probe.end();
                self.best_interrupt = self.best_interrupt.min(round.interrupt_latency);
                self.best_timer = self.best_timer.min(round.timer_latency);
                (self.rounds, self.steps) = (self.rounds + 1, 0);
            }
            Some(round) if self.steps >= MAX_STEPS => {
                probe.end();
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
