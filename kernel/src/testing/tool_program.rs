//! A guest with a virtio network driver, which sends and receives frames for the test, as if the tool ran in it.
//!
//! The driver's state is all in the guest's registers and RAM, so it can migrate.

use std::cell::RefCell;
use std::collections::VecDeque;

use el2_hyp::arch::enter::Frame;
use el2_hyp::arch::model::Exit;
use el2_hyp::machine::{RAM_BASE, VIRTIO_BASE};

use super::cpu::{PAGE, read, store, write, yield_core};
use crate::net::datagram::LocalAddress;

/// The kernel. It needs a NIC with the address 02:00:00:00:01:03, and no disk.
pub const TOOL_KERNEL: &[u8] = b"tool\0\0\0\0";
pub const ADDRESS: LocalAddress = LocalAddress {
    mac: [2, 0, 0, 0, 1, 3],
    address: [10, 7, 0, 201],
};

const QUEUE_SIZE: u16 = 128;
const BUFFER_BYTES: usize = 2_048;
const VIRTIO_HEADER: [u8; 12] = [0; 12];
/// Where each queue's descriptors are. Its rings and buffers follow at the offsets below.
const RECEIVE: u64 = RAM_BASE + (1 << 20);
const TRANSMIT: u64 = RECEIVE + (1 << 19);
const AVAILABLE: u64 = 0x800;
const USED: u64 = 0xa00;
const BUFFERS: u64 = PAGE;
const DEVICE_WRITES: u64 = 2;
/// The register that counts the received frames.
const TAKEN: usize = 19;

/// Virtio 1.2, section 4.2.2: accept VERSION_1, set up both queues, and report DRIVER_OK.
const SETUP: &[&[(u64, u64)]] = &[
    &[(0x70, 0x3), (0x24, 1), (0x20, 1), (0x70, 0xb)],
    &queue_setup(0, RECEIVE),
    &queue_setup(1, TRANSMIT),
    &[(0x70, 0xf)],
];
const QUEUE_NOTIFY: u64 = 0x50;

const fn queue_setup(index: u64, queue: u64) -> [(u64, u64); 6] {
    [
        (0x30, index),
        (0x38, QUEUE_SIZE as u64),
        (0x80, queue),
        (0x90, queue + AVAILABLE),
        (0xa0, queue + USED),
        (0x44, 1),
    ]
}

thread_local! {
    static UNSENT: RefCell<VecDeque<Vec<u8>>> = RefCell::default();
    static RECEIVED: RefCell<Vec<Vec<u8>>> = RefCell::default();
}

/// Queues a frame for whichever copy of the guest runs next.
pub fn send(frame: Vec<u8>) {
    UNSENT.with_borrow_mut(|it| it.push_back(frame));
}

pub fn take_received() -> Vec<Vec<u8>> {
    RECEIVED.take()
}

/// Takes one step, which is repeated after a fault.
pub(super) fn execute(frame: &mut Frame, entry: u64) -> Result<(), Exit> {
    let step = (frame.pc - entry) as usize / 4;
    if let Some((register, value)) = SETUP.iter().copied().flatten().nth(step) {
        return Err(store(frame, VIRTIO_BASE + register, *value));
    }
    let taken = frame.x[TAKEN] as u16;
    if has_space(RECEIVE, taken)? {
        return offer(RECEIVE, &[0; BUFFER_BYTES], DEVICE_WRITES);
    }
    if ring_index(RECEIVE + USED)? != taken {
        let length = u32::from_le_bytes(read(
            RECEIVE + USED + 8 + 8 * u64::from(taken % QUEUE_SIZE),
        )?);
        let bytes: [u8; BUFFER_BYTES] = read(buffer(RECEIVE, taken))?;
        RECEIVED
            .with_borrow_mut(|it| it.push(bytes[VIRTIO_HEADER.len()..length as usize].to_vec()));
        frame.x[TAKEN] += 1;
        return Ok(());
    }
    if let Some(bytes) = UNSENT.with_borrow(|it| it.front().cloned())
        && has_space(TRANSMIT, ring_index(TRANSMIT + USED)?)?
    {
        offer(TRANSMIT, &[&VIRTIO_HEADER[..], &bytes].concat(), 0)?;
        UNSENT.with_borrow_mut(VecDeque::pop_front);
        // EL2 steps over the store, and the guest is to come here again.
        frame.pc -= 4;
        return Err(store(frame, VIRTIO_BASE + QUEUE_NOTIFY, 1));
    }
    Err(yield_core(frame))
}

fn ring_index(ring: u64) -> Result<u16, Exit> {
    read(ring + 2).map(u16::from_le_bytes)
}

fn has_space(queue: u64, returned: u16) -> Result<bool, Exit> {
    Ok(ring_index(queue + AVAILABLE)?.wrapping_sub(returned) < QUEUE_SIZE)
}

fn buffer(queue: u64, index: u16) -> u64 {
    queue + BUFFERS + u64::from(index % QUEUE_SIZE) * BUFFER_BYTES as u64
}

/// Fills the queue's next buffer, and makes it available.
fn offer(queue: u64, bytes: &[u8], flags: u64) -> Result<(), Exit> {
    let index = ring_index(queue + AVAILABLE)?;
    let (address, slot) = (buffer(queue, index), index % QUEUE_SIZE);
    let descriptor = [address, flags << 32 | bytes.len() as u64].map(u64::to_le_bytes);
    write(address, bytes)?;
    write(queue + 16 * u64::from(slot), descriptor.as_flattened())?;
    write(
        queue + AVAILABLE + 4 + 2 * u64::from(slot),
        &slot.to_le_bytes(),
    )?;
    write(queue + AVAILABLE + 2, &index.wrapping_add(1).to_le_bytes())
}
