//! An xHCI host controller.
//!
//! Several tasks share it: the scan, and one for each open disk. Each is polled by its owner through
//! [`Controller::drive`], and whichever comes first handles the events of all. The lock is never held across a wait.
//!
//! In reading order: `trb`, `memory`, `ring` and `registers` are the formats. `pipe`, `slot`, `commands` and `state`
//! are the driver's records. This file and `device` are what tasks use. `vl805` has one controller's needs.
//!
//! Source: eXtensible Host Controller Interface for Universal Serial Bus 1.2.

mod commands;
mod device;
mod memory;
mod pipe;
mod registers;
mod ring;
mod slot;
mod state;
mod trb;
mod vl805;

use alloc::sync::Arc;
use core::future::poll_fn;
use core::task::Poll;

use spin::mutex::SpinMutex;

use super::{Error, MAX_DEVICES};
use crate::device::Host;
use crate::pci::{Board, Function};
use crate::tree::{PciHost, Region};
pub use device::{Device, Pipes, Request};
pub use memory::Arena;
pub use pipe::{BUFFER_BYTES, Notify, PipeId, Progress};
use registers::Registers;
pub use registers::port;
pub use ring::MAX_BATCH;
pub use slot::{Route, Translator};
use state::State;
pub use trb::BOUNDARY;
use trb::Trb;
use vl805::Quirks;

const PCI_CLASS: u32 = 0x0c_0330;
/// How often a task is polled in a row while events keep coming.
const MAX_ROUNDS: usize = 8;

/// A controller from its start until it fails. A restart makes a new one.
pub struct Controller<H> {
    registers: Registers<H>,
    pub quirks: Quirks,
    state: SpinMutex<State>,
}

impl<H: Host> Controller<H> {
    /// Starts the host bridge and its first controller. Any earlier one that used `arena` must have failed.
    pub async fn start(
        board: &impl Board<Host = H>,
        tree: &PciHost,
        arena: &mut Arena,
    ) -> Result<Arc<Self>, Error> {
        let function = Function::open(board, tree, PCI_CLASS)
            .await?
            .ok_or(Error::NoController)?;
        let quirks = vl805::prepare(board, &function, tree.kind).await?;
        let registers = Registers::new(function, MAX_DEVICES)?;
        if !registers.has_wide_addresses {
            let (memory, reach) = (
                arena.window.memory,
                (1u64 << 32).saturating_sub(arena.window.bus),
            );
            arena.window.memory =
                Region::new(memory.base(), memory.size().min(reach)).ok_or(Error::Memory)?;
        }
        let starting = async {
            registers.reset().await?;
            let (state, tables) = State::new(&registers, arena)?;
            registers.run(tables).await.map(|()| state)
        };
        let state = SpinMutex::new(
            starting
                .await
                .inspect_err(|_| registers.function.isolate())?,
        );
        board.enable_interrupt(registers.function.interrupt);
        Ok(Arc::new(Self {
            registers,
            quirks,
            state,
        }))
    }

    /// The clock and cache maintenance.
    #[inline(always)]
    pub fn host(&self) -> &H {
        &self.registers.function.host
    }

    /// Runs `body` under the lock, unless the controller has failed.
    #[inline(always)]
    fn with<T>(&self, body: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        let mut state = self.state.lock();
        match state.failure {
            Some(failure) => Err(failure),
            None => body(&mut state),
        }
    }

    /// Accesses the registers, unless the controller has failed.
    pub fn with_registers<T>(&self, body: impl FnOnce(&Registers<H>) -> T) -> Result<T, Error> {
        self.with(|_| Ok(body(&self.registers)))
    }

    /// Checks that the controller still runs.
    pub fn check(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.check(&self.registers);
        state.failure.map_or(Ok(()), Err)
    }

    fn fail(&self) -> Error {
        self.state.lock().fail(&self.registers)
    }

    /// Handles events and calls `poll_task` in turns, until the task has seen them all. `poll_task` returns whether to
    /// [rearm](State::release_events) the interrupt.
    ///
    /// Returns the time, or `None` if there is more to do at once.
    #[inline(always)]
    pub fn drive(&self, mut poll_task: impl FnMut() -> bool) -> Option<u64> {
        let mut state = self.state.lock();
        state.poll(&self.registers);
        for _ in 0..MAX_ROUNDS {
            let seen = state.events.count;
            drop(state);
            let rearms = poll_task();
            state = self.state.lock();
            state.take_events(&self.registers);
            if state.events.count == seen {
                state.release_events(&self.registers, rearms);
                return Some(state.now);
            }
        }
        state.release_events(&self.registers, false);
        None
    }

    /// Enables or disables the interrupt, and lowers its line until the task that it wakes is [driven](Self::drive).
    #[inline]
    pub fn clear_interrupt(&self, is_enabled: bool) {
        let _ = self.with(|state| {
            state.is_acknowledged = true;
            self.registers.clear_interrupt(is_enabled);
            Ok(())
        });
    }

    /// Runs the command that `build` makes under the lock, and returns its event.
    async fn command(
        &self,
        build: &(dyn Fn(&mut State) -> Result<Trb, Error> + Sync),
    ) -> Result<Trb, Error> {
        let number = self.with(|state| {
            let command = build(state)?;
            state.commands.issue(&self.registers, command)
        })?;
        poll_fn(|_| ready(self.with(|state| state.commands.outcome(number)))).await
    }
}

/// A result or an error ends a wait.
#[inline(always)]
fn ready<T>(outcome: Result<Option<T>, Error>) -> Poll<Result<T, Error>> {
    outcome.transpose().map_or(Poll::Pending, Poll::Ready)
}
