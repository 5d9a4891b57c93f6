//! A handle to an attached device: its slot's commands, control requests, and the recovery of its pipes.

use alloc::sync::Arc;
use core::future::poll_fn;

use super::pipe::{FollowUp, Pipe, PipeId, Progress};
use super::registers::Registers;
use super::slot::{Route, Slot, SlotId};
use super::state::State;
use super::trb::{self, Trb, code, kind};
use super::{Controller, ready};
use crate::device::Host;
use crate::usb::Error;
use crate::usb::descriptor::{Endpoint, HubDescriptor};

/// The longest that a standard request may take (USB 2.0, section 9.2.6.4).
const CONTROL_TIMEOUT_US: u64 = 5_000_000;
const BULK: [PipeId; 2] = [PipeId::In, PipeId::Out];

/// A control request's `bmRequestType` and `bRequest`. None sends data.
#[derive(Clone, Copy, Debug)]
pub struct Request(pub u8, pub u8);

const CLEAR_ENDPOINT_FEATURE: Request = Request(0x02, 1);
const ENDPOINT_HALT: u16 = 0;
const CLEAR_TT_BUFFER: Request = Request(0x23, 8);

/// A device. Once it has failed or been removed, whatever would reach it returns an error.
#[derive(Clone)]
pub struct Device<H> {
    pub controller: Arc<Controller<H>>,
    pub id: SlotId,
}

/// The pipes of a working device, under the controller's lock.
pub struct Pipes<'a, H> {
    registers: &'a Registers<H>,
    slot: &'a mut Slot,
    /// When events were last looked for.
    pub now: u64,
}

impl<H: Host> Pipes<'_, H> {
    /// Starts the transfers that `fill` adds to a pipe.
    #[inline(always)]
    pub fn start(&mut self, id: PipeId, fill: impl FnOnce(&mut Pipe, &H)) {
        fill(self.slot.pipe(id), &self.registers.function.host);
        self.publish(id);
    }

    #[inline(always)]
    fn publish(&mut self, id: PipeId) {
        let (number, pipe) = (self.slot.id.number, self.slot.pipe(id));
        pipe.publish(&self.registers.function.host, FollowUp::None);
        self.registers.ring_doorbell(number, pipe.context_index());
    }

    /// See [`Registers::synchronize`].
    pub fn synchronize(&self) {
        self.registers.synchronize();
    }

    /// Asks for a [`FollowUp`] to the batch that has just been started.
    #[inline(always)]
    pub fn follow_up(&mut self, id: PipeId, bytes: u8) {
        self.slot.pipe(id).follow_up = FollowUp::Wanted(bytes);
    }

    #[inline(always)]
    pub fn has_followed_up(&self, id: PipeId) -> bool {
        self.slot.pipes[id as usize].follow_up == FollowUp::Started
    }

    #[inline(always)]
    pub fn progress(&self, id: PipeId) -> Progress {
        self.slot.pipes[id as usize].progress
    }

    /// The length of a pipe's last transfer, once it has succeeded.
    #[inline(always)]
    pub fn outcome(&self, id: PipeId) -> Result<Option<usize>, Error> {
        match self.progress(id) {
            Progress::Pending => Ok(None),
            Progress::Done(bytes) => Ok(Some(bytes as usize)),
            Progress::Halted(error) => Err(error),
            Progress::Stopped => Err(Error::Disconnected),
        }
    }

    #[inline(always)]
    pub fn read_buffer(&self, id: PipeId, bytes: &mut [u8]) {
        self.slot.pipes[id as usize].read_buffer(&self.registers.function.host, bytes);
    }
}

/// Exclusive use of a control pipe. A hub's is used both by the scan and by the disks that it translates for.
struct ControlPipe<'a, H: Host>(&'a Device<H>);

impl<H: Host> Drop for ControlPipe<'_, H> {
    fn drop(&mut self) {
        let _ = self.0.with_slot(|slot| slot.is_control_pipe_taken = false);
    }
}

/// The slot.
impl<H: Host> Device<H> {
    /// Enables a slot for the device on a port that has just been reset.
    pub async fn new(controller: Arc<Controller<H>>, route: Route) -> Result<Self, Error> {
        let enable = |state: &mut State| match state.has_free_slot() {
            true => Ok(Trb::command(kind::ENABLE_SLOT, 0, 0, 0)),
            false => Err(Error::TooManyDevices),
        };
        let number = controller.command(&enable).await?.slot();
        let id = controller.with(|state| Ok(state.add_slot(controller.host(), number, route)))?;
        let id = id.ok_or_else(|| controller.fail())?;
        Ok(Self { controller, id })
    }

    #[inline(always)]
    pub fn host(&self) -> &H {
        self.controller.host()
    }

    fn with_slot<T>(&self, body: impl FnOnce(&mut Slot) -> T) -> Result<T, Error> {
        self.controller.with(|state| state.slot(self.id).map(body))
    }

    #[inline(always)]
    pub fn with_pipes<T>(
        &self,
        body: impl FnOnce(&mut Pipes<'_, H>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.controller.with(|state| {
            let (now, slot) = (state.now, state.slot(self.id)?);
            if slot.has_failed {
                return Err(Error::Disconnected);
            }
            body(&mut Pipes {
                registers: &self.controller.registers,
                slot,
                now,
            })
        })
    }

    /// Waits until `look` finds something.
    #[inline(always)]
    pub fn wait<T>(
        &self,
        deadline: u64,
        mut look: impl FnMut(&mut Pipes<'_, H>) -> Result<Option<T>, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        poll_fn(move |_| {
            ready(self.with_pipes(|pipes| match look(pipes)? {
                None if pipes.now > deadline => Err(Error::Timeout),
                found => Ok(found),
            }))
        })
    }

    /// Returns an error if the device is known to have failed.
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        self.with_pipes(|_| Ok(()))
    }

    /// Refuses further transfers, and has the next scan reset the device.
    pub fn mark_failed(&self) {
        let _ = self.with_slot(|slot| slot.has_failed = true);
    }

    /// Marks the device as failed. When this returns, the controller no longer accesses its transfers' memory.
    pub async fn abandon(&self) {
        self.mark_failed();
        for id in [PipeId::Control, PipeId::In, PipeId::Out] {
            if self.with_slot(|slot| slot.pipe(id).progress) == Ok(Progress::Pending) {
                self.stop(id).await;
            }
        }
    }

    /// Frees the slot and its USB address. Only the scan does this, and it resets or disables the port next.
    pub async fn remove(&self) {
        self.abandon().await;
        let id = self.id;
        let disable = |state: &mut State| {
            state.remove_slot(id);
            Ok(Trb::command(kind::DISABLE_SLOT, id.number, 0, 0))
        };
        if self.controller.command(&disable).await.is_err() {
            self.controller.fail();
        }
    }

    async fn context_command(
        &self,
        kind: u32,
        pipes: &[PipeId],
        replaces: bool,
    ) -> Result<(), Error> {
        let (id, words) = (self.id, self.controller.registers.context_words);
        let input =
            self.with_pipes(|it| Ok(it.slot.write_input(self.host(), words, pipes, replaces)))?;
        let build = |state: &mut State| {
            state
                .slot(id)
                .map(|_| Trb::command(kind, id.number, 0, input))
        };
        self.controller.command(&build).await.map(drop)
    }

    pub async fn set_address(&self) -> Result<(), Error> {
        self.context_command(kind::ADDRESS_DEVICE, &[PipeId::Control], false)
            .await
    }

    pub async fn set_control_packet_bytes(&self, bytes: u16) -> Result<(), Error> {
        self.with_slot(|slot| slot.pipe(PipeId::Control).endpoint.packet_bytes = bytes)?;
        self.context_command(kind::EVALUATE_CONTEXT, &[PipeId::Control], false)
            .await
    }

    pub async fn configure_hub(&self, hub: HubDescriptor, status: Endpoint) -> Result<(), Error> {
        self.with_slot(|slot| (slot.hub, slot.pipe(PipeId::In).endpoint) = (Some(hub), status))?;
        self.context_command(kind::CONFIGURE_ENDPOINT, &[PipeId::In], false)
            .await
    }

    pub async fn configure_bulk(&self, input: Endpoint, mut output: Endpoint) -> Result<(), Error> {
        self.with_slot(|slot| {
            if self.controller.quirks.corrupts_bursts_behind_hubs
                && slot.route.port.route_string() != 0
            {
                output.burst = 0;
            }
            slot.pipe(PipeId::In).endpoint = input;
            slot.pipe(PipeId::Out).endpoint = output;
        })?;
        self.context_command(kind::CONFIGURE_ENDPOINT, &BULK, false)
            .await
    }
}

/// Control requests.
impl<H: Host> Device<H> {
    /// Makes a request without data.
    pub async fn order(&self, request: Request, value: u16, index: u16) -> Result<(), Error> {
        self.ask(request, value, index, &mut []).await.map(drop)
    }

    /// Makes a request, and returns the part of `buffer` that holds the answer.
    pub async fn ask<'a>(
        &self,
        request: Request,
        value: u16,
        index: u16,
        buffer: &'a mut [u8],
    ) -> Result<&'a [u8], Error> {
        let outcome = self.control(request, value, index, buffer).await;
        if outcome.is_err_and(|it| it != Error::Stall) {
            self.clear_translator(PipeId::Control).await;
        }
        Ok(&buffer[..outcome?])
    }

    async fn control(
        &self,
        request: Request,
        value: u16,
        index: u16,
        buffer: &mut [u8],
    ) -> Result<usize, Error> {
        let setup = u64::from(u16::from_le_bytes([request.0, request.1]))
            | u64::from(value) << 16
            | u64::from(index) << 32
            | (buffer.len() as u64) << 48;
        let deadline = self.host().now() + CONTROL_TIMEOUT_US;
        let starting = self.wait(deadline, |pipes| {
            let is_taken = core::mem::replace(&mut pipes.slot.is_control_pipe_taken, true);
            Ok((!is_taken)
                .then(|| pipes.start(PipeId::Control, |pipe, _| pipe.request(setup, buffer.len()))))
        });
        starting.await?;
        let _pipe = ControlPipe(self);
        let answering = self.wait(deadline, |pipes| {
            let length = pipes.outcome(PipeId::Control)?;
            Ok(length.inspect(|it| pipes.read_buffer(PipeId::Control, &mut buffer[..*it])))
        });
        let outcome = answering.await;
        if outcome.is_err() && self.empty(PipeId::Control).await.is_err() {
            self.mark_failed();
        }
        outcome
    }
}

/// The recovery of pipes (xHCI, sections 4.6.8 to 4.6.10).
impl<H: Host> Device<H> {
    async fn pipe_command(&self, kind: u32, pipe: PipeId) -> Result<(), Error> {
        let id = self.id;
        let build = |state: &mut State| {
            let pipe = state.slot(id)?.pipe(pipe);
            let pointer = if kind == kind::SET_DEQUEUE {
                pipe.ring.enqueue_pointer()
            } else {
                0
            };
            Ok(Trb::command(kind, id.number, pipe.context_index(), pointer))
        };
        self.controller.command(&build).await.map(drop)
    }

    /// Continues the bulk transfer that a transaction error has halted, without involving the device (section 4.6.8.1).
    /// Returns false if there is none, or if a hub translates for the device, since that may hold half a transaction.
    pub async fn retry_transaction(&self) -> Result<bool, Error> {
        const HALTED: Progress = Progress::Halted(Error::Transfer(code::TRANSACTION_ERROR));
        let halted = self.with_pipes(|pipes| {
            let halted = BULK.into_iter().find(|it| pipes.progress(*it) == HALTED);
            Ok(halted.filter(|_| pipes.slot.route.translator.is_none()))
        })?;
        let (id, Some(pipe)) = (self.id, halted) else {
            return Ok(false);
        };
        let reset = |state: &mut State| {
            let endpoint = state.slot(id)?.pipe(pipe).context_index();
            let mut command = Trb::command(kind::RESET_ENDPOINT, id.number, endpoint, 0);
            command.control |= trb::PRESERVE_TRANSFER_STATE;
            Ok(command)
        };
        self.controller.command(&reset).await?;
        self.with_pipes(|pipes| {
            let pipe = pipes.slot.pipe(pipe);
            pipe.progress = Progress::Pending;
            pipes
                .registers
                .ring_doorbell(id.number, pipe.context_index());
            Ok(true)
        })
    }

    /// Ends a pipe's DMA, if need be by shutting the controller down.
    async fn stop(&self, id: PipeId) {
        // Its doorbell would restart the endpoint.
        let _ = self.with_slot(|slot| slot.pipe(id).follow_up = FollowUp::None);
        let progress = match self.pipe_command(kind::STOP_ENDPOINT, id).await {
            Ok(()) => Progress::Stopped,
            Err(error @ Error::Transfer(code::WRONG_STATE)) => Progress::Halted(error),
            // The slot has been removed, which happens only after its pipes have stopped.
            Err(Error::Disconnected) => return,
            Err(_) => Progress::Halted(self.controller.fail()),
        };
        let _ = self.with_slot(|slot| slot.pipe(id).progress = progress);
    }

    /// Drops a pipe's transfers, and makes it ready for new ones.
    async fn empty(&self, id: PipeId) -> Result<(), Error> {
        let progress = || self.with_pipes(|pipes| Ok(pipes.progress(id)));
        if matches!(progress()?, Progress::Pending | Progress::Done(_)) {
            self.stop(id).await;
        }
        if matches!(progress()?, Progress::Halted(_)) {
            // This fails in the error state, which the next command leaves.
            let _ = self.pipe_command(kind::RESET_ENDPOINT, id).await;
        }
        self.pipe_command(kind::SET_DEQUEUE, id).await?;
        self.with_slot(|slot| slot.pipe(id).progress = Progress::Stopped)
    }

    /// Frees the buffer that an interrupted split transaction holds in a hub (USB 2.0, section 11.24.2.3).
    async fn clear_translator(&self, id: PipeId) {
        const BULK_TYPE: u16 = 2 << 11;
        const DIRECTION_IN: u16 = 1 << 15;
        const ONLY_TRANSLATOR: u16 = 1;
        let found = self.with_slot(|slot| {
            let hub = slot.route.translator?.hub;
            let number = slot.pipe(id).endpoint.address & 0xf;
            Some((
                hub,
                u16::from(slot.address(self.host())) << 4 | u16::from(number),
            ))
        });
        let Ok(Some((hub, endpoint))) = found else {
            return;
        };
        let hub = Self {
            controller: self.controller.clone(),
            id: hub,
        };
        let kinds: &[u16] = match id {
            PipeId::Control => &[0, DIRECTION_IN],
            PipeId::In => &[BULK_TYPE | DIRECTION_IN],
            PipeId::Out => &[BULK_TYPE],
        };
        for kind in kinds {
            // If the hub has failed, so will the device's next transfer.
            let _ = hub
                .control(CLEAR_TT_BUFFER, endpoint | kind, ONLY_TRANSLATOR, &mut [])
                .await;
        }
    }

    /// Drops a bulk pipe's transfers. Call [`clear_halt`](Self::clear_halt) before it is used again.
    pub async fn cancel(&self, id: PipeId) -> Result<(), Error> {
        self.empty(id).await?;
        self.clear_translator(id).await;
        Ok(())
    }

    /// Resets a cancelled pipe's data toggle on both sides, and ends its stall if it has one.
    pub async fn clear_halt(&self, id: PipeId) -> Result<(), Error> {
        let address = self.with_slot(|slot| slot.pipe(id).endpoint.address)?;
        self.order(CLEAR_ENDPOINT_FEATURE, ENDPOINT_HALT, address.into())
            .await?;
        // Nothing else resets the toggle of an endpoint that has not halted.
        self.context_command(kind::CONFIGURE_ENDPOINT, &[id], true)
            .await?;
        self.with_slot(|slot| slot.pipe(id).progress = Progress::Done(0))
    }
}
