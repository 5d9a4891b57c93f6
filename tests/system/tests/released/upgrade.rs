//! `hearth upgrade` takes boards that run 0.3.0's own image here, over the network.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use cluster_proto::service::ServiceMessage;
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::service::seal::Seal;
use hearth_client::transport::{Transport, Wire};
use hearth_client::{Client, ClusterConfig, Code, ConfigSource, Environment, WithCode as _};
use hearth_lab::{Ask, LabWire};
use system::cluster::BOARDS;
use system::paths;

use super::WITHIN;
use super::rack::{Rack, UPGRADE_TIMEOUT, firmware};
use super::site::{Site, are_stopped, becomes_well, finds};

const SITE: Site = Site("384702d");
/// Where a partition table has the first sector of the fourth partition, which holds the volumes.
const VOLUMES_ENTRY: u64 = 446 + 3 * 16 + 8;
impl Rack {
    /// Puts the site's disks on SD cards, and runs 0.3.0 from those.
    fn start(test: &str) -> Self {
        let rack = Self::new(SITE.unpacked(test), &BOARDS);
        let mut lab = "[lab]\nsmp = 1\nmemory = 512\n".to_string();
        for board in BOARDS {
            rack.flash(board);
            rack.load_earlier(board);
            lab += &format!(
                "[[board]]\nname = '{board}'\ndisk = '{board}.img'\n\
                 kernel = '{board}.kernel'\ninitrd = '{board}.cpio'\nqemu = {:?}\n",
                rack.loader(board).qemu_arguments()
            );
        }
        fs::write(rack.cluster.folder().join("lab.toml"), lab).expect("the lab's configuration");
        let image = paths::image().display().to_string();
        rack.cluster
            .good(&["lab", "up", "lab.toml", "--folder=lab", "--image", &image]);
        rack.guest_writes(1);
        rack
    }

    /// Replaces a board's disk by an SD card with the same volumes and journal.
    fn flash(&self, board: &str) {
        let flash = [
            "flash",
            "cluster.toml",
            "--board",
            board,
            "-o",
            "card.img",
            "--firmware",
            &firmware(),
        ];
        let image = paths::image().display().to_string();
        self.cluster
            .good(&[&flash[..], &["--image", &image]].concat());
        let [disk, card] =
            [&format!("{board}.img"), "card.img"].map(|it| self.cluster.folder().join(it));
        let copy = || -> io::Result<()> {
            let to = File::options().read(true).write(true).open(&card)?;
            let (mut first, bytes) = ([0; 4], fs::metadata(&disk)?.len());
            to.read_exact_at(&mut first, VOLUMES_ENTRY)?;
            to.write_all_at(&((bytes / 512) as u32).to_le_bytes(), VOLUMES_ENTRY + 4)?;
            // Without the mark of a fresh image, the pool does not grow.
            to.write_all_at(&[0; 8], 0)?;
            let start = u64::from(u32::from_le_bytes(first)) * 512;
            to.set_len(start)?;
            to.set_len(start + bytes)?;
            let (from, mut chunk, zeros) = (File::open(&disk)?, vec![0; 1 << 20], vec![0; 1 << 20]);
            for at in (0..bytes).step_by(chunk.len()) {
                from.read_exact_at(&mut chunk, at)?;
                if chunk != zeros {
                    to.write_all_at(&chunk, start + at)?;
                }
            }
            fs::rename(&card, &disk)
        };
        copy().expect("the SD card is written");
    }

    /// The last number that `count` was seen to write under 0.3.0. A console shows only its board's first guest, and no
    /// other counting guest runs on these two.
    fn last_write(&self) -> u64 {
        let of_board = |board| {
            let log = self.cluster.log(board);
            let is_trial = |boot: &&str| boot.contains("this image is on trial");
            let boots = Vec::from_iter(log.split("hearth: Hearth "));
            let last_trial = boots
                .iter()
                .rposition(is_trial)
                .filter(|_| self.has_kept(board));
            let lines = boots[..last_trial.unwrap_or(boots.len())]
                .iter()
                .flat_map(|it| it.lines());
            lines
                .filter_map(|it| it.strip_prefix("wrote ")?.trim().parse().ok())
                .max()
        };
        ["alpha", "beta"]
            .into_iter()
            .filter_map(of_board)
            .max()
            .unwrap_or(0)
    }

    /// Waits until `count` has started so many times, and lets it write for a while.
    #[track_caller]
    fn guest_writes(&self, starts: usize) {
        let of_board = |board: &&str| {
            self.cluster
                .log(board)
                .matches("guest count starts")
                .count()
        };
        assert!(
            self.cluster
                .until(WITHIN, || BOARDS.iter().map(of_board).sum::<usize>()
                    >= starts)
        );
        self.cluster.sleep(Duration::from_secs(2));
    }

    /// Checks that the cluster is well, and has its guests with their data.
    fn has_lost_nothing(&self) {
        becomes_well(&self.cluster);
        // The site has left 74 or 75, and `count` has written since.
        finds(
            &self.cluster,
            "count",
            &(self.last_write().max(76)..=u64::MAX),
        );
        finds(&self.cluster, "local", &(75..=u64::MAX));
        are_stopped(&self.cluster, &["later", "twin"]);
        SITE.has_its_volumes(&self.cluster, &self.cluster.query(&["volume", "list"]));
    }

    /// Tells one board to keep the image that it tries, as the tool would have before it died.
    fn keep(&self, board: &str) {
        let environment = Environment {
            transport: Arc::new(Lab(self.cluster.lab().into())),
            ..Environment::default()
        };
        let source = ConfigSource::new(self.cluster.folder().join("cluster.toml"));
        let config = ClusterConfig::load(&source).expect("the configuration");
        let mut client = Client::connect(config, environment).expect("a client");
        let id = client.board(board).expect("a board");
        let keep = ServiceMessage::Card {
            step: CardStep::Keep,
            digest: [0; 32],
            seal: Seal::NONE,
        };
        let is_kept = self.cluster.until(WITHIN, || {
            client
                .query(id, &keep, |_| None::<()>)
                .expect("the lab's network");
            self.has_kept(board)
        });
        assert!(is_kept, "{board} does not keep the image");
    }
}

/// The network of the lab with this name.
struct Lab(String);

impl Transport for Lab {
    fn open(&self) -> hearth_client::Result<Box<dyn Wire + Send>> {
        Ok(Box::new(
            LabWire::connect(&self.0, Ask::default()).code(Code::Transport)?,
        ))
    }
}

#[test]
fn a_failed_trial_goes_back_and_a_power_cut_between_two_keeps_loses_nothing() {
    let mut rack = Rack::start("released_upgrade");

    // The new image hangs on gamma, whose watchdog brings 0.3.0 back.
    let report = rack.upgrade(|rack, board| {
        (board == "gamma")
            .then(|| rack.boot(board, false))
            .is_some()
    });
    assert!(
        report.done.starts_with("gamma came back with 0.3.0"),
        "{report:?}"
    );
    assert!(report.upgraded.is_empty());
    rack.guest_writes(2);

    // alpha's trial is held up, so that the tool keeps nothing before it is killed.
    let (mut tool, before) = (rack.spawn_upgrade(), rack.trials);
    let have_tried = rack.cluster.time().until(UPGRADE_TIMEOUT, || {
        rack.play_loaders(|_, board| board == "alpha");
        rack.trials
            .iter()
            .zip(before)
            .all(|(now, before)| *now > before)
    });
    tool.kill().expect("the tool is killed");
    tool.wait().expect("the tool has ended");
    assert!(have_tried);
    rack.keep("gamma");
    for board in BOARDS {
        rack.boot(board, false);
    }
    // alpha and beta go on with 0.3.0, so gamma's journal is outdated.
    rack.guest_writes(3);

    let report = rack.upgrade(|_, _| false);
    assert!(report.complete, "{report:?}");
    rack.has_lost_nothing();
}

#[test]
fn a_voter_that_was_off_does_no_harm_and_is_upgraded_when_it_returns() {
    let mut rack = Rack::start("released_upgrade_absent");
    rack.cluster.good(&["lab", "kill", "gamma"]);
    rack.guest_writes(1);

    let report = rack.upgrade(|_, _| false);
    assert_eq!(report.upgraded, ["alpha", "beta"], "{report:?}");
    assert!(!report.complete);

    let starts_on_gamma = |rack: &Rack| {
        rack.cluster
            .log("gamma")
            .matches("is to start here")
            .count()
    };
    let before = starts_on_gamma(&rack);
    rack.boot("gamma", false);
    let is_heard = || {
        rack.cluster
            .good(&["status"])
            .contains("gamma runs another release")
    };
    assert!(rack.cluster.until(WITHIN, is_heard));
    rack.cluster.sleep(Duration::from_secs(3));
    assert_eq!(starts_on_gamma(&rack), before);

    let report = rack.upgrade(|_, _| false);
    assert!(
        report.complete && report.upgraded == ["gamma"],
        "{report:?}"
    );
    rack.has_lost_nothing();
}
