//! What an upgrade needs from outside the cluster: the files that boards boot from, and a way to boot them.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use super::outdated::OutdatedBoard;
use crate::{Client, Code, Result};

/// Builds boot files for an upgrade. The program that runs the upgrade implements it.
pub trait UpgradeHost {
    /// The ID that a board reports when it runs the new image.
    fn image_id(&self) -> u64;

    /// Writes the boot package of `board` to the file `to`.
    fn pack(&self, board: &str, to: &Path) -> Result<()>;

    /// Checks that a board with an SD card can load a boot package of this size.
    fn check_package(&self, bytes: u64) -> Result<()>;

    /// Makes sure that the firmware for SD cards is available, and returns any warning about it.
    fn check_firmware(&self) -> Result<Option<String>>;

    /// Fills `file` with a boot partition of `sectors` that holds firmware, image and `package`. Returns how many bytes
    /// from its start are in use.
    fn write_boot_partition(
        &self,
        file: &File,
        sectors: u64,
        board: &str,
        package: &Path,
    ) -> Result<u64>;

    /// A loader for witnesses and for boards without an SD card, such as emulated ones.
    fn external_loader(&self) -> Option<Box<dyn Loader + '_>> {
        None
    }
}

/// Boots a board from new files on trial. Unless they are committed, it goes back to its old ones.
pub trait Loader {
    /// Restarts the board from the new image and `package`, whose private folder may be used for scratch files. Without
    /// a commit the board goes back by itself, some time after `timeout`.
    ///
    /// # Errors
    /// The board keeps running as before. The code is [`Cancelled`](crate::Code::Cancelled) if the client was.
    fn start_trial(
        &mut self,
        client: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
        timeout: Duration,
    ) -> Result<()>;

    /// Makes `package` the only one from which the board can start, without restarting it.
    ///
    /// # Errors
    /// The board has one of the two packages. By default it is unsupported.
    fn replace_package(
        &mut self,
        _: &mut Client,
        board: &OutdatedBoard,
        _package: &Path,
    ) -> Result<()> {
        Err(Code::Unsupported.error(format!(
            "{} cannot take a package while it runs",
            board.name
        )))
    }

    /// Makes the new files permanent.
    ///
    /// # Errors
    /// The board has gone back to its old files, or will.
    fn commit(&mut self, client: &mut Client, board: &OutdatedBoard) -> Result<()>;

    /// Restarts the board from its old files at once.
    ///
    /// # Errors
    /// The board does so later, when its trial runs out.
    fn roll_back(&mut self, client: &mut Client, board: &OutdatedBoard) -> Result<()>;
}
