//! What a cluster makes of a disk that the offline commands have changed while its board was off.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use test_boards::{Boards, FakeDisk, UdpBoards, sparse_parts};

use super::*;

const CONFIGURATION: &str = "\
cluster = { name = 'home', standalone = false }
board = [{ name = 'alpha', address = '10.7.0.1/24' }]
";
const SECTOR_BYTES: u64 = 512;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A founded cluster of one board, whose disk is `disk.img` while it is off.
struct Home {
    folder: tempfile::TempDir,
    board: Option<UdpBoards>,
}

impl Home {
    /// The board is off afterwards.
    fn founded() -> Self {
        let (folder, board) = (ready(), None);
        let mut home = Self { folder, board };
        fs::write(home.folder.path().join("cluster.toml"), CONFIGURATION).unwrap();
        fs::write(home.folder.path().join("old.raw"), pattern(MIB)).unwrap();
        home.done("pack cluster.toml --board alpha -o alpha.cpio");
        home.turn_on();
        home.turn_off();
        home
    }

    fn turn_on(&mut self) {
        let package = fs::read(self.folder.path().join("alpha.cpio")).unwrap();
        let image = File::open(self.folder.path().join("disk.img")).unwrap();
        let board = UdpBoards::start(1, move || {
            let disk = FakeDisk::default();
            disk.state().sectors = Some(image.metadata().unwrap().len() / SECTOR_BYTES);
            for (sector, bytes) in sparse_parts(&image) {
                disk.write(sector, &bytes);
            }
            Boards::boot(vec![package], vec![disk])
        });
        let has_joined = |boards: &Boards| boards.state(|it| it.tenure(BoardId(0)).0 != 0);
        assert!(board.with(move |it| it.wait(TIMEOUT, has_joined)));
        board.with(|it| it.sleep(Duration::from_secs(10)));
        self.board = Some(board);
    }

    fn turn_off(&mut self) {
        let bytes = self.board.take().unwrap().with(|boards| {
            boards.sleep(Duration::from_secs(3));
            boards.turn_off(0);
            let disk = boards.disk(0).image();
            let sectors = disk.state().sectors.unwrap();
            disk.read(0, sectors)
        });
        let image = File::create(self.folder.path().join("disk.img")).unwrap();
        image.set_len(bytes.len() as u64).unwrap();
        let zeros = [0; 4096];
        let blocks = (0..).step_by(zeros.len()).zip(bytes.chunks(zeros.len()));
        for (offset, block) in blocks.filter(|it| it.1 != zeros) {
            image.write_all_at(block, offset).unwrap();
        }
    }

    /// The answer of a command that must succeed. It goes to the board if that is on.
    #[track_caller]
    fn done(&self, line: &str) -> Value {
        let addresses = self.board.iter().flat_map(UdpBoards::addresses);
        let output = Command::new(env!("CARGO_BIN_EXE_hearth"))
            .args(line.split(' '))
            .args(addresses.map(|it| format!("--at=alpha={it}")))
            .arg("--json")
            .current_dir(&self.folder)
            .env_remove("HEARTH_LAB")
            .env_remove("HEARTH_CLUSTER")
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// The role and the ID of the only volume.
    fn identity(&self) -> (String, String) {
        let list = self.done("volume list");
        let [volume] = &list["boards"][0]["volumes"].as_array().unwrap()[..] else {
            panic!("{list}");
        };
        let text = |key: &str| volume[key].as_str().unwrap().to_owned();
        (text("role"), text("id"))
    }

    #[track_caller]
    fn assert_holds(&self, file: &str) {
        self.done("volume export data out.raw --force");
        let read = |name| fs::read(self.folder.path().join(name)).unwrap();
        assert!(read("out.raw") == read(file));
    }
}

#[test]
fn a_volume_that_was_created_offline_is_foreign_until_it_is_adopted() {
    let mut home = Home::founded();
    home.done("volume create disk.img data --from old.raw");
    home.turn_on();
    assert_eq!(home.identity().0, "foreign");

    home.done("volume adopt data");

    assert_eq!(home.identity().0, "kept");
    home.assert_holds("old.raw");
}

#[test]
fn a_volume_keeps_its_id_through_an_offline_import_and_the_growth_of_its_pool() {
    let mut home = Home::founded();
    fs::write(home.folder.path().join("new.raw"), vec![7; MIB as usize]).unwrap();
    home.turn_on();
    home.done("volume create data --from old.raw --board alpha");
    let before = home.identity();
    assert_eq!(before.0, "kept");

    for (line, contents) in [
        ("board grow --disk disk.img --size 128M --yes", "old.raw"),
        ("volume import disk.img data new.raw --yes", "new.raw"),
    ] {
        home.turn_off();
        home.done(line);
        home.turn_on();
        assert_eq!(home.identity(), before, "{line}");
        home.assert_holds(contents);
    }
}
