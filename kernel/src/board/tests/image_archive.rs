//! Guests whose firmware or kernel is in no board's package.

use std::cell::Cell;

use cluster_proto::client::Reply;
use cluster_proto::guest_from_manifest::new_guest;
use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::manifest::{Guest, MemoryMib};
use cluster_proto::service::datasets::DiskReport;
use cluster_proto::service::{PIECE, ServiceMessage, WINDOW};
use cluster_proto::state::types::{Digest, Manager, Operation, Wanted};
use cluster_proto::wire::codec::{Writer, whole};
use storage::dataset_info::{Role, find};
use storage::{CHUNK_BLOCKS, Error, Kind, Properties};

use super::cluster::{Cluster, TOOL, sender};
use super::local_volumes::{change, unrepaired};
use super::streams::WEB;
use crate::net::datagram::{self, FRAME_BYTES, PORT};
use crate::testing::flash_program::{CONFIRMED, FIRMWARE};
use crate::testing::package::{firmware_guest, guest, replicated};
use crate::testing::program::COUNTER;
use crate::testing::{FakeDisk, advance_us};
use crate::time::now_micros;

/// Most of the image consists of this byte.
const FILLER: u8 = 0x5a;
/// A kernel that is larger than any firmware.
const KERNEL_BYTES: usize = 5 << 20;
const KERNEL_DATASET: &str =
    "boot-image=45761320e562f8df829ccd0cb25134297d88258f9b8486c23134b8f0af2e5dad";
const DATASET: &str = "boot-image=a0e57120d77ebddedef81f7ed51443e7c0fefd5e1f87141f513ea766b5c0b67c";

fn digest() -> Digest {
    let Some(Role::BootImage(digest)) = Role::parse(DATASET) else {
        panic!("the name has a digest");
    };
    digest
}

fn holders(lab: &Cluster, according_to: usize) -> BoardSet {
    lab.state(according_to, |it| it.copies(&digest()))
}

/// The ID of a board's dataset, which is 0 while that is incomplete.
fn dataset(lab: &Cluster, board: usize) -> Option<u64> {
    let queue = lab.boards[board].parts.pool.lock().unwrap();
    queue.pool().find(DATASET).map(|it| it.metadata().id)
}

#[track_caller]
fn wait_until_stored(lab: &mut Cluster, boards: &[usize]) {
    lab.run_until("the image is stored", |lab| {
        boards.iter().all(|it| dataset(lab, *it) > Some(0))
    });
    lab.run_ms(50);
}

#[track_caller]
fn wait_until_running(lab: &mut Cluster) {
    let before = CONFIRMED.get();
    lab.run_until("the firmware runs", |_| CONFIRMED.get() > before + 1);
}

fn send(lab: &mut Cluster, message: &ServiceMessage<'_>) {
    let mut buffer = [0; FRAME_BYTES];
    let mut writer = Writer::new(&mut buffer);
    message.put(&mut writer).unwrap();
    lab.tool
        .send_service_message(BoardId(0), writer.bytes(), &mut sender(&mut lab.from_tool));
}

/// Gives the image to board 0.
fn upload(lab: &mut Cluster) {
    upload_bytes(
        lab,
        digest(),
        &[FIRMWARE, &[0; 504], &vec![FILLER; 70_000]].concat(),
    );
}

fn upload_bytes(lab: &mut Cluster, digest: Digest, image: &[u8]) {
    let length = image.len() as u32;
    for _ in 0..1_000 {
        send(lab, &ServiceMessage::Offer { digest, length });
        lab.run_ms(5);
        while let Some(frame) = lab.to_tool.pop_front() {
            let Some((_, bytes)) = datagram::read(&frame, TOOL, PORT) else {
                continue;
            };
            let reply = lab
                .tool
                .receive(now_micros(), bytes, &mut sender(&mut lab.from_tool));
            if let Some(Reply::Parcel(_, reply)) = reply
                && let Ok(ServiceMessage::Ask { first, .. }) = ServiceMessage::get(reply)
            {
                for (number, bytes) in
                    (first..first + WINDOW).zip(image.chunks(PIECE).skip(first as usize))
                {
                    send(
                        lab,
                        &ServiceMessage::Piece {
                            digest,
                            number,
                            bytes,
                        },
                    );
                }
            }
        }
        if lab.state(0, |it| it.copies(&digest)).has(BoardId(0)) {
            return;
        }
    }
    panic!("the upload is stuck");
}

fn boards() -> Cluster {
    CONFIRMED.set(0);
    let mut lab = Cluster::start_with(3, &[], || {
        Some(FakeDisk::with_pool().with_volume("data", Kind::Thin, 1))
    });
    lab.run_until("all have joined", |lab| {
        lab.state(0, |state| state.boards().all(|it| it.1.tenure.0 != 0))
    });
    lab
}

fn create_stopped(lab: &mut Cluster, guest: &Guest, kernel: Digest, allowed: BoardSet) {
    let mut guest = new_guest(guest, &[], &|_| Some(kernel)).unwrap();
    (guest.settings.wanted, guest.settings.allowed) = (Wanted::Stopped, allowed);
    guest.replicas.among = allowed;
    lab.execute(test_kit::create(guest));
}

/// Creates a stopped guest for boards 0 and 2.
fn create(lab: &mut Cluster, guest: &Guest) {
    upload(lab);
    create_stopped(lab, guest, digest(), BoardSet(0b101));
}

fn start(lab: &mut Cluster) {
    lab.execute(Operation::Want {
        guest: WEB,
        wanted: Wanted::Running,
    });
    wait_until_running(lab);
}

fn stored() -> Cluster {
    let mut lab = boards();
    create(&mut lab, &firmware_guest("web", Some(replicated("data"))));
    for board in [0, 2] {
        lab.adopt(board, "data");
    }
    wait_until_stored(&mut lab, &[0, 2]);
    lab
}

#[test]
fn the_guest_returns_after_a_power_cut_even_without_its_board() {
    let mut lab = stored();
    assert_eq!(lab.boards[0].parts.volumes.datasets(0).entries.len(), 1);
    start(&mut lab);
    lab.run_until("both copies are in sync", |lab| {
        lab.state(1, |it| it.replicas(WEB).unwrap().members().len() == 2)
    });
    (0..3).for_each(|board| lab.reboot(board));
    lab.boards[0].kill();
    wait_until_running(&mut lab);
    assert_eq!(lab.owner("web"), Some(2));
}

#[test]
fn only_a_current_state_deletes_the_image() {
    let mut lab = stored();
    lab.isolate(2);
    lab.reboot(2);
    let free = lab.boards[2].free_frames();
    lab.run_ms(2_000);
    let while_loaded = lab.boards[2].free_frames();
    assert!(while_loaded < free);
    lab.execute(Operation::DeleteGuest { guest: WEB });
    lab.run_until("board 0 deletes it", |lab| dataset(lab, 0).is_none());
    assert!(dataset(&lab, 2).is_some());
    lab.heal();
    lab.run_until("nothing is left on board 2", |lab| {
        dataset(lab, 2).is_none()
            && lab.boards[2].free_frames() > while_loaded
            && !holders(lab, 2).has(BoardId(2))
    });
}

#[test]
fn a_power_cut_at_any_step_leaves_no_torn_image() {
    let mut lab = boards();
    create(&mut lab, &firmware_guest("web", Some(replicated("data"))));
    lab.run_until("board 2 begins", |lab| dataset(lab, 2) == Some(0));
    // Each step is made durable, as a guest's flushes would.
    let (pool, mut disks) = (lab.boards[2].parts.pool, Vec::new());
    while dataset(&lab, 2) == Some(0) {
        let end = pool.lock().unwrap().pool().end();
        pool.lock().unwrap().with_pool(|pool, _| pool.seal(end));
        lab.run_until("the next step begins", |_| {
            pool.lock().unwrap().pool().end() != end
        });
        disks.push(lab.boards[2].disk.as_ref().unwrap().image());
    }
    let mut incomplete = 0;
    for disk in disks {
        lab.boards[2].disk = Some(disk);
        lab.reboot(2);
        incomplete += usize::from(dataset(&lab, 2) == Some(0));
        wait_until_stored(&mut lab, &[2]);
        assert_eq!(lab.boards[2].logged("cannot load"), 0);
    }
    assert!(incomplete >= 2);
}

#[test]
fn a_rotten_copy_is_replaced_after_a_boot_or_a_scrub() {
    let mut lab = stored();
    let rot = |lab: &mut Cluster| {
        // Until the log is sealed, damage looks like a torn write.
        lab.run_ms(2_500);
        lab.boards[0].disk.as_ref().unwrap().rot(FILLER);
    };
    let wait_until_replaced = |lab: &mut Cluster| {
        lab.run_until("it is written again", |lab| dataset(lab, 0) == Some(0));
        wait_until_stored(lab, &[0]);
    };
    rot(&mut lab);
    (0..3).for_each(|board| lab.reboot(board));
    wait_until_replaced(&mut lab);
    assert_eq!(lab.boards[0].logged("cannot load"), 1);

    rot(&mut lab);
    lab.boards[0].parts.pool.start_check(None);
    wait_until_replaced(&mut lab);
    lab.run_until("no damage is listed", |lab| unrepaired(lab).is_empty());
    lab.run_ms(100);
    (0..3).for_each(|board| lab.reboot(board));
    lab.run_ms(2_000);
    start(&mut lab);
    assert_eq!(lab.boards[0].logged("cannot load"), 0);
}

#[test]
fn a_full_pool_gets_the_image_when_it_has_space() {
    let mut lab = boards();
    change(&mut lab, |pool| {
        loop {
            let old = pool.find("data").unwrap();
            let grown = Properties {
                kind: Kind::Reserved,
                blocks: old.properties.blocks + CHUNK_BLOCKS,
                ..old.properties.clone()
            };
            match pool.update(old.id, grown) {
                Err(Error::Full) => return Ok(()),
                result => result?,
            }
        }
    });
    create(&mut lab, &firmware_guest("web", None));
    wait_until_stored(&mut lab, &[1]);
    lab.run_ms(500);
    assert_eq!(
        (lab.boards[0].logged("cannot store"), dataset(&lab, 0)),
        (1, None)
    );
    change(&mut lab, |pool| pool.delete(pool.find("data").unwrap().id));
    advance_us(30_000_000);
    wait_until_stored(&mut lab, &[0]);
}

fn is_stored(lab: &Cluster, board: usize, digest: Digest) -> bool {
    let queue = lab.boards[board].parts.pool.lock();
    queue.is_some_and(|queue| {
        find(queue.pool(), Role::BootImage(digest)).is_some_and(|it| it.metadata().id > 0)
    })
}

/// Creates a running guest on board 0, and returns the digest of its large kernel.
fn create_with_kernel(lab: &mut Cluster) -> Digest {
    let Some(Role::BootImage(digest)) = Role::parse(KERNEL_DATASET) else {
        panic!("the name has a digest");
    };
    let (mut image, mut guest) = (COUNTER.to_vec(), guest("web"));
    image.resize(KERNEL_BYTES, 0);
    upload_bytes(lab, digest, &image);
    guest.memory = MemoryMib::new(16).unwrap();
    create_stopped(lab, &guest, digest, BoardSet(0b1));
    let wanted = Wanted::Running;
    lab.execute(Operation::Want { guest: WEB, wanted });
    lab.run_until("the guest runs", |lab| lab.boards[0].runs("web"));
    digest
}

fn disk_report(lab: &mut Cluster) -> DiskReport {
    lab.to_tool.clear();
    send(lab, &ServiceMessage::AskDisk {});
    lab.run_ms(5);
    let report = lab.to_tool.iter().find_map(|frame| {
        let (_, bytes) = datagram::read(frame, TOOL, PORT)?;
        let reply = lab.tool.receive(now_micros(), bytes, &mut |_, _: &[u8]| {});
        match reply? {
            Reply::Parcel(_, reply) => match ServiceMessage::get(reply) {
                Ok(ServiceMessage::Disk { report }) => whole(report).ok(),
                _ => None,
            },
            _ => None,
        }
    });
    report.expect("board 0 answers")
}

#[test]
fn a_large_kernel_outlasts_a_power_cut_however_slowly_it_is_read() {
    let mut lab = boards();
    let digest = create_with_kernel(&mut lab);
    lab.run_until("it is stored", |lab| is_stored(lab, 0, digest));
    lab.run_ms(50);
    (0..3).for_each(|board| lab.reboot(board));
    let began = now_micros();
    while !lab.boards[0].runs("web") {
        for (is_hung, milliseconds) in [(true, 90), (false, 1)] {
            let disks = lab.boards.iter().flat_map(|it| &it.disk);
            disks.for_each(|it| it.state().is_hung = is_hung);
            lab.run_ms(milliseconds);
        }
        assert!(now_micros().since(began).0 < 60_000_000);
        assert_eq!(
            lab.state(0, |it| it.guest(WEB).map_or(0, |it| it.failures)),
            0
        );
    }
    // That is far longer than a start waits for an image from another board.
    let waited = now_micros().since(began);
    assert!(waited.0 > 8_000_000, "{waited:?}");
}

#[test]
fn a_board_with_a_pool_keeps_what_only_boards_without_one_hold() {
    let number = Cell::new(0);
    let disk = || (number.replace(number.get() + 1) == 2).then(FakeDisk::with_pool);
    let mut lab = Cluster::start_with(3, &[], disk);
    let digest = create_with_kernel(&mut lab);
    lab.run_until("it is stored", |lab| is_stored(lab, 2, digest));
}

#[test]
fn a_large_image_leaves_a_pool_some_space_and_the_board_says_so() {
    let mut lab = boards();
    change(&mut lab, |pool| {
        let (old, capacity) = (pool.find("data").unwrap(), pool.usage().capacity);
        let grown = Properties {
            kind: Kind::Reserved,
            blocks: ((capacity - KERNEL_BYTES as u64 - (1 << 20)) / 4096) as u32,
            ..old.properties.clone()
        };
        pool.update(old.id, grown)
    });
    let digest = create_with_kernel(&mut lab);
    lab.run_ms(1_000);
    assert_eq!(
        disk_report(&mut lab).unkept_image_bytes,
        KERNEL_BYTES as u64
    );

    change(&mut lab, |pool| pool.delete(pool.find("data").unwrap().id));
    advance_us(30_000_000);
    lab.run_until("it is stored", |lab| is_stored(lab, 0, digest));
    lab.run_ms(1_000);
    assert_eq!(disk_report(&mut lab).unkept_image_bytes, 0);
}

#[test]
fn a_packaged_kernel_is_stored_only_for_a_guest_that_the_next_package_will_lack() {
    let mut lab = Cluster::start_with(3, &[guest("web")], || Some(FakeDisk::with_pool()));
    lab.run_until("the guest runs", |lab| lab.owner("web").is_some());
    let digest = lab.state(0, |it| it.definition(WEB).kernel);
    for manager in [Manager::File, Manager::Trial] {
        lab.execute(Operation::SetManager {
            guest: WEB,
            manager,
        });
        lab.run_ms(600);
        assert!((0..3).all(|board| !is_stored(&lab, board, digest)));
    }
    let manager = Manager::Command;
    lab.execute(Operation::SetManager {
        guest: WEB,
        manager,
    });
    lab.run_until("it is stored", |lab| {
        (0..3).all(|board| is_stored(lab, board, digest))
    });
}

#[test]
fn a_packaged_kernel_is_stored_for_a_second_guest_that_a_command_has_made() {
    let mut lab = Cluster::start_with(3, &[guest("web")], || Some(FakeDisk::with_pool()));
    let digest = lab.state(0, |it| it.definition(WEB).kernel);
    let nas = new_guest(&guest("nas"), &[], &|_| Some(digest)).unwrap();
    lab.execute(test_kit::create(nas));
    lab.run_until("it is stored", |lab| {
        (0..3).all(|board| is_stored(lab, board, digest))
    });
}

#[test]
fn the_configuration_outlasts_a_power_cut_and_the_board_that_received_it() {
    let mut lab = boards();
    upload(&mut lab);
    lab.execute(Operation::KeepConfiguration { digest: digest() });
    wait_until_stored(&mut lab, &[0, 1, 2]);
    (0..3).for_each(|board| lab.reboot(board));
    lab.boards[0].kill();
    lab.run_until("the others have read it from their pools", |lab| {
        (1..3).all(|board| lab.state(board, |it| it.tenure(BoardId(0)).0 == 0))
            && holders(lab, 1) == BoardSet(0b110)
    });
    assert_eq!(lab.state(1, |it| it.configuration), Some(digest()));
}
