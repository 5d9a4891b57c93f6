//! A cluster's backups, as the tool makes them and as restic alone reads them.

use std::fs;
use std::path::Path;
use std::process::Command;

use hearth_backup::{BackedUp, GuestBackup};

use crate::Cluster;

impl Cluster {
    /// Creates an empty repository in its folder, and adds `[backup]` with these further lines to its configuration.
    ///
    /// # Panics
    /// If a file cannot be written.
    pub fn gets_repository(&self, lines: &str) {
        let folder = self.folder().join("repository");
        // An earlier run may have left one.
        let _ = fs::remove_dir_all(&folder);
        test_kit::create_repository(&folder);
        self.uses_repository(&folder.display().to_string(), "", lines);
    }

    /// Adds `[backup]` for the repository at `location`. restic gets the `NAME=value` lines of `variables`.
    ///
    /// # Panics
    /// If a file cannot be written.
    pub fn uses_repository(&self, location: &str, variables: &str, lines: &str) {
        let write = |name, text: &str| fs::write(self.folder().join(name), text).expect("a file");
        let cache = self.folder().join("cache");
        let _ = fs::remove_dir_all(&cache);
        let cache = cache.display();
        write("backup.key", test_kit::REPOSITORY_PASSWORD);
        write(
            "backup.env",
            &format!("RESTIC_REPOSITORY='{location}'\nRESTIC_CACHE_DIR='{cache}'\n{variables}\n"),
        );
        let before =
            fs::read_to_string(self.folder().join("cluster.toml")).expect("its configuration");
        let table = format!(
            "[backup]\nrepository = {location:?}\nenvironment_file = 'backup.env'\n{lines}\n"
        );
        write("cluster.toml", &format!("{before}\n{table}"));
    }

    /// Backs a guest up.
    ///
    /// # Panics
    /// If that fails.
    #[track_caller]
    pub fn backs_up(&self, guest: &str) -> GuestBackup {
        self.query::<BackedUp>(&["backup", "run", guest])
            .guests
            .remove(0)
    }

    /// Runs shell commands in its folder, with restic set up for its repository.
    ///
    /// # Panics
    /// If one fails.
    #[track_caller]
    pub fn with_restic(&self, commands: &str) {
        let output = Command::new("sh")
            .args([
                "-aec",
                &format!(". ./backup.env; RESTIC_PASSWORD_FILE=backup.key; {commands}"),
            ])
            .current_dir(self.folder())
            .output()
            .expect("a shell");
        let said = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{commands}: {}",
            String::from_utf8_lossy(&said)
        );
    }

    /// Checks that restic and cat, used as the manual says, make the bytes of `file` of a guest's newest backup.
    ///
    /// # Panics
    /// If they do not.
    #[track_caller]
    pub fn restic_restores(&self, guest: &str, volume: &str, file: &Path) {
        self.with_restic(&format!(
            "rm -rf out; restic restore latest --tag guest={guest},complete --target out --exclude /images; \
             cat out/volumes/{volume}/*/* | cmp - '{}'; rm -r out",
            file.display()
        ));
    }
}
