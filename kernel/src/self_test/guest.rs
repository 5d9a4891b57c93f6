//! Boots a small guest that times its own exits. The cluster does not know of it, so its output gate stays closed.

use alloc::boxed::Box;
use core::sync::atomic::Ordering;

use cluster_proto::manifest::{
    CommandLine, DEFAULT_PRIORITY, Digest, Guest, Image, ImageNumber, MemoryMib, Name, Protection,
    VcpuCount,
};
use cluster_proto::package::{ImageView, crc32c};
use cluster_proto::service::diagnostics::{CheckState, Timed};
use cluster_proto::state::types::MachineOptions;
use el2_hyp::addr::Ipa;
use el2_hyp::arch::maintenance::clean_to_coherency;
use el2_hyp::guest::Stop;
use el2_hyp::machine::RAM_BASE;

use super::{failed, nanoseconds, running, skipped};
use crate::guests::{GuestHost, GuestSlot};
use crate::images::GuestSource;
use crate::limits::MAX_BOARD_GUESTS;
use crate::time::Ticks;

/// How many exits the test's guest times at once.
pub const GUEST_BATCH: u64 = 256;
/// Where it leaves two 32-bit counts of ticks before it turns itself off: for hypercalls, and for device reads.
pub const GUEST_RESULTS: u64 = RAM_BASE;
const MEMORY_MIB: u32 = 4;
/// A fuller board keeps its slots for a failover.
const MAX_OTHER_GUESTS: usize = MAX_BOARD_GUESTS / 2;
/// The guest has failed after this many steps, which take at least 30 s.
const MAX_STEPS: u64 = 60_000;

#[derive(Default)]
pub struct GuestCheck {
    slot: Option<usize>,
    steps: u64,
}

impl GuestCheck {
    pub fn step(&mut self, host: &impl GuestHost, kernel: &'static [u8]) -> CheckState {
        let guests = host.guests();
        let Some(slot) = self.slot.and_then(|id| guests.find(id)) else {
            return self.start(host, kernel);
        };
        self.steps += 1;
        let has_started = slot.starts.load(Ordering::Relaxed) > 0;
        let has_stopped = has_started && !guests.is_running(slot.guest.id);
        let result = match slot.guest.stop_reason().filter(|_| has_stopped) {
            None if self.steps < MAX_STEPS => return running(self.steps, MAX_STEPS),
            None => failed(&"the test's guest hangs"),
            Some(Stop::PowerOff) => read_results(slot),
            Some(reason) => failed(&format_args!("the test's guest was stopped: {reason}")),
        };
        guests.destroy(host, slot.guest.id);
        result
    }

    fn start(&mut self, host: &impl GuestHost, kernel: &'static [u8]) -> CheckState {
        let guests = host.guests();
        if kernel.is_empty() {
            return skipped(&"this image has no guest for tests");
        }
        if guests.all().count() > MAX_OTHER_GUESTS {
            return skipped(&"the board keeps its remaining guest slots for a failover");
        }
        match guests.create(host, source(kernel)) {
            Ok(id) => guests.start(*self.slot.insert(id)),
            Err(error) => return skipped(&format_args!("the test's guest does not fit: {error}")),
        }
        running(0, MAX_STEPS)
    }
}

fn read_results(slot: &GuestSlot) -> CheckState {
    let (memory, mut counts) = (&slot.guest.memory, [[0; size_of::<u32>()]; 2]);
    // The guest has written past the caches.
    let read = memory
        .pieces(Ipa(GUEST_RESULTS), size_of_val(&counts), |at, _, length| {
            clean_to_coherency(at, length)
        })
        .and_then(|()| memory.read(Ipa(GUEST_RESULTS), counts.as_flattened_mut()));
    let [hypercalls, device_reads] = counts.map(|ticks| Timed {
        amount: GUEST_BATCH,
        nanoseconds: nanoseconds(Ticks(u32::from_le_bytes(ticks).into())),
    });
    if read.is_err() || counts == [[0; _]; 2] {
        return failed(&"the board does not see what the test's guest wrote to its memory");
    }
    CheckState::Guest {
        hypercalls,
        device_reads,
    }
}

// Not inlined, so that the configuration has left the stack before the guest is assembled there.
#[inline(never)]
fn source(bytes: &'static [u8]) -> Box<GuestSource> {
    let image = Image {
        digest: Digest([0; _]),
        length: bytes.len() as u32,
        crc32c: crc32c(bytes),
    };
    Box::new(GuestSource {
        guest: Guest {
            name: Name::new("self-test").expect("the name is valid"),
            vcpus: VcpuCount::new(1).expect("one vCPU is valid"),
            memory: MemoryMib::new(MEMORY_MIB).expect("the size is valid"),
            priority: DEFAULT_PRIORITY,
            kernel: ImageNumber(0),
            initrd: None,
            command_line: CommandLine::default(),
            board: None,
            allowed: 0,
            apart: 0,
            starts: true,
            disks: heapless::Vec::new(),
            nics: heapless::Vec::new(),
            virtio_console: false,
            entropy: false,
            stay: true,
            protect: Protection::None,
            prefer_apart: 0,
            machine: MachineOptions::KERNEL,
        },
        kernel: ImageView { image, bytes }.into(),
        initrd: None,
        disks: heapless::Vec::new(),
    })
}
