//! Imports, exports and differences, with the code that ships at both ends of the stream.

mod board;

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_proto::ids::Span;
use cluster_proto::service::jobs::NewSnapshot;
use hearth_client::volumes::{plan_create, plan_diff, plan_export};
use hearth_client::{CancelToken, Client, Code, Plan as _, Progress, Result, templates};
use storage::requests::Sectors;

use crate::fake::Fake;
use crate::operations::rig::{MIB, assert_fails, request};
use board::Board;

/// Past the first resume point.
const INTERRUPTED_AT: usize = 17 * MIB;

/// The boards `one` and `two` with pools, on a gigabit line with a round trip of 0.5 ms.
struct Lab {
    fake: Fake,
    boards: [Board; 2],
    client: Client,
}

/// Bytes in which each block starts with its own number.
fn image(bytes: usize) -> Vec<u8> {
    let mut image = vec![1; bytes];
    for (number, block) in (0u32..).zip(image.chunks_mut(4096)) {
        block[..4].copy_from_slice(&number.to_le_bytes());
    }
    image
}

impl Lab {
    fn start() -> Self {
        let (fake, boards) = (Fake::example(), [Board::new(), Board::new()]);
        let mut cluster = fake.cluster.lock();
        (cluster.network.line_megabits, cluster.network.latency) = (Some(1_000), Span(250));
        for (fake, board) in cluster.boards.iter_mut().zip(&boards) {
            fake.jobs = Some(Box::new(board.clone()));
        }
        drop(cluster);
        Self {
            client: fake.connect(),
            fake,
            boards,
        }
    }

    fn path(&self) -> PathBuf {
        self.fake.folder.path().join("disk.img")
    }

    fn import(&mut self, image: &[u8], boards: &[&str]) -> Result<()> {
        fs::write(self.path(), image).unwrap();
        let request =
            request!("name": "data", "image": self.path(), "boards": boards, "thin": true);
        plan_create(&mut self.client, request)?
            .execute(&mut self.client)
            .map(drop)
    }

    fn export(&mut self, board: &str, snapshot: Option<&str>) -> Result<Vec<u8>> {
        let request = request!("name": "data", "file": self.path(), "overwrite": true, "boards": [board], "snapshot": snapshot);
        plan_export(&mut self.client, request)?.execute(&mut self.client)?;
        Ok(fs::read(self.path()).unwrap())
    }

    /// Runs `action` once, when a transfer has come this far.
    fn at(&mut self, offset: usize, action: impl FnOnce(&CancelToken) + Send + 'static) {
        let (action, cancel) = (Mutex::new(Some(action)), CancelToken::default());
        let token = cancel.clone();
        let progress = move |event| {
            let is_there =
                matches!(event, Progress::Transfer { bytes, .. } if bytes >= offset as u64);
            if let Some(action) = action.lock().unwrap().take_if(|_| is_there) {
                action(&token);
            }
        };
        self.client.observe(Arc::new(progress), cancel);
    }

    fn snapshot(&self, name: &str, id: u64) {
        let (volumes, new) = (
            ["data".try_into().unwrap()],
            NewSnapshot {
                name: name.try_into().unwrap(),
                id,
                time: id,
            },
        );
        let take = move |pool: &mut _| kernel::volumes::take_snapshot(pool, &volumes, &new, None);
        self.boards[0]
            .state()
            .submit(|queue, client| queue.change(client, 0, Box::new(take)).unwrap());
    }
}

#[test]
fn transfers_fill_a_gigabit_line() {
    let (mut lab, image) = (Lab::start(), image(32 * MIB));
    lab.fake.cluster.lock().min_step = Span(25);
    let started = lab.fake.cluster.now();
    lab.import(&image, &["one"]).unwrap();
    let imported = lab.fake.cluster.now();
    assert!(lab.export("one", None).unwrap() == image);
    let ratios = [imported - started, lab.fake.cluster.now() - imported]
        .map(|it| image.len() as f64 * 8e-9 / it.as_secs_f64());
    println!("import and export reach {ratios:.3?} of the line");
    assert!(ratios.iter().all(|it| *it >= 0.8));
}

#[test]
fn zeros_are_not_sent_and_a_slow_disk_causes_no_retransmissions() {
    let (mut lab, mut image) = (Lab::start(), image(8 * MIB));
    image[2 * MIB..6 * MIB].fill(0);
    image
        .chunks_mut(4096)
        .step_by(2)
        .for_each(|block| block.fill(0));
    lab.boards[1].state().disk_mb_per_s = 1;
    lab.import(&image[..8 * MIB - 100], &["one", "two"])
        .unwrap();
    let received = lab.boards.each_ref().map(|it| it.state().received);
    assert!(
        received.iter().all(|it| *it < 2 * MIB * 11 / 10),
        "{received:?}"
    );
    image[8 * MIB - 100..].fill(0);
    lab.fake.cluster.lock().network.loss_per_mille = 20;
    assert!(
        ["one", "two"]
            .iter()
            .all(|it| lab.export(it, None).unwrap() == image)
    );
}

#[test]
fn an_import_continues_by_itself_after_a_board_restarts() {
    let (mut lab, image) = (Lab::start(), image(INTERRUPTED_AT + MIB));
    let (cluster, board) = (lab.fake.cluster.clone(), lab.boards[1].clone());
    lab.at(INTERRUPTED_AT, move |_| {
        board.state().submit(|_, _| ());
        board.state().reboot();
        cluster.lock().boot(1);
    });
    lab.import(&image, &["one", "two"]).unwrap();
    assert!(lab.boards[1].state().received < INTERRUPTED_AT / 2);
    assert!(lab.export("two", None).unwrap() == image);
}

#[test]
fn a_repeated_import_continues_only_with_the_same_bytes() {
    for is_same in [true, false] {
        let (mut lab, mut image) = (Lab::start(), image(INTERRUPTED_AT + MIB));
        let cluster = lab.fake.cluster.clone();
        lab.at(INTERRUPTED_AT, move |_| cluster.lock().turn_off(1));
        assert_fails(lab.import(&image, &["two"]), Code::Unreachable);
        lab.fake.cluster.lock().boot(1);
        lab.fake.cluster.sleep(Duration::from_secs(2));
        lab.boards[1].state().received = 0;
        image[MIB] ^= u8::from(!is_same);
        image[16 * MIB..INTERRUPTED_AT].fill(0);
        lab.import(&image, &["two"]).unwrap();
        assert_eq!(lab.boards[1].state().received < 2 * MIB, is_same);
        assert!(lab.export("two", None).unwrap() == image);
    }
}

#[test]
fn a_cancelled_or_blocked_transfer_leaves_nothing() {
    let (mut lab, image) = (Lab::start(), image(2 * MIB));
    lab.boards[1].state().is_firewalled = true;
    assert!(
        lab.import(&image, &["one", "two"])
            .unwrap_err()
            .message
            .contains("two answers, but not on UDP port 7267")
    );
    assert!(lab.boards.iter().all(|it| it.state().names().is_empty()));
    lab.at(MIB, CancelToken::cancel);
    assert_fails(lab.import(&image, &["one"]), Code::Cancelled);
    assert!(lab.boards[0].state().names().is_empty());
}

#[test]
fn a_difference_turns_one_snapshot_into_the_other() {
    let mut lab = Lab::start();
    lab.import(&image(MIB), &["one"]).unwrap();
    lab.snapshot("monday", 1);
    lab.boards[0].state().submit(|queue, client| {
        let data = queue.pool().find("data").unwrap().id;
        queue
            .write(client, 0, Sectors::of_blocks(data, 15..17), 3, &[9; 8192])
            .unwrap();
        queue
            .discard(client, 0, Sectors::of_blocks(data, 60..96), 3)
            .unwrap();
    });
    lab.snapshot("tuesday", 2);
    let mut backup = lab.export("one", Some("monday")).unwrap();
    let [listed, read] = [None, Some(lab.path())].map(|file| {
        let request = request!("name": "data", "from": "monday", "to": "tuesday", "file": file, "overwrite": true);
        plan_diff(&mut lab.client, request).unwrap().execute(&mut lab.client).unwrap()
    });
    assert_eq!(
        (read.from_id, read.to_id, &read.ranges),
        (1, 2, &listed.ranges)
    );
    let chunks = Vec::from_iter(
        read.ranges
            .iter()
            .map(|it| (it.offset >> 16, it.bytes >> 16, it.zero)),
    );
    assert_eq!(chunks, [(0, 2, false), (3, 1, false), (4, 2, true)]);
    let changes = fs::read(lab.path()).unwrap();
    for range in read
        .ranges
        .iter()
        .map(|it| it.offset as usize..(it.offset + it.bytes) as usize)
    {
        backup[range.clone()].copy_from_slice(&changes[range]);
    }
    assert!(lab.export("one", Some("tuesday")).unwrap() == backup);
    assert_fails(lab.export("one", Some("sunday")), Code::NotFound);
}

#[test]
fn a_board_that_lacks_a_template_gets_it_from_another() {
    let (mut lab, mut image) = (Lab::start(), image(MIB + 5_000));
    fs::write(lab.path(), &image).unwrap();
    let add = |lab: &mut Lab, file: Option<PathBuf>| {
        templates::plan_add(&mut lab.client, request!("name": "base", "file": file))?
            .execute(&mut lab.client)
    };
    let replace_disk = |lab: &Lab, board: usize| {
        lab.fake.cluster.lock().boards[board].jobs = Some(Box::new(Board::new()))
    };
    assert_fails(add(&mut lab, None), Code::NotFound);
    let file = Some(lab.path());
    add(&mut lab, file.clone()).unwrap();
    replace_disk(&lab, 0);
    add(&mut lab, None).unwrap();
    replace_disk(&lab, 1);
    let request = request!("name": "data", "template": "base", "boards": ["two"]);
    plan_create(&mut lab.client, request)
        .unwrap()
        .execute(&mut lab.client)
        .unwrap();
    add(&mut lab, file).expect("the copies have the file's ID");
    image.resize(2 * MIB, 0);
    assert!(lab.export("two", None).unwrap() == image);
}
