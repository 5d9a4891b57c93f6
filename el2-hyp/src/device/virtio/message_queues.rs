//! The registers and queues of a device that exchanges a few short messages, built for size rather than speed.

use super::chain::{Chain, Reader};
use super::queue::{Queue, QueueError};
use super::signals::Signals;
use super::transport::{Transport, Written};
use super::{DeviceId, Served};
use crate::memory::{GuestMemory, OutOfRange};
use crate::record::codec::{Decoder, Encoder, Malformed};
use crate::vgic::Width;

pub(super) struct MessageQueues<const QUEUES: usize> {
    pub transport: Transport<QUEUES>,
    queues: [Queue; QUEUES],
}

impl<const QUEUES: usize> MessageQueues<QUEUES> {
    pub fn new(device: DeviceId, features: u64) -> Self {
        Self {
            transport: Transport::new(device, features, |_| true),
            queues: [const { Queue::new() }; QUEUES],
        }
    }

    pub fn is_running(&self, queue: usize) -> bool {
        self.queues[queue].is_running()
    }

    /// Writes a register, and starts or stops queues accordingly.
    pub fn write(&mut self, offset: u64, width: Width, value: u64, signals: &Signals) -> Written {
        let written = self.transport.write(offset, width, value, signals);
        for (index, queue) in (0..).zip(&mut self.queues) {
            if written == Written::Stop || written == Written::StopQueue(index) {
                queue.stop();
            } else if (written == Written::Start || written == Written::StartQueue(index))
                && let Some(layout) = self.transport.layout(index)
            {
                queue.start(layout, self.transport.features());
            }
        }
        if written == Written::Stop {
            signals.clear();
        }
        written
    }

    /// Begins one step of serving the queues.
    pub fn step<'a>(&'a mut self, memory: &'a GuestMemory, signals: &'a Signals) -> Step<'a> {
        Step {
            queues: &mut self.queues,
            memory,
            signals,
            served: Served::Rest,
        }
    }

    pub fn to_record(&self, to: &mut Encoder<'_>) {
        self.transport.to_record(to);
        self.queues.iter().for_each(|queue| queue.to_record(0, to));
    }

    /// Reads what [`to_record`](Self::to_record) wrote into a new device.
    pub fn restore(&mut self, from: &mut Decoder<'_>) -> Result<(), Malformed> {
        self.transport = Transport::from_record(from, self.transport.clone())?;
        for (index, queue) in (0..).zip(&mut self.queues) {
            *queue = Queue::from_record(from, &self.transport, index)?;
        }
        Ok(())
    }
}

/// Reads or fills a chain, and returns the number of bytes that it has written.
type Transfer<'a> = &'a mut dyn FnMut(&Chain) -> Result<usize, OutOfRange>;

/// One step, in which a device serves at most one chain of each queue. A broken rule stops all queues.
pub(super) struct Step<'a> {
    queues: &'a mut [Queue],
    memory: &'a GuestMemory,
    signals: &'a Signals,
    /// [`Served::More`] once a chain has been served.
    pub served: Served,
}

impl Step<'_> {
    /// Writes `bytes` to the driver's next buffer. Returns how many fitted, or `None` if there is no buffer.
    pub fn send(&mut self, queue: usize, bytes: &[u8]) -> Option<usize> {
        let memory = self.memory;
        self.serve(queue, &mut |chain| chain.writer(memory).write(bytes))
    }

    /// Hands the driver's next message to `read`, if there is one. What is not read is dropped.
    pub fn receive(&mut self, queue: usize, read: &mut dyn FnMut(&mut Message<'_>)) {
        let memory = self.memory;
        self.serve(queue, &mut |chain| {
            read(&mut Message(chain.reader(memory)));
            Ok(0)
        });
    }

    #[inline(never)]
    fn serve(&mut self, queue: usize, transfer: Transfer<'_>) -> Option<usize> {
        self.try_serve(queue, transfer).unwrap_or_else(|_| {
            self.queues.iter_mut().for_each(Queue::stop);
            self.signals.fail();
            None
        })
    }

    fn try_serve(
        &mut self,
        queue: usize,
        transfer: Transfer<'_>,
    ) -> Result<Option<usize>, QueueError> {
        let (queue, memory) = (&mut self.queues[queue], self.memory);
        if queue.is_at_rest(memory)? || !queue.enable_notifications(memory)? {
            return Ok(None);
        }
        let mut chain = Chain::new();
        if !queue.pop(memory, &mut chain)? {
            return Ok(None);
        }
        let written = transfer(&chain)?;
        queue.push(memory, chain.head(), written as u32)?;
        if queue.should_interrupt(memory)? {
            self.signals.used();
        }
        self.served = Served::More;
        Ok(Some(written))
    }
}

/// The bytes of one chain from the driver.
pub(super) struct Message<'a>(Reader<'a>);

impl Message<'_> {
    /// Reads the next bytes, as many as `buffer` holds. Returns none at the end.
    #[inline(never)]
    pub fn read<'a>(&mut self, buffer: &'a mut [u8]) -> &'a [u8] {
        // The buffers of a chain have been checked to lie in RAM.
        let length = self.0.read(buffer).unwrap_or(0);
        &buffer[..length]
    }
}
