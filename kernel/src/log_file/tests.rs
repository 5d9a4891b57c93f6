use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use disk_layout::slots::BOOT_TYPE;
use platform::tree::ResetCause;

use super::*;
use crate::restart::Ending;
use crate::testing::{FakeDisk, advance_us};

/// The first partition has one reserved sector and one table. Its clusters are a sector, and the first is the root.
const PARTITION: u64 = 1_000;
const TABLE: u64 = PARTITION + 1;
const ROOT: u64 = TABLE + 200;
const FILE: u64 = 8_192;
const FIRST_CLUSTER: u64 = FILE - ROOT + 2;
const LAST_CLUSTER: u64 = FIRST_CLUSTER + 8_191;
const SECTORS: u64 = 20_000;
const WRITTEN_BYTES: usize = CRASH_BYTES + STRANDED_BYTES;

fn patch(card: &FakeDisk, sector: u64, at: u64, bytes: &[u8]) {
    let sector = sector + at / 512;
    let mut old = card.read(sector, 1);
    old[at as usize % 512..][..bytes.len()].copy_from_slice(bytes);
    card.write(sector, &old);
}

fn card() -> FakeDisk {
    let card = FakeDisk::default();
    card.state().sectors = Some(SECTORS);
    let partitions = [(PARTITION, 17_000), (18_000, 100), (19_000, 100)];
    for (at, (first, sectors)) in (446..).step_by(16).zip(partitions) {
        patch(&card, 0, at + 4, &[BOOT_TYPE]);
        patch(&card, 0, at + 8, &(first | sectors << 32).to_le_bytes());
    }
    patch(&card, 0, 510, &[0x55, 0xaa]);
    patch(&card, PARTITION, 510, &[0x55, 0xaa]);
    patch(&card, PARTITION, 11, &[0, 2, 1, 1, 0, 1]);
    for (at, value) in [(32, 17_000_u32), (36, 200), (44, 2)] {
        patch(&card, PARTITION, at, &value.to_le_bytes());
    }
    patch(&card, ROOT, 0, b"AUTOBOOTTXT");
    patch(&card, ROOT, 32, b"HEARTH  LOG");
    patch(&card, ROOT, 58, &(FIRST_CLUSTER as u16).to_le_bytes());
    patch(&card, ROOT, 60, &(4_u32 << 20).to_le_bytes());
    for cluster in FIRST_CLUSTER..LAST_CLUSTER {
        let next = cluster as u32 + 1;
        patch(&card, TABLE, cluster * 4, &next.to_le_bytes());
    }
    patch(&card, TABLE, LAST_CLUSTER * 4, &[0xff, 0xff, 0xff, 0x0f]);
    card
}

fn ram() -> &'static [AtomicU64] {
    Vec::from_iter((0..RetainedLog::BYTES / 8).map(|_| AtomicU64::new(0))).leak()
}

/// What a boot leaves that fills its log and panics.
fn ram_after_panic(message: &str) -> &'static [AtomicU64] {
    let (ram, log) = (ram(), Box::<RemoteLog>::default());
    log.recall(Some(ram), None);
    (0..500).for_each(|n| log.append(format_args!("old {n}")));
    let mut retained = log.retained().unwrap();
    retained.record(Ending::Panic);
    writeln!(retained, "hearth: PANIC: {message}").unwrap();
    ram
}

struct Board {
    disk: &'static BoardDisk<FakeDisk>,
    log: Box<RemoteLog>,
    file: LogFile,
}

impl Board {
    fn boot(card: &FakeDisk) -> Self {
        Self::boot_with(card, ram(), || Some(card.clone()))
    }

    fn boot_with(
        card: &FakeDisk,
        ram: &'static [AtomicU64],
        open_card: impl FnOnce() -> Option<FakeDisk>,
    ) -> Self {
        let board = Self {
            disk: card.boot(),
            log: Box::default(),
            file: LogFile::new(),
        };
        let hooks = DiskHooks {
            damage: Box::leak(Box::default()),
            while_blocked: || advance_us(100),
        };
        let has_run = ram[0].load(Relaxed) != 0;
        board
            .log
            .recall(Some(ram), has_run.then_some(ResetCause::Watchdog));
        board.file.save_crash_report(&board.log, hooks, open_card);
        board.file.enable();
        board
    }

    fn run(&self, seconds: u64, is_stranded: bool) {
        for _ in 0..seconds {
            self.file.poll(self.disk, is_stranded);
            for _ in 0..10 {
                let polled = self.disk.poll(|_, done| {
                    self.file.complete(self.disk, &self.log, done[0].result);
                });
                polled.unwrap();
            }
            advance_us(POLL_US);
        }
    }
}

fn text(card: &FakeDisk) -> String {
    let text = String::from_utf8(card.read(FILE, WRITTEN_BYTES as u64 / 512)).unwrap();
    text.trim_end_matches(['\0', ' ', '\n']).into()
}

#[test]
fn a_stranded_board_writes_its_log_once_and_nothing_else() {
    let card = card();
    let around = || {
        let end = FILE + WRITTEN_BYTES as u64 / 512;
        [card.read(0, FILE), card.read(end, SECTORS - end)]
    };
    let (board, before) = (Board::boot(&card), around());
    board.log.append(format_args!("nobody leads"));
    for (seconds, is_stranded) in [(25, true), (100, false), (25, true)] {
        board.run(seconds, is_stranded);
        assert_eq!(text(&card), "");
    }
    board.run(10, true);
    board.log.append(format_args!("too late"));
    board.run(100, true);
    assert_eq!(board.file.poll(board.disk, true), Ticks::NEVER);
    card.cut_power();
    assert!(text(&card).ends_with("] nobody leads"), "{}", text(&card));
    assert!(around() == before);
}

#[test]
fn crashes_and_stranded_boots_do_not_overwrite_each_other() {
    let card = card();
    let crash = |message| Board::boot_with(&card, ram_after_panic(message), || Some(card.clone()));
    // The report is durable although this boot never reaches its core loop.
    crash("first");
    card.cut_power();
    let report = text(&card);
    assert!(report.contains("\nThis board restarted after a bug in Hearth: PANIC: first\n"));
    assert!(report.ends_with("] old 499\nhearth: PANIC: first"));

    let stranded = Board::boot(&card);
    stranded.log.append(format_args!("nobody leads"));
    stranded.run(40, true);
    assert!(text(&card).starts_with(&report));

    // A boot writes only once, even if it is stranded after a crash.
    crash("second").run(40, true);
    let text = text(&card);
    assert!(text.contains("PANIC: second") && !text.contains("PANIC: first"));
    assert!(text.contains(&format!("\n{STRANDED_HEADING}")) && text.ends_with("] nobody leads"));
}

#[test]
fn a_report_that_could_not_be_saved_follows_the_full_log_of_a_stranded_boot() {
    let card = card();
    let board = Board::boot_with(&card, ram_after_panic("lost"), || {
        card.state().failures = 1;
        Some(card.clone())
    });
    (0..3_000).for_each(|n| board.log.append(format_args!("new {n}")));
    board.run(40, true);
    let text = text(&card);
    assert!(text.contains("] new 2999\n\n-- ") && text.ends_with("] old 499\nhearth: PANIC: lost"));
}

#[test]
fn a_hang_while_saving_a_report_is_not_repeated() {
    let (card, ram) = (card(), ram_after_panic("first"));
    let mut at_hang = Vec::new();
    Board::boot_with(&card, ram, || {
        at_hang.extend(ram.iter().map(|it| AtomicU64::new(it.load(Relaxed))));
        None
    });
    Board::boot_with(&card, at_hang.leak(), || panic!("the card is opened again"));

    // A hang at any later time is reported.
    Board::boot_with(&card, ram, || Some(card.clone()));
    assert!(text(&card).contains("This board hung"));
}

#[test]
fn only_the_first_crash_of_a_loop_is_written() {
    let (card, ram) = (card(), ram_after_panic("first"));
    // Each of these boots ends with a hang.
    let run_for = |microseconds| {
        let board = Board::boot_with(&card, ram, || Some(card.clone()));
        advance_us(microseconds);
        board.file.poll_crash_loop(&board.log);
    };
    for microseconds in [0, CRASH_LOOP_US / 2, CRASH_LOOP_US] {
        run_for(microseconds);
        assert!(text(&card).ends_with("PANIC: first"));
    }
    run_for(0);
    assert!(text(&card).contains("This board hung"));
}

#[test]
fn sectors_that_are_no_longer_the_files_are_left_alone() {
    let moved = (FIRST_CLUSTER as u16 + 1).to_le_bytes();
    let changes: [(&str, u64, u64, &[u8]); 13] = [
        ("deleted", ROOT, 32, &[0xe5]),
        ("renamed", ROOT, 40, b"TXT"),
        ("after the folder's end", ROOT, 0, &[0]),
        ("a folder", ROOT, 43, &[0x10]),
        ("shorter", ROOT, 60, &[0, 1, 0, 0]),
        ("not aligned", ROOT, 58, &moved),
        ("beyond the partition", ROOT, 52, &[1]),
        ("fragmented", TABLE, (FIRST_CLUSTER + 5_000) * 4, &[3, 0]),
        ("freed", TABLE, LAST_CLUSTER * 4, &[0; 4]),
        ("FAT16", PARTITION, 22, &[1]),
        ("no clusters", PARTITION, 13, &[0]),
        ("larger than its partition", PARTITION, 34, &[1]),
        ("another kind of partition", 0, 450, &[0x83]),
    ];
    for (what, sector, at, bytes) in changes {
        let card = card();
        let board = Board::boot(&card);
        // The card is changed after the boot.
        board.run(20, true);
        patch(&card, sector, at, bytes);
        let before = card.read(0, SECTORS);
        board.run(20, true);
        Board::boot_with(&card, ram_after_panic(what), || Some(card.clone()));
        assert!(card.read(0, SECTORS) == before, "{what}");
        let is_over = board.file.poll(board.disk, true) == Ticks::NEVER;
        assert!(is_over, "{what}");
    }
}

#[test]
fn a_failed_read_ends_the_attempt() {
    let card = card();
    let board = Board::boot(&card);
    card.state().failures = 1;
    board.run(100, true);
    assert_eq!(text(&card), "");
}
