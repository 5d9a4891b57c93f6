//! Checks the hardware beside running guests, one check at a time. `docs/internals/self-test.md` has the methods.
//!
//! This file starts, paces and cancels checks, and each other file is one of them. All but the [`CoreProbe`] runs on
//! the housekeeping core, in the agent's turns.

mod cipher;
mod disk;
mod guest;
mod interrupts;
mod link;
mod ram;

use alloc::boxed::Box;
use core::fmt::{Display, Write as _};

use cluster_proto::ids::{BoardId, Micros, Span};
use cluster_proto::service::diagnostics::{Check, CheckState, Text};

use crate::board::CoreState;
use crate::guests::GuestHost;
use crate::info;
use crate::pool::BoardPool;
use crate::time::{self, Ticks, now_micros};
use cipher::CipherCheck;
use disk::DiskCheck;
use guest::GuestCheck;
pub use guest::{GUEST_BATCH, GUEST_RESULTS};
use interrupts::CoreCheck;
pub use interrupts::CoreProbe;
use link::LinkCheck;
use ram::RamCheck;

/// The longest step, and the pause after it in which the core's vCPUs run.
const STEP: Span = Span(500);
/// A check is cancelled when its tool has not asked for this long.
const TOOL_TIMEOUT: Span = Span::millis(3_000);

/// The parts of the board that checks use.
pub(crate) struct TestContext<'a, H> {
    pub host: &'a H,
    pub pool: &'a BoardPool,
    pub probe: &'a CoreProbe,
    pub cores: &'static [CoreState],
    /// See [`BoardInfo::test_guest`](crate::agent::BoardInfo::test_guest).
    pub guest_kernel: &'static [u8],
}

/// The running check, or the result of the last one.
pub(crate) struct SelfTest(Option<Box<Run>>);

struct Run {
    id: u64,
    check: ActiveCheck,
    state: CheckState,
    next_step_at: Micros,
    cancel_at: Micros,
    is_cancelled: bool,
    is_result_sent: bool,
}

enum ActiveCheck {
    Ram(RamCheck),
    Core(CoreCheck),
    Guest(GuestCheck),
    Disk(DiskCheck),
    Link(LinkCheck),
    Cipher(CipherCheck),
}

impl Run {
    fn new(id: u64, check: Check) -> Self {
        // If the check crashes the board, this is the last line of its log.
        info!("self-test: {check:?}");
        Self {
            id,
            check: match check {
                Check::Memory {} => ActiveCheck::Ram(RamCheck::new()),
                Check::Core { core } => ActiveCheck::Core(CoreCheck::new(core)),
                Check::Guest {} => ActiveCheck::Guest(GuestCheck::default()),
                Check::Dma {} => ActiveCheck::Disk(DiskCheck::of_dma(id)),
                Check::Disk {} => ActiveCheck::Disk(DiskCheck::of_speed(id)),
                Check::Link { peer } => ActiveCheck::Link(LinkCheck::new(peer)),
                Check::Cipher {} => ActiveCheck::Cipher(CipherCheck::default()),
            },
            state: CheckState::Running { percent: 0 },
            next_step_at: now_micros(),
            cancel_at: now_micros(),
            is_cancelled: false,
            is_result_sent: false,
        }
    }

    fn is_running(&self) -> bool {
        matches!(self.state, CheckState::Running { .. })
    }

    /// Whether another check has to wait for this one to end, or for its tool to fetch the result.
    fn blocks_others(&self) -> bool {
        self.is_running() || !self.is_result_sent && now_micros() < self.cancel_at
    }
}

impl SelfTest {
    pub const IDLE: Self = Self(None);

    /// Starts a check unless it is known by `id` already, and returns its state.
    pub fn request(&mut self, id: u64, check: Check) -> CheckState {
        let run = match &mut self.0 {
            Some(run) if run.id == id && !run.is_cancelled => run,
            Some(run) if run.blocks_others() => return CheckState::Busy {},
            free => free.insert(Box::new(Run::new(id, check))),
        };
        run.cancel_at = now_micros().after(TOOL_TIMEOUT);
        run.is_result_sent = !run.is_running();
        run.state.clone()
    }

    /// When [`poll`](Self::poll) is due; `None` unless a check is running.
    #[inline]
    pub fn deadline(&self) -> Option<Micros> {
        let run = self.0.as_ref().filter(|it| it.is_running())?;
        Some(run.next_step_at)
    }

    /// Whether [`poll`](Self::poll) is also due whenever the pool completes a request, since those are being timed.
    pub fn awaits_pool(&self) -> bool {
        let run = self.0.as_ref();
        run.is_some_and(|it| it.is_running() && matches!(it.check, ActiveCheck::Disk(_)))
    }

    /// Takes a step if one is due.
    pub fn poll(&mut self, context: &TestContext<'_, impl GuestHost>) {
        let is_due = self.awaits_pool() || self.deadline().is_some_and(|it| it <= now_micros());
        let Some(run) = self.0.as_mut().filter(|_| is_due) else {
            return;
        };
        run.is_cancelled |= run.cancel_at <= now_micros();
        run.state = match &mut run.check {
            // These hold something that they have to give back, so they end by themselves.
            ActiveCheck::Disk(check) => check.step(context.pool, run.is_cancelled),
            ActiveCheck::Guest(check) => check.step(context.host, context.guest_kernel),
            ActiveCheck::Core(check) => check.step(context.host, context.probe, context.cores),
            _ if run.is_cancelled => cancelled(),
            ActiveCheck::Ram(check) => check.step(),
            ActiveCheck::Link(check) => check.step(),
            ActiveCheck::Cipher(check) => check.step(),
        };
        if let CheckState::Failed { reason } = &run.state {
            info!("self-test: {reason}");
        }
        run.next_step_at = now_micros().after(STEP);
    }

    /// The peer and the token of an echo request that the caller has to send now.
    pub fn take_echo_request(&mut self) -> Option<(BoardId, u64)> {
        self.link()?.take_request()
    }

    /// Counts an echo that has come back.
    pub fn note_echo(&mut self, peer: BoardId, token: u64) {
        if let Some(link) = self.link() {
            link.note_echo(peer, token);
        }
    }

    fn link(&mut self) -> Option<&mut LinkCheck> {
        match &mut self.0.as_mut()?.check {
            ActiveCheck::Link(link) => Some(link),
            _ => None,
        }
    }
}

/// Formats a phrase for the tool. What does not fit is left out.
pub(crate) fn text(phrase: &dyn Display) -> Text {
    let mut text = Text::new();
    let _ = write!(text, "{phrase}");
    text
}

fn running(done: u64, total: u64) -> CheckState {
    let percent = (100 * done / total.max(1)).min(100) as u8;
    CheckState::Running { percent }
}

fn failed(reason: &dyn Display) -> CheckState {
    let reason = text(reason);
    CheckState::Failed { reason }
}

fn skipped(reason: &dyn Display) -> CheckState {
    let reason = text(reason);
    CheckState::Skipped { reason }
}

fn cancelled() -> CheckState {
    skipped(&"it was cancelled")
}

fn nanoseconds(ticks: Ticks) -> u64 {
    time::microseconds(Ticks(ticks.0.saturating_mul(1_000)))
}

/// Maps different numbers to different words, in which all bits vary.
fn pattern(number: u64) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    number.wrapping_mul(GOLDEN_RATIO).rotate_left(32)
}
