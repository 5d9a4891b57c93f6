//! The drivers on the model, called as the kernel calls them: only after an interrupt or at their deadline.

use std::sync::MutexGuard;
use std::task::Poll;

use platform::disk::usb::UsbDisk;
use platform::disk::{Disk as _, Failure, Fault, Flush, Operation, Sector, Segment, Tag};
use platform::dma::{PAGE_BYTES, Page};
use platform::tree::{DmaWindow, IntId, Interrupt, PciHost, PciKind, Region, Trigger};
use platform::usb::{DiskId, DiskInfo, Error, Options, PAGES, Usb};

use super::model::bridge::Bridge;
use super::model::device::{Device, Speed};
use super::model::{MS, Machine, Memory, PCIE_REGISTERS, Pi4, SECOND};

pub type Disk = UsbDisk<Pi4>;
pub type Completion = (Tag, Result<(), Failure>);
pub type Outcome<T = ()> = Result<Result<T, Failure>, Fault>;

pub const SERIAL: &str = "S3Z9NB0K";
/// Buffers from this offset on lie above 3 GiB on an early board, and above 4 GiB on a later one.
pub const HIGH: u64 = 0x14_0000;
pub const BUFFER_BYTES: usize = 0x18_0000;
const DRIVER_BYTES: usize = PAGES * PAGE_BYTES;
const TIMEOUT_US: u64 = 600 * SECOND;

/// Where a disk is plugged in, its speed, and the speed of any hubs besides the built-in one.
#[derive(Clone, Copy, Debug)]
pub struct Socket(pub &'static [u8], pub Speed, pub Speed);

pub const DIRECT: Socket = Socket(&[2], Speed::Super, Speed::Super);
pub const SOCKETS: [Socket; 6] = [
    DIRECT,
    Socket(&[1, 3], Speed::High, Speed::High),
    Socket(&[1, 4], Speed::Full, Speed::High),
    Socket(&[3, 2, 4], Speed::Super, Speed::Super),
    Socket(&[1, 2, 3], Speed::Full, Speed::High),
    Socket(&[1, 2, 1], Speed::Full, Speed::Full),
];

/// How PCIe devices see memory.
#[derive(Clone, Copy, Debug)]
pub enum Stepping {
    /// The first 3 GiB, at their own addresses.
    B0,
    /// All 8 GiB, from 0x4_0000_0000 on.
    C0,
}

pub struct Rig {
    pub usb: Usb<Pi4>,
    pub socket: Socket,
    board: Pi4,
    buffers: u64,
}

impl Rig {
    pub fn new(socket: Socket) -> Self {
        Self::on(Stepping::C0, socket)
    }

    pub fn on(stepping: Stepping, socket: Socket) -> Self {
        let mut memory = Memory::new(DRIVER_BYTES + BUFFER_BYTES);
        let buffers = memory.base + DRIVER_BYTES as u64;
        memory.lent.push(memory.base..buffers);
        // SAFETY: the pages are aligned and initialised. Whatever has them also has the board, which keeps them alive.
        let pages = unsafe { std::slice::from_raw_parts_mut(memory.base as *mut Page, PAGES) };
        let window = |base, bytes, bus| DmaWindow {
            memory: Region::new(base, bytes).unwrap(),
            bus,
        };
        let (inbound, outbound) = match stepping {
            Stepping::B0 => (
                window(buffers + HIGH - (3 << 30), 3 << 30, 0),
                window(6 << 32, 64 << 20, 0xf800_0000),
            ),
            Stepping::C0 => (
                window(buffers + HIGH - (4 << 30), 8 << 30, 4 << 32),
                window(6 << 32, 1 << 30, 0xc000_0000),
            ),
        };
        let mut interrupts = [[None; 4]; 32];
        interrupts[0][0] = Some(Interrupt {
            id: IntId::new(32 + 143).unwrap(),
            trigger: Trigger::Level,
        });
        let host = PciHost {
            kind: PciKind::Bcm2711,
            registers: PCIE_REGISTERS,
            buses: [0, 255],
            outbound,
            inbound,
            coherent: false,
            interrupts,
        };
        let board = Pi4::new(memory, inbound.memory.base()..inbound.memory.end());
        let rig = Self {
            usb: Usb::new(board.clone(), host, pages),
            socket,
            board,
            buffers,
        };
        rig.plug(socket, Device::disk(socket.1, SERIAL));
        rig
    }

    pub fn machine(&self) -> MutexGuard<'_, Machine> {
        self.board.lock()
    }

    pub fn now(&self) -> u64 {
        self.machine().xhci.now
    }

    /// Plugs a device in, with any hubs that are missing on the way.
    pub fn plug(&self, Socket(path, _, hub_speed): Socket, device: Device) {
        let mut machine = self.machine();
        for depth in 1..path.len() {
            let port = machine.port(&path[..depth]);
            if port.device.is_none() {
                port.plug(Device::hub(hub_speed));
            }
        }
        machine.port(path).plug(device);
    }

    pub fn unplug(&self) -> Device {
        self.machine().port(self.socket.0).unplug()
    }

    pub fn bridge<T>(&self, body: impl FnOnce(&mut Bridge) -> T) -> T {
        body(self.machine().device(self.socket.0).bridge())
    }

    /// Polls until there is a result. The pauses grow while the driver only waits, and restart when it acts.
    pub fn wait<T>(&self, mut poll: impl FnMut() -> Poll<T>) -> T {
        let (start, mut pause) = (self.now(), 0);
        loop {
            let writes = self.machine().register_writes;
            if let Poll::Ready(result) = poll() {
                return result;
            }
            let mut machine = self.machine();
            pause = if machine.register_writes == writes {
                (4 * pause + 20).min(200 * MS)
            } else {
                20
            };
            machine.advance(pause);
            assert!(machine.xhci.now < start + TIMEOUT_US, "the driver hangs");
        }
    }

    pub fn scan(&self) -> Result<Vec<DiskInfo>, Error> {
        let mut scan = self.usb.scan();
        self.wait(|| scan.poll())
    }

    pub fn open(&self, serial: &str, options: Options) -> Disk {
        let [vendor, product] = self.machine().device(self.socket.0).ids;
        self.usb.open(
            DiskId {
                vendor,
                product,
                serial: serial.try_into().unwrap(),
            },
            options,
        )
    }

    /// Makes one attempt to connect a disk.
    pub fn connect(&self, disk: &mut Disk) -> Result<(), Error> {
        self.wait(|| disk.reconnect())
            .then_some(())
            .ok_or_else(|| disk.error().unwrap())
    }

    /// Tries for up to a minute to connect a disk, and gives it the interrupt.
    pub fn reconnect(&self, disk: &mut Disk) {
        let deadline = self.now() + 60 * SECOND;
        while let Err(error) = self.connect(disk) {
            assert!(self.now() < deadline, "{error}");
            self.machine().advance(SECOND);
        }
        disk.listen().unwrap();
    }

    /// The board's own disk, connected.
    pub fn disk(&self) -> Disk {
        let mut disk = self.open(SERIAL, Options::default());
        self.reconnect(&mut disk);
        disk
    }

    pub fn segment(&self, offset: u64, bytes: usize) -> Segment {
        Segment {
            address: self.buffers + offset,
            bytes: bytes as u32,
        }
    }

    /// Fills the segments with `data`, lends them to the controller, and queues a request.
    pub fn submit(
        &self,
        disk: &mut Disk,
        tag: Tag,
        operation: Operation,
        first: u64,
        segments: &[Segment],
        data: &[u8],
    ) {
        self.lend(segments, data);
        // SAFETY: the segments lie in the model's memory, which outlives the disk.
        unsafe { disk.submit(tag, operation, Sector(first), segments) }.unwrap();
    }

    /// Fills the segments with `data`, and lends them to the controller.
    pub fn lend(&self, segments: &[Segment], mut data: &[u8]) {
        for &Segment { address, bytes } in segments {
            self.machine()
                .memory()
                .store(address, data.split_off(..bytes as usize).unwrap());
            self.machine()
                .memory()
                .lent
                .push(address..address + u64::from(bytes));
        }
    }

    /// Takes the segments back, and returns their contents. From now on DMA to them fails the test.
    pub fn reclaim(&self, segments: &[Segment]) -> Vec<u8> {
        let (mut machine, mut data) = (self.machine(), Vec::new());
        for segment in segments {
            machine
                .memory()
                .lent
                .retain(|lent| lent.start != segment.address);
            data.extend(
                machine
                    .memory()
                    .load(segment.address, segment.bytes as usize),
            );
        }
        machine.advance(0);
        data
    }

    /// Collects completions if the interrupt or the disk's deadline asks for that.
    pub fn serve(&self, disk: &mut Disk) -> Poll<Result<Vec<Completion>, Fault>> {
        if self.machine().is_interrupting() {
            disk.acknowledge_interrupt();
            if disk.coalesce() {
                return Poll::Pending;
            }
            disk.suppress();
        } else if self.now() < disk.poll_deadline() {
            return Poll::Pending;
        }
        let mut completions = Vec::new();
        match disk.completions(usize::MAX, |tag, result| completions.push((tag, result)))? {
            0 => Poll::Pending,
            _ => Poll::Ready(Ok(completions)),
        }
    }

    /// Runs the only queued request.
    pub fn finish(&self, disk: &mut Disk) -> Outcome {
        disk.kick();
        let completions = self.wait(|| self.serve(disk))?;
        assert_eq!(completions.len(), 1);
        Ok(completions[0].1)
    }

    pub fn transfer(
        &self,
        disk: &mut Disk,
        operation: Operation,
        first: u64,
        segments: &[Segment],
        data: &[u8],
    ) -> Outcome<Vec<u8>> {
        self.submit(disk, Tag(0), operation, first, segments, data);
        let outcome = self.finish(disk);
        let data = self.reclaim(segments);
        Ok(outcome?.map(|()| data))
    }

    pub fn write(&self, disk: &mut Disk, first: u64, data: &[u8]) -> Outcome {
        let segments = [self.segment(0, data.len())];
        Ok(self
            .transfer(disk, Operation::Write, first, &segments, data)?
            .map(drop))
    }

    pub fn read(&self, disk: &mut Disk, first: u64, bytes: usize) -> Outcome<Vec<u8>> {
        let segments = [self.segment(0x8000, 512), self.segment(0x9000, bytes - 512)];
        self.transfer(disk, Operation::Read, first, &segments, &vec![0xbd; bytes])
    }

    pub fn flush(&self, disk: &mut Disk) -> Outcome {
        assert_eq!(disk.flush(Tag(0)), Ok(Flush::Underway));
        self.finish(disk)
    }

    /// Checks that a write and a flush reach the medium, and that a read returns the data.
    #[track_caller]
    pub fn round_trip(&self, disk: &mut Disk, first: u64) {
        let data = pattern(self.now(), 2048);
        assert_eq!(self.write(disk, first, &data), Ok(Ok(())));
        assert_eq!(self.flush(disk), Ok(Ok(())));
        assert!(self.medium(first, 4) == data);
        assert_eq!(
            self.read(disk, first, 2048).map(|read| read == Ok(data)),
            Ok(true)
        );
    }

    /// What would survive a power cut.
    pub fn medium(&self, first: u64, sectors: u64) -> Vec<u8> {
        let sector = |number| {
            self.bridge(|it| {
                it.drive
                    .medium
                    .get(&number)
                    .cloned()
                    .unwrap_or(vec![0; 512])
            })
        };
        (first..first + sectors)
            .map(sector)
            .collect::<Vec<_>>()
            .concat()
    }
}

/// Data whose period is a prime, so that a misplaced part shows.
pub fn pattern(seed: u64, bytes: usize) -> Vec<u8> {
    let mut period = [0; 251];
    fastrand::Rng::with_seed(seed).fill(&mut period);
    period.repeat(bytes / period.len() + 1)[..bytes].to_vec()
}
