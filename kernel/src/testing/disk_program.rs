//! A guest with a virtio block driver, which does the I/O that the test asks for.
//!
//! The test is like a client on the network: whichever copy of the guest runs takes its requests, and one that dies
//! never answers those that it has taken. The driver's state is all in the guest's RAM, so it can migrate.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use el2_hyp::arch::enter::Frame;
use el2_hyp::arch::model::Exit;
use el2_hyp::machine::{RAM_BASE, UART_BASE, VIRTIO_BASE};

use super::cpu::{PAGE, load, read, store, write, yield_core};

/// The kernel. It needs disks, and a NIC, whose address tells it who it is. It first prints any text that follows.
pub const DISK_USER: &[u8] = b"disks\0\0\0";
/// What it needs for two disks. Each further one takes 2 MiB.
pub const MEMORY_MIB: u32 = 8;
/// The most bytes of a read or write.
pub const MAX_BYTES: usize = 248 << 10;
/// The same for the only request of a guest with one disk.
pub const MAX_LONE_BYTES: usize = 16 * MAX_BYTES;
/// The most requests in flight on each disk.
pub const DEPTH: u64 = 8;

/// A request, with its first sector.
#[derive(Clone, Debug)]
pub enum Io {
    Read(u64, usize),
    Write(u64, Vec<u8>),
    Discard(u64, u32),
    WriteZeroes(u64, u32),
    Flush,
    /// A read of one sector that is made available so many times at once, up to 32, and answered after the last.
    Burst(u64, u8),
}

/// The bytes of a read, or a virtio status: 1 for an I/O error, and 2 for "unsupported".
pub type Answer = Result<Vec<u8>, u8>;

/// One disk of a guest, wherever that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Drive {
    mac: u32,
    disk: u64,
}

/// Names a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Default)]
struct Mailbox {
    tickets: u64,
    requests: BTreeMap<Drive, VecDeque<(Ticket, Io)>>,
    answers: BTreeMap<Ticket, Answer>,
    sectors: BTreeMap<Drive, u64>,
    resets: BTreeSet<Drive>,
    /// How often each guest has booted, by its MAC address.
    boots: BTreeMap<u32, u32>,
}

thread_local! {
    static MAILBOX: RefCell<Mailbox> = RefCell::default();
}

impl Drive {
    pub fn of(guest: &cluster_proto::manifest::Guest, disk: u64) -> Self {
        Self::with_mac(guest.nics[0].mac.octets(), disk)
    }

    /// A disk of the guest whose first NIC has this address.
    pub fn with_mac(mac: [u8; 6], disk: u64) -> Self {
        let mac = u32::from_le_bytes(*mac.first_chunk().unwrap());
        Self { mac, disk }
    }

    /// Queues a request. The guest submits as many at once as it can.
    pub fn start(self, io: Io) -> Ticket {
        MAILBOX.with_borrow_mut(|mailbox| {
            mailbox.tickets += 1;
            let ticket = Ticket(mailbox.tickets);
            mailbox
                .requests
                .entry(self)
                .or_default()
                .push_back((ticket, io));
            ticket
        })
    }

    /// Has a guest with one disk reset the device and set it up again. Requests in flight get no answer.
    pub fn reset(self) {
        MAILBOX.with_borrow_mut(|mailbox| mailbox.resets.insert(self));
    }

    /// Withdraws the requests that no copy of the guest has taken yet.
    pub fn withdraw_requests(self) {
        MAILBOX.with_borrow_mut(|mailbox| mailbox.requests.remove(&self));
    }

    /// How often the guest has booted. A migration or a restore is no boot.
    pub fn boots(self) -> u32 {
        MAILBOX.with_borrow(|mailbox| mailbox.boots.get(&self.mac).copied().unwrap_or(0))
    }

    /// The capacity that the guest saw last.
    pub fn sectors(self) -> Option<u64> {
        MAILBOX.with_borrow(|mailbox| mailbox.sectors.get(&self).copied())
    }
}

impl Ticket {
    pub fn answer(self) -> Option<Answer> {
        MAILBOX.with_borrow(|mailbox| mailbox.answers.get(&self).cloned())
    }
}

// Each disk has 2 MiB: a page with its queue and its requests' headers, and then their data.
const AREAS: u64 = RAM_BASE + (4 << 20);
const QUEUE_SIZE: u16 = 4 * DEPTH as u16;
const AVAILABLE: u64 = 0x200;
const USED: u64 = 0x300;
const SEEN: u64 = 0x500;
const MUST_NOTIFY: u64 = 0x502;
/// For each request: the virtio header 16, its ticket 8 (0 if free), the bytes to be read 4, the status 1, and
/// how many of its completions are to be ignored 1.
const HEADERS: u64 = 0x600;
/// Data is split here, so that a block spans two descriptors.
const FIRST_SEGMENT: u64 = 512;

// The registers that the program uses.
const VALUE: usize = 2;
const MAC: usize = 3;
const DISK: usize = 19;
const DISKS: usize = 20;
const HAS_YIELDED: usize = 21;
const PRINTED: usize = 22;
const HAS_BOOTED: usize = 23;

/// One instruction. After a fault it is executed again. Offsets are those of the current device's registers.
#[derive(Clone, Copy, PartialEq)]
enum Op {
    Store(u64, u64),
    StoreAddress(u64, u64),
    Load(u64, usize),
    CheckDevice,
    ProbeNext,
    Serve,
    ServeNext,
    Reset,
    ProbeAgain,
}

const PROBE: Op = Op::Load(0x08, VALUE);
const READ_MAC: Op = Op::Load(0x100, MAC);
const PROGRAM: &[Op] = &[
    PROBE,
    Op::CheckDevice,
    // Virtio 1.2, section 4.2.2: accept FLUSH and VERSION_1, set up queue 0, and report DRIVER_OK.
    Op::Store(0x70, 0x3),
    Op::Store(0x20, 1 << 9),
    Op::Store(0x24, 1),
    Op::Store(0x20, 1),
    Op::Store(0x70, 0xb),
    Op::Store(0x38, QUEUE_SIZE as u64),
    Op::StoreAddress(0x80, 0),
    Op::StoreAddress(0x90, AVAILABLE),
    Op::StoreAddress(0xa0, USED),
    Op::Store(0x44, 1),
    Op::Store(0x70, 0xf),
    Op::ProbeNext,
    READ_MAC,
    Op::ServeNext,
    // The capacity.
    Op::Load(0x100, VALUE),
    Op::Serve,
    Op::Reset,
    Op::ProbeAgain,
];

pub fn execute(frame: &mut Frame, entry: u64) -> Result<(), Exit> {
    const BLOCK_DEVICE: u64 = 2;
    const QUEUE_NOTIFY: u64 = 0x50;
    if frame.pc == entry
        && let [byte @ 1..=u8::MAX] = read(entry + DISK_USER.len() as u64 + frame.x[PRINTED])?
    {
        // EL2 steps over the store, and the guest is to come here again.
        (frame.x[PRINTED], frame.pc) = (frame.x[PRINTED] + 1, frame.pc - 4);
        return Err(store(frame, UART_BASE, byte.into()));
    }
    let disk = frame.x[DISK];
    let (device, area) = (VIRTIO_BASE + 0x200 * disk, AREAS + (disk << 21));
    let address_of = |op| entry + 4 * PROGRAM.iter().position(|it| *it == op).unwrap() as u64;
    match PROGRAM[(frame.pc - entry) as usize / 4] {
        Op::Store(offset, value) => return Err(store(frame, device + offset, value)),
        Op::StoreAddress(offset, value) => return Err(store(frame, device + offset, area + value)),
        Op::Load(offset, to) => return Err(load(device + offset, to)),
        Op::CheckDevice if frame.x[VALUE] == BLOCK_DEVICE => {
            write(area, &[0; PAGE as usize])?;
            frame.pc += 4;
        }
        Op::CheckDevice => (frame.x[DISKS], frame.pc) = (disk, address_of(READ_MAC)),
        Op::ProbeNext => (frame.x[DISK], frame.pc) = (disk + 1, address_of(PROBE)),
        // The store is repeated while requests are in flight, and no interrupt would give the test its turn.
        Op::Reset => {
            frame.x[HAS_YIELDED] ^= 1;
            return Err(match frame.x[HAS_YIELDED] {
                0 => store(frame, device + 0x70, 0),
                _ => yield_core(frame),
            });
        }
        Op::ProbeAgain => frame.pc = address_of(PROBE),
        Op::ServeNext => {
            if core::mem::replace(&mut frame.x[HAS_BOOTED], 1) == 0 {
                let mac = frame.x[MAC] as u32;
                MAILBOX.with_borrow_mut(|mailbox| *mailbox.boots.entry(mac).or_default() += 1);
            }
            frame.pc += 4;
            frame.x[DISK] = disk.checked_sub(1).unwrap_or(frame.x[DISKS] - 1);
            if disk == 0 {
                return Err(yield_core(frame));
            }
        }
        Op::Serve => {
            let drive = Drive {
                mac: frame.x[MAC] as u32,
                disk,
            };
            if MAILBOX.with_borrow_mut(|mailbox| mailbox.resets.remove(&drive)) {
                frame.pc = address_of(Op::Reset);
                return Ok(());
            }
            MAILBOX.with_borrow_mut(|mailbox| {
                mailbox.sectors.insert(drive, frame.x[VALUE]);
                collect(mailbox, area)?;
                submit(mailbox.requests.entry(drive).or_default(), area)
            })?;
            let has_new = read(area + MUST_NOTIFY)? != [0];
            if has_new {
                write(area + MUST_NOTIFY, &[0])?;
            }
            frame.pc = address_of(Op::ServeNext);
            if has_new {
                // EL2 steps over the store.
                frame.pc -= 4;
                return Err(store(frame, device + QUEUE_NOTIFY, 0));
            }
        }
    }
    Ok(())
}

fn data_of(area: u64, slot: u64) -> u64 {
    area + PAGE + slot * MAX_BYTES as u64
}

fn collect(mailbox: &mut Mailbox, area: u64) -> Result<(), Exit> {
    while read::<2>(area + SEEN)? != read(area + USED + 2)? {
        let seen = u16::from_le_bytes(read(area + SEEN)?);
        let slot = u64::from(
            u16::from_le_bytes(read(area + USED + 4 + 8 * u64::from(seen % QUEUE_SIZE))?) / 4,
        );
        let header = area + HEADERS + 32 * slot;
        if let [repeats @ 1..=u8::MAX] = read(header + 29)? {
            write(header + 29, &[repeats - 1])?;
            write(area + SEEN, &seen.wrapping_add(1).to_le_bytes())?;
            continue;
        }
        let length = u32::from_le_bytes(read(header + 24)?) as usize;
        let mut data = Vec::new();
        while data.len() < length {
            data.extend_from_slice(&read::<512>(data_of(area, slot) + data.len() as u64)?);
        }
        let (ticket, [status]) = (
            Ticket(u64::from_le_bytes(read(header + 16)?)),
            read(header + 28)?,
        );
        write(header + 16, &[0; 8])?;
        write(area + SEEN, &seen.wrapping_add(1).to_le_bytes())?;
        mailbox
            .answers
            .insert(ticket, if status == 0 { Ok(data) } else { Err(status) });
    }
    Ok(())
}

fn submit(requests: &mut VecDeque<(Ticket, Io)>, area: u64) -> Result<(), Exit> {
    const NEXT: u64 = 1;
    const DEVICE_WRITES: u64 = 2;
    let words = |address, words: &[u64]| {
        write(
            address,
            &Vec::from_iter(words.iter().flat_map(|it| it.to_le_bytes())),
        )
    };
    let range =
        |first: &u64, sectors: &u32| [*first, (*sectors).into()].map(u64::to_le_bytes).concat();
    for slot in 0..DEPTH {
        let (header, data) = (area + HEADERS + 32 * slot, data_of(area, slot));
        let Some((ticket, io)) = requests.front() else {
            break;
        };
        if read(header + 16)? != [0; 8] {
            continue;
        }
        let (kind, sector, sent, wanted) = match io {
            Io::Read(first, bytes) => (0, *first, Vec::new(), *bytes as u64),
            Io::Write(first, bytes) => (1, *first, bytes.clone(), 0),
            Io::Burst(first, _) => (0, *first, Vec::new(), 512),
            Io::Flush => (4, 0, Vec::new(), 0),
            Io::Discard(first, sectors) => (11, 0, range(first, sectors), 0),
            Io::WriteZeroes(first, sectors) => (13, 0, range(first, sectors), 0),
        };
        let (length, flags) = (
            sent.len() as u64 + wanted,
            if wanted > 0 {
                NEXT | DEVICE_WRITES
            } else {
                NEXT
            },
        );
        assert!(length <= MAX_BYTES as u64 || slot == 0 && length <= MAX_LONE_BYTES as u64);
        for (page, bytes) in (0..).zip(sent.chunks(PAGE as usize)) {
            write(data + page * PAGE, bytes)?;
        }
        // All the rest is in one page, so only this write can fault.
        words(header, &[kind, sector, ticket.0, wanted])?;
        let times = if let Io::Burst(_, times) = io {
            *times
        } else {
            1
        };
        write(header + 29, &[times - 1])?;
        let split = length.min(FIRST_SEGMENT);
        let buffers = [
            (header, 16, NEXT),
            (data, split, flags),
            (data + split, length - split, flags),
            (header + 28, 1, DEVICE_WRITES),
        ];
        for (index, (address, bytes, flags)) in
            (4 * slot..).zip(buffers.into_iter().filter(|it| it.1 > 0))
        {
            words(
                area + 16 * index,
                &[address, bytes | flags << 32 | (index + 1) << 48],
            )?;
        }
        for _ in 0..times {
            let available = u16::from_le_bytes(read(area + AVAILABLE + 2)?);
            write(
                area + AVAILABLE + 4 + 2 * u64::from(available % QUEUE_SIZE),
                &(4 * slot as u16).to_le_bytes(),
            )?;
            write(
                area + AVAILABLE + 2,
                &available.wrapping_add(1).to_le_bytes(),
            )?;
        }
        write(area + MUST_NOTIFY, &[1])?;
        requests.pop_front();
    }
    Ok(())
}
