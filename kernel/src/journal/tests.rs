use super::*;
use crate::testing::{FakeDisk, advance_us, log, package};

fn owner(board: u8, station: u8) -> JournalOwner {
    JournalOwner::of(&package::package(board, 3, &[]), [station; 6]).unwrap()
}

struct Board {
    medium: FakeDisk,
    disk: &'static BoardDisk<FakeDisk>,
    journal: DiskJournal<FakeDisk>,
    last_recovered: Option<Vec<u8>>,
}

impl Board {
    fn boot(medium: FakeDisk) -> Self {
        let (disk, journal, mut last_recovered) = (medium.boot(), DiskJournal::new(), None);
        let opened = journal.open(Some(disk), owner(0, 2), |found, _| {
            if let Found::Records(records) = found {
                last_recovered = records.last().map(<[u8]>::to_vec);
            }
        });
        assert_eq!(opened, Ok(()));
        Self {
            medium,
            disk,
            journal,
            last_recovered,
        }
    }

    /// A board whose journal ends with the durable record `state`, and which has just submitted `vote`.
    fn voting() -> Self {
        let board = Self::boot(FakeDisk::with_pool());
        board.journal.write(Journal::Begin, b"header");
        board.journal.write(Journal::Complete, b"state");
        board.journal.poll();
        assert_eq!(board.complete_requests(10), Ok(2));
        board.journal.write(Journal::Append, b"vote");
        board.journal.poll();
        board
    }

    fn complete_requests(&self, count: usize) -> Result<u32, JournalLost> {
        for _ in 0..count {
            self.disk
                .poll(|_, run| self.journal.complete(run[0].result))
                .unwrap();
            self.journal.poll();
        }
        self.journal.progress()
    }

    fn last_record_after_power_cut(self) -> Vec<u8> {
        self.medium.cut_power();
        Self::boot(self.medium).last_recovered.unwrap()
    }
}

#[test]
fn a_record_is_reported_exactly_when_it_survives_a_power_cut() {
    for (requests, durable, survivor) in [(0, 0, "state"), (1, 0, "state"), (2, 1, "vote")] {
        let board = Board::voting();
        assert_eq!(board.complete_requests(requests), Ok(durable));
        assert_eq!(board.last_record_after_power_cut(), survivor.as_bytes());
    }
}

#[test]
fn a_journal_follows_its_board_to_other_hardware() {
    let cases = [
        (owner(0, 2), Some(false)),
        (owner(0, 4), Some(true)),
        (owner(1, 2), None),
    ];
    for (next, expected) in cases {
        let mut board = Board::boot(FakeDisk::with_pool());
        board.journal = DiskJournal::new();
        let opened = board.journal.open(Some(board.disk), owner(0, 2), |_, _| {});
        assert_eq!(opened, Ok(()));
        board.journal.write(Journal::Begin, b"header");
        board.journal.write(Journal::Complete, b"state");
        board.journal.poll();
        assert_eq!(board.complete_requests(10), Ok(2));

        let mut moved = None;
        let opened =
            DiskJournal::new().open(Some(board.medium.boot()), next, |found, has_moved| {
                moved = matches!(found, Found::Records(_)).then_some(has_moved);
            });
        assert_eq!((opened, moved), (Ok(()), expected));
    }
}

#[test]
fn a_failed_flush_repeats_the_write() {
    let board = Board::voting();
    assert_eq!(board.complete_requests(1), Ok(0));
    board.medium.state().failures = 1;
    assert_eq!(board.complete_requests(3), Ok(1));
    assert_eq!(board.last_record_after_power_cut(), b"vote");
}

#[test]
fn what_a_restart_recovers_from_the_cache_is_flushed_first() {
    let board = Board::voting();
    assert_eq!(board.complete_requests(1), Ok(0));
    board.medium.reset_controller();
    assert_eq!(
        Board::boot(board.medium).last_record_after_power_cut(),
        b"vote"
    );
}

#[test]
fn repeated_failures_lose_the_journal_once() {
    let board = Board::voting();
    board.medium.state().failures = MAX_FAILURES as usize;
    assert_eq!(board.complete_requests(MAX_FAILURES as usize - 1), Ok(0));
    assert_eq!(board.complete_requests(1), Err(JournalLost));
    board.journal.write(Journal::Append, b"later");
    assert_eq!(board.complete_requests(4), Ok(0));
    assert_eq!(
        board.disk.damage().page(0).findings[0].subject,
        Subject::Journal
    );
}

#[test]
fn a_hung_disk_loses_the_journal() {
    let board = Board::voting();
    board.medium.state().is_hung = true;
    advance_us(HANG_TIMEOUT_US / 2);
    assert_eq!(board.complete_requests(1), Ok(0));
    advance_us(HANG_TIMEOUT_US);
    assert_eq!(board.complete_requests(1), Err(JournalLost));
    assert!(log().contains("the disk does not answer"));
}

#[test]
fn flushes_that_always_fail_lose_the_journal() {
    let board = Board::voting();
    for attempt in 1..=MAX_FAILURES {
        assert_eq!(board.complete_requests(1), Ok(0), "the write succeeds");
        board.medium.state().failures = 1;
        assert_eq!(board.complete_requests(1).is_err(), attempt == MAX_FAILURES);
    }
}

#[test]
fn a_pool_holds_the_journal_of_a_large_cluster() {
    let write_large_state = |medium| {
        let board = Board::boot(medium);
        board.journal.write(Journal::Begin, b"header");
        (0..600).for_each(|_| board.journal.write(Journal::Append, &[1; 1_300]));
        board.journal.write(Journal::Complete, b"state");
        board.journal.poll();
        board
    };
    let board = write_large_state(FakeDisk::with_pool());
    assert_eq!(board.complete_requests(10), Ok(602));
    assert_eq!(board.last_record_after_power_cut(), b"state");
}
