//! Boards that boot 0.3.0's own image from SD cards, for `hearth upgrade` to take here. The tests play their loaders.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use hearth_client::upgrade::Upgraded;
use system::loader::Loader;
use system::{Cluster, json, paths, server_guest};

/// The boot partition that `hearth flash` fills. Here it stands for 0.3.0's image and package.
pub const EARLIER_PARTITION: usize = 2;
/// What a board of 0.3.0 says before it restarts on trial.
const TRIES: &str = "the next image is tried";
pub const UPGRADE_TIMEOUT: Duration = Duration::from_secs(600);

pub struct Rack {
    pub cluster: Cluster,
    boards: &'static [&'static str],
    /// How many of each board's trial boots have been played.
    pub trials: [usize; 3],
}

/// A file that `scripts/lib/release` has built from 0.3.0.
pub fn earlier(file: &str) -> PathBuf {
    paths::project().join("target/releases/384702d").join(file)
}

pub fn firmware() -> String {
    let file = paths::material("start4.elf");
    file.parent().expect("a folder").display().to_string()
}

impl Rack {
    pub fn new(cluster: Cluster, boards: &'static [&'static str]) -> Self {
        Self {
            cluster,
            boards,
            trials: [0; _],
        }
    }

    pub fn loader<'a>(&'a self, board: &'a str) -> Loader<'a> {
        Loader {
            cluster: &self.cluster,
            board,
        }
    }

    /// Restarts a board from its SD card, on trial or not.
    pub fn boot(&self, board: &str, tries: bool) {
        let loader = self.loader(board);
        if loader.sd_card().boots(tries) != EARLIER_PARTITION {
            loader.boot(tries);
            return;
        }
        self.load_earlier(board);
        self.cluster.good(&[
            "lab",
            "restart",
            board,
            "--package",
            &format!("{board}.cpio"),
        ]);
    }

    /// Puts 0.3.0's image where the loader leaves a board's kernel. To today's lab it is just some kernel.
    pub fn load_earlier(&self, board: &str) {
        self.loader(board).set_boot_partition(EARLIER_PARTITION);
        let image = earlier("hearth.img");
        let kernel = self.cluster.folder().join(format!("{board}.kernel"));
        fs::copy(image, kernel).expect("scripts/lib/release has built the image");
    }

    /// Boots the boards that have restarted themselves. `on_trial` may take a trial over, and then returns true.
    pub fn play_loaders(&mut self, on_trial: impl Fn(&Self, &str) -> bool) {
        let list = self.cluster.good(&["lab", "list"]);
        for (at, board) in self.boards.iter().enumerate() {
            if list
                .lines()
                .any(|it| it.contains(board) && it.contains("turned itself off"))
            {
                let asked = self.cluster.log(board).matches(TRIES).count();
                let tries = std::mem::replace(&mut self.trials[at], asked) < asked;
                if !(tries && on_trial(self, board)) {
                    self.boot(board, tries);
                }
            }
        }
    }

    pub fn spawn_upgrade(&self) -> Child {
        let image = paths::image().display().to_string();
        let words = [
            "upgrade",
            "--yes",
            "--json",
            // These guests ignore their power buttons.
            "--force-after=1",
            "--image",
            &image,
            "--firmware",
            &firmware(),
        ];
        let mut command = self.cluster.command(&words);
        command
            .env("HEARTH_SERVER_ARCHIVE", server_guest::archive())
            .stdout(Stdio::piped())
            .spawn()
            .expect("hearth started")
    }

    /// Runs the command to its end. `on_trial` is that of [`play_loaders`](Self::play_loaders).
    pub fn upgrade(&mut self, on_trial: impl Fn(&Self, &str) -> bool) -> Upgraded {
        self.upgrade_while(on_trial, |_| {})
    }

    /// The same, with an operator who does something `meanwhile`.
    pub fn upgrade_while(
        &mut self,
        on_trial: impl Fn(&Self, &str) -> bool,
        mut meanwhile: impl FnMut(&Self),
    ) -> Upgraded {
        let mut tool = self.spawn_upgrade();
        let has_ended = self.cluster.time().until(UPGRADE_TIMEOUT, || {
            self.play_loaders(&on_trial);
            meanwhile(self);
            tool.try_wait().expect("the tool").is_some()
        });
        if !has_ended {
            tool.kill().expect("the tool is killed");
        }
        let output = tool.wait_with_output().expect("the tool has ended");
        let report: Upgraded = json::parse(&output.stdout);
        assert_eq!(output.status.success(), report.complete, "{report:?}");
        report
    }

    pub fn has_kept(&self, board: &str) -> bool {
        self.loader(board).sd_card().boots(false) != EARLIER_PARTITION
    }
}
