//! Boards move to USB disks, and find them again.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::media::{
    AttachedDisk, DiskChange, DiskRole, PoolSource, Reply, Request,
};
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::state::types::{Operation, Wanted};
use disk_layout::slots::BootChoice;
use platform::tree::Loader;
use storage::Kind;
use storage::label::PoolLabel;

use super::cluster::Cluster;
use super::growth::{SMALL_SECTORS, flashed_card};
use crate::agent::{MemberHost as _, answer_media};
use crate::media::{BootDisk, Media};
use crate::pool::checksum;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Answer, Drive, Io};
use crate::testing::package::{disk_guest, guest, local};
use crate::time;
use crate::upgrade::tests::{DIGEST, sealed};

const MISSING: &str = "alert Disk: its USB disk";

fn blank_disk() -> FakeDisk {
    let disk = FakeDisk::default();
    disk.state().sectors = Some(4 * SMALL_SECTORS);
    disk
}

fn pool() -> FakeDisk {
    FakeDisk::with_pool().with_volume("data", Kind::Thin, 1)
}

/// Board 0 has a guest with a local volume on its card, and a blank disk at `usb1`.
struct Lab {
    cluster: Cluster,
    drive: Drive,
    card: FakeDisk,
    ssd: FakeDisk,
    /// That of the last scan, and of the change that follows it.
    id: u64,
}

impl Lab {
    fn new(boards: u8) -> Self {
        let guest = disk_guest("db", &[local("data")]);
        let (drive, ssd) = (Drive::of(&guest, 0), blank_disk());
        let cluster = Cluster::start_with(boards, &[guest], || Some(pool()));
        cluster.boards[0].usb.plug(&[&ssd]);
        let card = cluster.boards[0].disk.clone().unwrap();
        let mut lab = Self {
            cluster,
            drive,
            card,
            ssd,
            id: 0,
        };
        lab.write(0, 1);
        lab
    }

    fn moved() -> Self {
        let mut lab = Self::new(1);
        lab.use_disk("usb1", PoolSource::Copy);
        lab
    }

    fn media(&self) -> &Media<FakeDisk> {
        self.cluster.boards[0].machine.select();
        self.cluster.boards[0].core.media().unwrap()
    }

    /// Repeats a request until the board is done with it. The guest counts as having left.
    fn ask(&mut self, request: Request) -> Reply {
        let is_switch = matches!(request, Request::Switch { .. });
        for _ in 0..30_000 {
            match self.media().answer(request, true).unwrap() {
                Reply::Busy {} => self.cluster.step(),
                Reply::Progress { is_ready, .. } if !is_ready || is_switch => self.cluster.step(),
                reply => return reply,
            }
        }
        panic!("{request:?} does not end");
    }

    fn list(&mut self) -> Vec<AttachedDisk> {
        self.id += 1;
        let id = self.id;
        let page = |index| match self.ask(Request::List { id, index }) {
            Reply::Disk { disk, .. } => Some(disk),
            _ => None,
        };
        (0..).map_while(page).collect()
    }

    fn roles(&mut self) -> Vec<DiskRole> {
        self.list().iter().map(|it| it.role).collect()
    }

    fn request(&mut self, name: &str, source: PoolSource, discard: bool) -> Request {
        let fingerprint = self
            .list()
            .iter()
            .find(|it| it.name == name)
            .unwrap()
            .fingerprint;
        Request::Prepare {
            id: self.id,
            change: DiskChange {
                fingerprint,
                source,
                discard,
            },
        }
    }

    fn prepare(&mut self, name: &str, source: PoolSource) -> Reply {
        let request = self.request(name, source, false);
        self.ask(request)
    }

    fn switch(&mut self) {
        assert_eq!(self.ask(Request::Switch { id: self.id }), Reply::Done {});
        self.cluster
            .run_until("it restarts", |it| !it.boards[0].is_on());
        self.cluster.reboot(0);
    }

    fn use_disk(&mut self, name: &str, source: PoolSource) {
        self.prepare(name, source);
        self.switch();
    }

    fn write(&mut self, block: u64, byte: u8) {
        for io in [Io::Write(8 * block, vec![byte; 4096]), Io::Flush] {
            self.cluster.io(self.drive, io).unwrap();
        }
    }

    fn read(&mut self, block: u64) -> Answer {
        self.cluster.io(self.drive, Io::Read(8 * block, 4096))
    }

    #[track_caller]
    fn expect(&mut self, block: u64, byte: u8) {
        assert!(self.read(block) == Ok(vec![byte; 4096]), "block {block}");
    }

    fn boot_with(&mut self, disks: &[&FakeDisk]) {
        self.cluster.boards[0].usb.plug(disks);
        self.cluster.reboot(0);
    }

    fn logged(&self, text: &str) -> bool {
        self.cluster.boards[0].logged(text) > 0
    }

    fn datasets(&self) -> Option<usize> {
        Some(
            self.cluster.boards[0]
                .parts
                .pool
                .lock()?
                .pool()
                .datasets()
                .count(),
        )
    }
}

#[track_caller]
fn assert_failed(reply: &Reply, text: &str) {
    assert!(
        matches!(reply, Reply::Failed { reason } if reason.contains(text)),
        "{reply:?}"
    );
}

#[test]
fn a_move_takes_the_journal_and_every_write_of_a_running_guest_and_grows_the_pool() {
    let mut lab = Lab::new(3);
    assert_eq!(lab.cluster.boards[0].usb.state().scans, 0);
    let request = lab.request("usb1", PoolSource::Copy, false);
    let mut blocks = 0;
    while !matches!(
        lab.media().answer(request, false),
        Some(Reply::Progress { is_ready: true, .. })
    ) {
        blocks += 1;
        lab.write(blocks.into(), blocks);
        lab.cluster.run_ms(5);
    }
    assert!(blocks > 3);
    lab.write(0, 200);
    lab.media();
    let early = answer_media(&lab.cluster.boards[0].core, Request::Switch { id: lab.id });
    assert_eq!(early, Some(Reply::Busy {}));
    let want = |wanted| Operation::Want {
        guest: GuestId(0),
        wanted,
    };
    lab.cluster.submit(want(Wanted::Stopped));
    lab.switch();
    assert!(lab.logged("its pool has grown") && lab.logged("remembers what it promised"));
    let card = lab.card.image();
    lab.cluster.submit(want(Wanted::Running));
    lab.expect(0, 200);
    (1..=blocks).for_each(|it| lab.expect(it.into(), it));
    lab.write(0, 7);
    assert!(lab.card.equals(&card) && !lab.logged("alert"));
    assert_eq!(lab.roles(), [DiskRole::Leftover, DiskRole::InUse]);
}

#[test]
fn a_write_that_the_copy_could_overtake_is_waited_for() {
    let mut lab = Lab::new(1);
    let request = lab.request("usb1", PoolSource::Copy, false);
    lab.card.state().holds_request = true;
    let write = lab.drive.start(Io::Write(8, vec![2; 4096]));
    lab.cluster.run_ms(10);
    lab.media().answer(request, true);
    lab.cluster.run_ms(500);
    lab.card.state().holds_request = false;
    lab.cluster.wait_for(write).unwrap();
    lab.switch();
    lab.expect(1, 2);
}

#[test]
fn a_power_cut_at_any_flush_of_the_switch_loses_nothing() {
    let mut lab = Lab::new(1);
    lab.prepare("usb1", PoolSource::Copy);
    lab.write(0, 2);
    let (cuts, disks) = (
        Rc::new(RefCell::new(Vec::new())),
        [lab.card.clone(), lab.ssd.clone()],
    );
    for disk in &disks {
        let (cuts, disks) = (cuts.clone(), disks.clone());
        disk.state().after_flush = Some(Rc::new(move || {
            cuts.borrow_mut()
                .push(disks.each_ref().map(FakeDisk::image))
        }));
    }
    lab.switch();
    let mut outcomes = Vec::new();
    for [card, ssd] in cuts.take() {
        lab.card.replace_with(&card);
        lab.boot_with(&[&ssd]);
        lab.expect(0, 2);
        let has_moved = lab.media().boot_card().is_some();
        // This is all that an earlier release would look for.
        assert_eq!(
            PoolLabel::find(&mut lab.card.image(), checksum).is_none(),
            has_moved
        );
        assert!(has_moved || matches!(lab.roles()[1], DiskRole::Blank | DiskRole::Leftover));
        outcomes.push(has_moved);
    }
    outcomes.dedup();
    assert_eq!(outcomes, [false, true]);
}

#[test]
fn a_missing_disk_brings_nothing_back_and_a_late_one_is_found() {
    let mut lab = Lab::moved();
    let (ssd, other) = (lab.ssd.clone(), pool());
    // Only the redirect's third copy is left.
    lab.card.write(0, &vec![0xff; 1 << 20]);
    lab.boot_with(&[&other]);
    assert!(lab.logged(MISSING) && lab.datasets().is_none() && other.equals(&pool()));
    lab.cluster.boards[0].usb.plug(&[&other, &ssd]);
    assert_eq!(
        lab.roles(),
        [DiskRole::Leftover, DiskRole::Pool, DiskRole::Own]
    );
    lab.use_disk("usb2", PoolSource::Existing);
    lab.expect(0, 1);

    lab.cluster.boards[0].usb.state().appears_at = Some(time::after_us(10_000_000));
    lab.boot_with(&[&ssd]);
    lab.expect(0, 1);
    lab.boot_with(&[&ssd, &ssd.image()]);
    assert!(lab.logged("usb1 and usb2 are copies of it"));
    lab.cluster.boards[0].usb.state().error = Some("PCIe has no link");
    lab.boot_with(&[&ssd]);
    assert!(lab.logged(MISSING) && lab.logged("PCIe has no link"));
}

#[test]
fn a_board_restarts_when_its_disk_appears_and_for_no_other() {
    let mut lab = Lab::moved();
    let (ssd, other) = (lab.ssd.clone(), pool());
    lab.boot_with(&[]);
    lab.cluster.boards[0]
        .usb
        .plug(&[&other, &ssd, &ssd.image()]);
    lab.cluster.run_ms(10_000);
    assert!(lab.logged(MISSING) && lab.cluster.boards[0].is_on());
    lab.cluster.boards[0].usb.plug(&[&other, &ssd]);
    lab.cluster
        .run_until("the board restarts", |it| it.boards[0].has_reset());
    lab.cluster.reboot(0);
    lab.expect(0, 1);
    assert!(other.equals(&pool()));
}

#[test]
fn a_member_restarts_for_its_late_disk_only_when_guests_and_quorum_can_do_without_it() {
    let mut cluster = Cluster::start_with(3, &[guest("web")], || Some(pool()));
    cluster.boards[1].usb.state().bootargs = "hearth.disk=usb:S1";
    cluster.boards[1].disk = None;
    // This boot blocks for 20 s, in which the others lose their leases too.
    cluster.reboot(1);
    cluster.run_ms(3_000);
    cluster.execute(Operation::Migrate {
        guest: GuestId(0),
        to: Some(BoardId(1)),
        downtime: None,
    });
    cluster.run_until("web is on board 1", |it| it.owner("web") == Some(1));
    cluster.run_ms(500);
    let boots = cluster.boots();
    cluster.boards[2].kill();
    cluster.boards[1].usb.plug(&[&pool()]);
    cluster.run_ms(10_000);
    assert!(cluster.boards[1].is_on());
    cluster.reboot(2);
    cluster.run_until("the board restarts", |it| it.boards[1].has_reset());
    assert!(cluster.owner("web").is_some() && cluster.boots() == boots);
}

#[test]
fn boards_that_miss_their_disks_take_no_part_in_founding_another_cluster() {
    let mut lab = Lab::new(3);
    lab.cluster.boards[2].disk = None;
    lab.cluster.reboot(2);
    for board in 0..2 {
        lab.cluster.boards[board].usb.state().bootargs = "hearth.disk=usb:absent";
        lab.cluster.reboot(board);
    }
    lab.cluster.run_ms(4_000);
    assert!(lab.logged(MISSING));
    assert_eq!(lab.cluster.state(0, |it| it.index.0), 0);
}

#[test]
fn a_disk_that_fails_while_its_pool_is_opened_counts_as_missing_but_a_blank_one_does_not() {
    fn fail_after_flush(disk: &FakeDisk) {
        let same = disk.clone();
        disk.state().after_flush = Some(Rc::new(move || same.state().is_gone = true));
    }
    let mut lab = Lab::moved();
    let usb = lab.cluster.boards[0].usb.clone();
    usb.state().on_open = Some(fail_after_flush);
    for bootargs in ["", "hearth.disk=usb:S1"] {
        usb.state().bootargs = bootargs;
        lab.cluster.reboot(0);
        assert!(lab.logged("no volumes that it can read") && lab.media().is_disk_missing());
    }
    usb.state().on_open = None;
    lab.cluster.reboot(0);
    lab.expect(0, 1);
    lab.boot_with(&[&blank_disk()]);
    assert!(!lab.media().is_disk_missing());
}

#[test]
fn a_dead_card_or_a_dead_disk_is_replaced() {
    let mut lab = Lab::moved();
    let ssd = lab.ssd.clone();
    lab.card.state().is_gone = true;
    lab.write(0, 2);
    assert!(lab.logged("the SD card that it boots from has failed") && lab.logged("--adopt"));
    lab.card.replace_with(&pool());
    lab.boot_with(&[&ssd]);
    assert_eq!(
        lab.list()[1].contents,
        "a pool with the volumes of board-0 in cluster home"
    );
    lab.use_disk("usb1", PoolSource::Existing);
    lab.expect(0, 2);

    for name in ["usb1", "card"] {
        lab.boot_with(&[&blank_disk()]);
        assert_failed(&lab.prepare(name, PoolSource::Copy), "cannot be copied");
        assert_failed(&lab.prepare(name, PoolSource::Existing), "has no pool");
        lab.use_disk(name, PoolSource::Empty);
        assert_eq!(lab.datasets(), Some(0));
        assert_eq!(lab.media().boot_card().is_none(), name == "card");
    }
}

#[test]
fn a_pool_moves_on_to_another_usb_disk_which_discards_only_on_request() {
    let (mut lab, next) = (Lab::moved(), blank_disk());
    lab.cluster.boards[0].usb.plug(&[&lab.ssd, &next]);
    lab.use_disk("usb2", PoolSource::Copy);
    assert!(lab.logged("at usb2") && !lab.list()[2].discard);
    assert!(lab.list()[1].contents.ends_with("outdated by a move"));
    let request = lab.request("usb2", PoolSource::Existing, true);
    lab.ask(request);
    lab.switch();
    assert!(!next.state().cannot_discard);
    // A driver that has given discards up must not hide that the next boot sends them again.
    next.state().cannot_discard = true;
    assert!(lab.list()[2].discard);
    lab.expect(0, 1);
}

#[test]
fn a_copy_that_fails_or_is_cancelled_leaves_the_board_on_its_card() {
    let mut lab = Lab::new(1);
    lab.ssd.state().drops_writes = true;
    assert_failed(&lab.prepare("usb1", PoolSource::Copy), "other bytes");
    lab.ssd.state().drops_writes = false;
    let free = lab.cluster.boards[0].free_frames();
    for reason in ["cancelled", "unplugged", "present disk has failed"] {
        let request = lab.request("usb1", PoolSource::Copy, false);
        lab.media().answer(request, true);
        lab.cluster.run_ms(10);
        assert_eq!(lab.roles()[1], DiskRole::Leftover);
        match reason {
            "cancelled" => _ = lab.ask(Request::Cancel { id: request.id() }),
            "unplugged" => lab.ssd.state().is_gone = true,
            _ => lab.card.state().is_gone = true,
        }
        assert_failed(&lab.ask(request), reason);
        assert!(reason != "cancelled" || lab.cluster.boards[0].free_frames() == free);
        lab.ssd.state().is_gone = false;
    }
    lab.cluster.reboot(0);
    lab.expect(0, 1);
    assert!(lab.media().boot_card().is_none());
}

#[test]
fn an_unreadable_sector_costs_only_its_block() {
    let mut lab = Lab::new(1);
    lab.write(1, 0x5a);
    lab.write(2, 3);
    let request = lab.request("usb1", PoolSource::Copy, false);
    let sector = *lab.card.find(&[0x5a; 512]).iter().min().unwrap();
    lab.card.state().unreadable = Some(sector);
    assert!(matches!(
        lab.ask(request),
        Reply::Progress {
            unreadable_sectors: 1,
            ..
        }
    ));
    lab.switch();
    assert!(lab.read(1).is_err());
    lab.expect(2, 3);
}

#[test]
fn a_card_that_keeps_a_label_never_hands_over() {
    let mut lab = Lab::new(1);
    lab.prepare("usb1", PoolSource::Copy);
    lab.card.state().worn = 0..16;
    lab.switch();
    lab.expect(0, 1);
    assert!(lab.media().boot_card().is_none());
}

#[test]
fn a_disk_is_named_by_its_contents_and_left_alone_if_it_changes_after_the_listing() {
    let mut lab = Lab::new(1);
    let request = lab.request("usb1", PoolSource::Copy, false);
    let mut start = vec![0; 2048];
    start[512..520].copy_from_slice(b"EFI PART");
    for (entry, range) in start[1024..]
        .chunks_mut(128)
        .zip([[2048, 206_847], [u64::MAX, 7]])
    {
        entry[0] = 1;
        entry[32..48].copy_from_slice(range.map(u64::to_le_bytes).as_flattened());
    }
    lab.ssd.write(0, &start);
    start[3..11].copy_from_slice(b"NTFS    ");
    lab.ssd.write(2048, &start);
    let before = lab.ssd.image();
    assert_failed(&lab.ask(request), "disks have changed");
    assert_eq!(
        lab.list()[1].contents,
        "2 partitions: NTFS (100 MiB), beyond the end (0 MiB)"
    );
    assert!(lab.ssd.equals(&before));
    assert_eq!(lab.roles()[1], DiskRole::Foreign);
    lab.ssd.replace_with(&FakeDisk::with_extents(SMALL_SECTORS));
    assert_eq!(lab.roles()[1], DiskRole::Extents);
}

#[test]
fn an_upgrade_goes_to_the_card_even_while_the_usb_disk_fails() {
    let mut lab = Lab::new(1);
    lab.card
        .replace_with(&flashed_card(BootChoice::Usual(0), false, SMALL_SECTORS));
    lab.cluster.reboot(0);
    lab.use_disk("usb1", PoolSource::Copy);
    let board = &lab.cluster.boards[0];
    let (upgrade, media) = (
        board.parts.upgrade,
        crate::board::Platform::media(&board.core.platform),
    );
    upgrade.initialise(media.unwrap().boot_card().unwrap(), lab.card.boot_source(0));
    upgrade.step(CardStep::Write, &DIGEST, || sealed(70));
    lab.ssd.state().is_gone = true;
    lab.cluster.run_ms(10);
    assert_eq!(
        upgrade.step(CardStep::Look, &DIGEST, || None).checked,
        70 * 512
    );
}

#[test]
fn a_board_that_boots_from_usb_takes_only_its_own_flashed_disk() {
    let mut lab = Lab::new(1);
    let flashed = || flashed_card(BootChoice::Usual(0), false, SMALL_SECTORS);
    let (own, other) = (flashed(), flashed());
    let mut first = own.read(0, 1);
    first[440..444].copy_from_slice(&checksum(b"home/board-0").to_le_bytes());
    own.write(0, &first);
    lab.cluster.boards[0].usb.state().bootargs = "hearth.disk=usb";
    // A card that has only volumes stays in use, as in earlier releases.
    lab.card.write(0, &[0xff; 512]);
    lab.boot_with(&[&other, &own]);
    lab.expect(0, 1);
    lab.card.replace_with(&flashed());
    lab.boot_with(&[&other, &own]);
    assert!(lab.logged("at usb2") && lab.datasets() == Some(0));
    lab.boot_with(&[&other]);
    assert!(lab.logged(MISSING) && other.equals(&flashed()) && lab.card.equals(&flashed()));
    assert!(lab.logged("another board") && !lab.logged("--adopt"));
    lab.boot_with(&[&blank_disk()]);
    assert!(lab.media().is_disk_missing());
    lab.cluster.replace_package(0, vec![0; 512]);
    lab.boot_with(&[&own]);
    assert!(lab.logged("without a usable boot package") && !lab.logged("another board"));
}

#[test]
fn a_board_that_boots_from_a_plain_stick_uses_its_card() {
    for (bootargs, partition, expected) in [
        ("", 0, BootDisk::Card),
        ("", 1, BootDisk::Card),
        ("", 2, BootDisk::FlashedUsb),
        ("", 3, BootDisk::FlashedUsb),
        ("hearth.disk=card", 2, BootDisk::Card),
        ("hearth.disk=usb", 1, BootDisk::FlashedUsb),
    ] {
        let loader = Loader {
            partition,
            can_try: true,
        };
        assert_eq!(BootDisk::of(bootargs, Some(loader)), expected);
    }
}

/// Copies of a disk with a pool, after a newer release has written its label or its superblocks.
fn newer_copies(disk: &FakeDisk) -> [FakeDisk; 3] {
    [
        disk.image().with_newer_label(0),
        disk.image().with_newer_label(1),
        disk.image().with_newer_superblocks(),
    ]
}

#[test]
fn a_spare_disk_of_a_newer_release_is_neither_erased_nor_adopted() {
    let mut lab = Lab::new(1);
    for newer in newer_copies(&pool()) {
        lab.ssd.replace_with(&newer);
        for source in [PoolSource::Copy, PoolSource::Existing, PoolSource::Empty] {
            assert_failed(&lab.prepare("usb1", source), "newer release");
        }
        assert!(lab.ssd.equals(&newer));
    }
}

#[test]
fn a_card_of_a_newer_release_is_neither_formatted_nor_redirected() {
    let mut lab = Lab::new(1);
    for newer in newer_copies(&pool()) {
        lab.card.replace_with(&newer);
        lab.cluster.reboot(0);
        for name in ["card", "usb1"] {
            assert_failed(&lab.prepare(name, PoolSource::Empty), "newer release");
        }
        assert!(lab.card.equals(&newer) && lab.ssd.equals(&blank_disk()));
    }
}

#[test]
fn a_boards_usb_disk_of_a_newer_release_is_left_alone() {
    let mut lab = Lab::new(1);
    let ssd = lab.ssd.clone();
    lab.use_disk("usb1", PoolSource::Copy);
    for copy in 0..2 {
        let newer = ssd.image().with_newer_label(copy);
        let before = newer.image();
        lab.boot_with(&[&newer]);
        assert!(
            lab.media().disk_state() == crate::disk::DiskState::UnknownFormat
                && lab.logged("newer release")
        );
        assert_failed(&lab.prepare("usb1", PoolSource::Empty), "newer release");
        assert!(newer.equals(&before));
    }
    // The card's other copies of its redirect are not written over a newer one.
    let newer = lab.card.image().with_newer_label(1);
    lab.card.replace_with(&newer);
    lab.boot_with(&[&ssd]);
    assert!(
        lab.media().disk_state() == crate::disk::DiskState::UnknownFormat
            && lab.card.equals(&newer)
    );
}
