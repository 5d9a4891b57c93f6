//! Upgrades a board that boots from an SD card written by `hearth flash`. The card has two boot partitions: the board
//! writes the new files to the inactive one, and boots that once.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::sd_card::{CardState, CardStep, Trouble};
use cluster_proto::service::seal::Seal;
use cluster_proto::state::types::Digest;
use hearth_common::private;
use hearth_pack::{FoundImage, Size};

use super::loader::{Loader, UpgradeHost};
use super::outdated::OutdatedBoard;
use crate::cluster::upload::upload;
use crate::cluster::wait::POLL_INTERVAL;
use crate::{Client, ClusterView, Code, Error, Phrase, Result, Text};

/// How long a board may be silent while it writes its SD card.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The partition image is padded to a multiple of this.
const PAGE_BYTES: u64 = 4096;
/// How much is encrypted at once.
const SEGMENT_BYTES: usize = 1 << 20;
/// What to do with a board that cannot be upgraded over the network.
pub static BY_HAND: Phrase = Phrase::new(|| {
    text!(
        "drain it, update its SD card (`hearth flash --help`, see --update), and start it from that"
    )
});

pub struct SdCardLoader<'a> {
    host: &'a dyn UpgradeHost,
    firmware_warning: Option<String>,
    /// The size of the inactive partition.
    sectors: u64,
    image: SealedImage,
}

/// Identifies an uploaded partition image, and says how to decrypt it.
#[derive(Clone, Copy)]
struct SealedImage {
    digest: Digest,
    seal: Seal,
}

impl SealedImage {
    const NONE: Self = Self {
        digest: [0; 32],
        seal: Seal::NONE,
    };

    /// Requests a step, and returns the SD card's state if the board answers.
    fn request(
        self,
        client: &mut Client,
        board: BoardId,
        step: CardStep,
    ) -> Result<Option<CardState>> {
        let Self { digest, seal } = self;
        let request = ServiceMessage::Card { step, digest, seal };
        client.query(board, &request, |reply| match reply {
            ServiceMessage::CardIs { state } => Some(state),
            _ => None,
        })
    }
}

impl<'a> SdCardLoader<'a> {
    /// Returns `None` if the board boots from no such SD card, and an error if it does but cannot be upgraded.
    pub fn find(
        client: &mut Client,
        board: &OutdatedBoard,
        host: &'a dyn UpgradeHost,
    ) -> Result<Option<Self>> {
        let state = card_state(client, board)?;
        if state.sectors == 0 {
            return Ok(None);
        }
        if !state.can_try {
            return Err(Code::Unsupported.error(text!(
                "{} cannot try another image: its loader (EEPROM) is older than October \
                 2022. Upgrade that with Raspberry Pi Imager, or {BY_HAND}",
                board.name
            )));
        }
        Ok(Some(Self {
            host,
            firmware_warning: host.check_firmware()?,
            sectors: state.sectors.into(),
            image: SealedImage::NONE,
        }))
    }

    /// Requests a step, and waits until it has ended. Only the wait for a write can be cancelled.
    fn run_step(
        &self,
        client: &mut Client,
        board: &OutdatedBoard,
        step: CardStep,
        on_progress: impl Fn(&CardState),
    ) -> Result<CardState> {
        let (mut last_reply, mut next) = (client.stopwatch(), step);
        loop {
            if let Some(state) = self.image.request(client, board.id(), next)? {
                // From here on the board is only polled, so that a step that has failed is not started again.
                (last_reply, next) = (client.stopwatch(), CardStep::Look);
                on_progress(&state);
                if !state.busy {
                    return Ok(state);
                }
            }
            if last_reply.elapsed() > SILENCE_TIMEOUT {
                return Err(Code::Unreachable.error(format!(
                    "{} does not take its new image: it no longer answers",
                    board.name
                )));
            }
            if step != CardStep::Write {
                client.sleep(POLL_INTERVAL);
            } else if client.pause(POLL_INTERVAL) {
                return Err(Code::Cancelled.error("cancelled"));
            }
        }
    }

    /// Has the board write the new files to its inactive partition, and read them back.
    pub fn write(
        &mut self,
        client: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<()> {
        let name = &board.name;
        if let Some(warning) = &self.firmware_warning {
            client.step(format!("{name}: {warning}"));
        }
        let found = self.build(client, board, package)?;
        upload(client, board.id(), &found)?;
        let length = u64::from(found.image.length);
        let meter = client.meter(format!("{name} writes its SD card"));
        let written = self.run_step(client, board, CardStep::Write, move |state| {
            meter.show_part(state.checked.into(), length)
        })?;
        if written.trouble != Trouble::None || u64::from(written.checked) != length {
            return Err(refused(board, written.trouble));
        }
        client.step(format!("{name}: {} are on its SD card", Size(length)));
        Ok(())
    }

    /// Restarts the board on trial from what it has [written](Self::write).
    pub fn try_written(&self, client: &mut Client, board: &OutdatedBoard) -> Result<()> {
        // The board may restart before it has answered.
        match self.image.request(client, board.id(), CardStep::Try)? {
            Some(state) if state.trouble != Trouble::None => Err(refused(board, state.trouble)),
            _ => Ok(()),
        }
    }

    /// Builds the partition image beside `package`. It holds the cluster's key, so it is private, and encrypted for the
    /// upload.
    fn build(
        &mut self,
        client: &Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<FoundImage> {
        let path = package.with_file_name("partition.img");
        let write_error = |error| Error::file("write", &path, error);
        let file = private::create_new(&path).map_err(write_error)?;
        let length = self
            .host
            .write_boot_partition(&file, self.sectors, &board.name, package)?
            .next_multiple_of(PAGE_BYTES);
        file.set_len(length).map_err(write_error)?;
        let measure = || FoundImage::plain(&path).map_err(|why| why.into_failure(&path));
        let mut seal = Seal {
            cluster: client.key().cluster,
            ..Seal::NONE
        };
        seal.nonce.copy_from_slice(&measure()?.image.digest.0[..24]);
        let mut segment = vec![0; SEGMENT_BYTES];
        for at in (0..length).step_by(SEGMENT_BYTES) {
            let segment = &mut segment[..SEGMENT_BYTES.min((length - at) as usize)];
            file.read_exact_at(segment, at).map_err(write_error)?;
            // The board refuses an image whose offsets would not fit 32 bits.
            seal.apply_cipher(client.key(), at as u32, segment);
            file.write_all_at(segment, at).map_err(write_error)?;
        }
        let found = measure()?;
        self.image = SealedImage {
            digest: found.image.digest.0,
            seal,
        };
        Ok(found)
    }
}

impl Loader for SdCardLoader<'_> {
    fn start_trial(
        &mut self,
        client: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
        _: Duration,
    ) -> Result<()> {
        self.write(client, board, package)?;
        self.try_written(client, board)
    }

    fn replace_package(
        &mut self,
        client: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<()> {
        self.write(client, board, package)?;
        match self
            .run_step(client, board, CardStep::Install, |_| ())?
            .trouble
        {
            Trouble::None => Ok(()),
            trouble => Err(refused(board, trouble)),
        }
    }

    fn commit(&mut self, client: &mut Client, board: &OutdatedBoard) -> Result<()> {
        match self.run_step(client, board, CardStep::Keep, |_| ())? {
            state if state.on_trial => Err(refused(board, state.trouble)),
            state if state.sectors == 0 => {
                Err(Code::DiskFailed.error(unreadable_text(&board.name)))
            }
            _ => Ok(()),
        }
    }

    fn roll_back(&mut self, client: &mut Client, board: &OutdatedBoard) -> Result<()> {
        // A board that misses this goes back by itself.
        self.image
            .request(client, board.id(), CardStep::GoBack)
            .map(drop)
    }
}

/// Checks that `board` can load a boot package of this size. Only boards that boot from an SD card have a limit.
pub fn check_package(
    client: &mut Client,
    board: &OutdatedBoard,
    host: &dyn UpgradeHost,
    bytes: u64,
) -> Result<()> {
    match host.check_package(bytes) {
        Err(too_large) if card_state(client, board)?.sectors != 0 => Err(too_large),
        _ => Ok(()),
    }
}

pub fn card_state(client: &mut Client, board: &OutdatedBoard) -> Result<CardState> {
    Ok(request_step(client, board.id(), CardStep::Look)?.unwrap_or(CardState::NONE))
}

/// Requests a step that concerns no upload, and returns the SD card's state if the board answers.
pub fn request_step(
    client: &mut Client,
    board: BoardId,
    step: CardStep,
) -> Result<Option<CardState>> {
    SealedImage::NONE.request(client, board, step)
}

/// Says what to do about a board that could not read its boot partitions when it booted, and so can keep no image.
pub fn check_boot_partitions(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
) -> Result<Option<Text>> {
    let is_unconfirmed = view.report(board).is_some_and(|it| it.is_unconfirmed());
    let board = OutdatedBoard::to_restart(view, board);
    let is_unreadable = is_unconfirmed && card_state(client, &board)?.sectors == 0;
    Ok(is_unreadable.then(|| unreadable_text(&board.name)))
}

fn unreadable_text(name: &str) -> Text {
    text!(
        "{name} could not read its boot partitions, and may return to its previous image. Run `hearth drain {name} \
         --wait`, switch it off and on, run `hearth undrain {name}`, and repeat the command"
    )
}

fn refused(board: &OutdatedBoard, trouble: Trouble) -> Error {
    let (code, why) = match trouble {
        Trouble::None => (Code::Failed, "it gives no reason".into()),
        Trouble::NotHere => (
            Code::Failed,
            "it no longer has the upload: try again".into(),
        ),
        Trouble::Unfit => (
            Code::NoSpace,
            text!(
                "the image is larger than its partition: put large disks on volumes, or export the volumes and \
             write the SD card whole (`hearth flash`)"
            ),
        ),
        Trouble::OnTrial => (
            Code::Busy,
            "it runs an image on trial: try again in a few minutes".into(),
        ),
        Trouble::OldLoader => (
            Code::Unsupported,
            "its loader cannot try a partition".into(),
        ),
        Trouble::Disk => (
            Code::DiskFailed,
            "its SD card refuses it, or reads back something else: it may be worn out".into(),
        ),
    };
    code.error(text!("{} does not take its new image: {why}", board.name))
}
