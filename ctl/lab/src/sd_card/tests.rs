use std::net::Shutdown;

use hearth_pack::disk::{Access, Disk, VolumeRegion};
use tempfile::NamedTempFile;

use super::*;

const DISK_BYTES: u64 = 40 << 20;
const START: Duration = Duration::ZERO;
const LATER: Duration = Duration::from_secs(60);
const READ: u16 = 0;
const WRITE: u16 = 1;
const DISCONNECT: u16 = 2;
const TRIM: u16 = 4;

/// A card with a client that has completed the handshake.
struct Rig {
    card: SdCard,
    client: UnixStream,
    file: NamedTempFile,
}

impl Rig {
    fn new() -> Self {
        let file = NamedTempFile::new().unwrap();
        file.as_file().set_len(DISK_BYTES).unwrap();
        let mut card = SdCard::new(ModelSdCard::new(SdCardKind::Steady, 1));
        let client = card.power_on(file.path(), true).unwrap();
        client.set_nonblocking(true).unwrap();
        let mut rig = Self { card, client, file };
        assert_eq!(rig.receive(), b"NBDMAGICIHAVEOPT\0\x01");
        rig.send(b"\0\0\0\x01IHAVEOPT\0\0\0\x08\0\0\0\x02ab");
        let refusal = b"\0\x03\xe8\x89\x04\x55\x65\xa9\0\0\0\x08\x80\0\0\x01\0\0\0\0";
        assert_eq!(rig.receive(), refusal);
        rig.send(b"IHAVEOPT\0\0\0\x01\0\0\0\0");
        let export = [&DISK_BYTES.to_be_bytes()[..], &[0, 0x21], &[0; 124]].concat();
        assert_eq!(rig.receive(), export);
        rig
    }

    /// Sends byte by byte, so that the server sees every incomplete message.
    fn send(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.client.write_all(&[*byte]).unwrap();
            self.card.exchange(START);
        }
    }

    /// The cookie of each request is its offset.
    fn request(&mut self, kind: u16, offset: u64, bytes: u32) {
        self.send(b"\x25\x60\x95\x13\0\0");
        self.send(&kind.to_be_bytes());
        self.send(&offset.to_be_bytes().repeat(2));
        self.send(&bytes.to_be_bytes());
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        self.request(WRITE, offset, data.len() as u32);
        self.send(data);
    }

    fn receive(&mut self) -> Vec<u8> {
        let mut all = Vec::new();
        loop {
            let before = all.len();
            self.card.exchange(START);
            let _ = self.client.read_to_end(&mut all);
            if all.len() == before {
                return all;
            }
        }
    }

    fn stored(&self) -> Vec<u8> {
        let mut start = vec![0; 4];
        self.file.as_file().read_exact_at(&mut start, 0).unwrap();
        start
    }
}

fn reply(error: u8, cookie: u8, data: &[u8]) -> Vec<u8> {
    let header = [0x67, 0x44, 0x66, 0x98, 0, 0, 0, error];
    [&header, &u64::from(cookie).to_be_bytes(), data].concat()
}

#[test]
fn a_command_takes_effect_and_is_answered_when_the_model_completes_it() {
    let mut rig = Rig::new();
    rig.write(1, b"ab");
    rig.request(READ, 0, 2 << 20);
    let due = rig.card.next_due().unwrap();
    assert_eq!(due.as_micros(), 1800);
    rig.card.poll(due - Duration::from_nanos(1)).unwrap();
    assert_eq!((rig.receive(), rig.stored()), (vec![], vec![0; 4]));
    rig.card.poll(due).unwrap();
    assert_eq!(rig.receive(), reply(0, 1, b""));
    assert_eq!(rig.stored(), b"\0ab\0");

    // The reply is larger than the socket's buffer.
    rig.card.poll(LATER).unwrap();
    let mut data = b"\0ab".to_vec();
    data.resize(2 << 20, 0);
    assert!(rig.receive() == reply(0, 0, &data));
}

#[test]
fn a_discard_of_any_length_is_one_command_and_drops_only_its_range() {
    let mut rig = Rig::new();
    rig.write(0, b"abcd");
    rig.request(TRIM, 2, DISK_BYTES as u32 - 2);
    rig.card.poll(LATER).unwrap();
    assert_eq!(rig.receive(), [reply(0, 0, b""), reply(0, 2, b"")].concat());
    assert_eq!(rig.stored(), b"ab\0\0");
    assert_eq!(rig.card.state("alpha").discards, 1);
}

#[test]
fn a_power_cut_loses_the_queued_writes_and_ends_a_stall() {
    let mut rig = Rig::new();
    rig.write(0, b"a");
    rig.card.stall(START, LATER);
    rig.write(1, b"b");
    rig.card.poll(LATER).unwrap();
    rig.card.power_off();
    rig.card.poll(2 * LATER).unwrap();
    assert_eq!(rig.stored(), b"a\0\0\0");
    rig.card.power_on(rig.file.path(), true).unwrap();
    assert_eq!(rig.card.model.flush(START), START);
}

#[test]
fn the_file_is_locked_while_the_board_has_power() {
    let mut rig = Rig::new();
    let path = rig.file.path();
    // Enlarging a disk opens and closes it in the supervisor's process.
    crate::disks::enlarge(path, 2 * DISK_BYTES).unwrap();
    assert!(Disk::open(path, Access::Write, VolumeRegion::Whole).is_err());
    let mut other = SdCard::new(ModelSdCard::new(SdCardKind::Steady, 1));
    let refusal = other.power_on(path, true).unwrap_err();
    assert!(refusal.to_string().contains("in use"), "{refusal}");
    rig.card.power_off();
    // A child that another test is starting shares the open file until it runs its program.
    let is_free = |_| {
        std::thread::sleep(Duration::from_millis(10));
        other.power_on(path, true).is_ok()
    };
    assert!((0..6000).any(is_free));
}

#[test]
fn an_error_of_the_file_reaches_the_board() {
    let mut rig = Rig::new();
    rig.file.as_file().set_len(0).unwrap();
    rig.request(READ, 7, 512);
    assert!(rig.card.poll(LATER).is_err());
    assert_eq!(rig.receive(), reply(5, 7, b""));
}

#[test]
fn a_client_that_breaks_the_protocol_is_disconnected() {
    let wrongs: [fn(&mut Rig); 7] = [
        |rig| rig.request(TRIM, 0, u32::MAX),
        |rig| rig.send(b"GET "),
        |rig| rig.request(WRITE, DISK_BYTES - 1, 2),
        |rig| rig.request(READ, u64::MAX, 2),
        |rig| rig.request(READ, 0, u32::MAX),
        |rig| rig.request(9, 0, 0),
        |rig| (0..=MAX_QUEUED).for_each(|_| rig.request(READ, 0, 1)),
    ];
    for (number, wrong) in wrongs.into_iter().enumerate() {
        let mut rig = Rig::new();
        wrong(&mut rig);
        assert!(rig.card.socket().is_none(), "case {number}");
        assert!(rig.card.take_disconnect(START).is_some(), "case {number}");
    }
}

#[test]
fn a_closed_connection_is_reported_once_unless_the_emulator_exits() {
    let closes: [fn(&mut Rig); 2] = [
        |rig| rig.request(DISCONNECT, 0, 0),
        |rig| rig.client.shutdown(Shutdown::Both).unwrap(),
    ];
    for close in closes {
        for exits in [false, true] {
            let mut rig = Rig::new();
            close(&mut rig);
            rig.card.exchange(START);
            assert_eq!(rig.card.take_disconnect(START), None);
            assert_eq!(rig.card.next_due(), Some(EXIT_GRACE));
            if exits {
                rig.card.power_off();
            }
            assert_eq!(rig.card.take_disconnect(LATER).is_none(), exits);
            assert_eq!(rig.card.next_due(), None);
        }
    }
}
