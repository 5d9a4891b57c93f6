//! Boards that boot from a card of `hearth flash`: they write what they are given to the partition that they did not
//! boot from, and try that once.

use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use cluster_proto::service::ServiceMessage;
use cluster_proto::service::sd_card::{CardState, CardStep, Trouble};
use cluster_proto::service::seal::Seal;
use cluster_proto::state::types::Digest;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_pack::{FoundImage, Size};
use lab_clock::Instant;

use super::super::session::Session;
use super::super::upload::upload_unless;
use super::due::OutdatedBoard;
use super::loader::{Files, Loader, say};
use crate::flash::{self, Firmware};
use crate::image::BoardImage;

/// A board that does not answer for so long is given up.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Between two looks at how far it is.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// What is written ends with a page.
const PAGE: u64 = 4096;
/// How much is made a cipher at once.
const PIECE: usize = 1 << 20;

/// What to do where the network does not do.
pub const BY_HAND: &str =
    "drain it, write its card anew (`hearth flash --help`), and start it from that";

/// Who wants to know how far a board is.
type Watch<'a> = dyn FnMut(&CardState) + 'a;

/// The way to such a board.
pub struct SdCardLoader {
    firmware: Firmware,
    /// Sectors of the partition for the next image.
    sectors: u64,
    /// What is written there.
    image: (Digest, Seal),
}

impl SdCardLoader {
    /// Sees whether the board can be upgraded so; nothing if it boots from no such card. The Raspberry Pi's own files
    /// are in the folder `firmware`, or where `hearth flash` has them.
    ///
    /// # Errors
    /// Its card could be upgraded, and something is in the way.
    pub fn find(
        client: &mut Session,
        board: &OutdatedBoard,
        firmware: Option<&Path>,
    ) -> Result<Option<Self>, Failure> {
        let name = &board.name;
        let state = card_state(client, board)?;
        if state.sectors == 0 {
            return Ok(None);
        }
        if !state.can_try {
            return Err(Failure::Trouble(format!(
                "{name} cannot try another image: its loader (EEPROM) is older than October 2022. Upgrade that with Raspberry Pi Imager, or {BY_HAND}"
            )));
        }
        Ok(Some(Self {
            firmware: Firmware::find(firmware)?,
            sectors: state.sectors.into(),
            image: ([0; 32], Seal::NONE),
        }))
    }

    /// Has a step taken, and waits for its end; nothing if Ctrl-C came first.
    fn step(
        &self,
        client: &mut Session,
        board: &OutdatedBoard,
        step: CardStep,
        (interrupt, far): (Option<&Interrupt>, &mut Watch<'_>),
    ) -> Result<Option<CardState>, Failure> {
        let (mut heard, mut next) = (Instant::now(), step);
        loop {
            if let Some(state) = self.ask(client, board, next)? {
                // It is taken once, even if it comes to nothing.
                (heard, next) = (Instant::now(), CardStep::Look);
                far(&state);
                if !state.busy {
                    return Ok(Some(state));
                }
            }
            if heard.elapsed() > TIMEOUT {
                return Err(refused(board, "it no longer answers"));
            }
            match interrupt {
                Some(interrupt) if interrupt.wait(POLL_INTERVAL) => return Ok(None),
                Some(_) => {}
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Asks a board for a step; how far it is, if it answers.
    fn ask(
        &self,
        client: &mut Session,
        board: &OutdatedBoard,
        step: CardStep,
    ) -> Result<Option<CardState>, Failure> {
        let (digest, seal) = self.image;
        ask(client, board, &ServiceMessage::Card { step, digest, seal })
    }

    /// Makes what the board is to have in that partition, as a cipher.
    fn make(
        &mut self,
        client: &Session,
        board: &OutdatedBoard,
        files: &Files,
    ) -> Result<FoundImage, Failure> {
        let path = files.package.with_file_name("partition.img");
        let image = BoardImage::find(files.image.as_deref())?.with_memory();
        let trouble = |error| Failure::file("write", &path, error);
        let mut options = OpenOptions::new();
        // It has the cluster's key.
        let options = options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(&path).map_err(trouble)?;
        let what = (&*image, &*files.package);
        let used = flash::boot_partition(&file, self.sectors, &board.name, what, &self.firmware);
        let length = used.map_err(trouble)?.next_multiple_of(PAGE);
        file.set_len(length).map_err(trouble)?;
        let measure = || FoundImage::plain(&path).map_err(|why| why.into_failure(&path));

        let mut seal = Seal {
            cluster: client.key().cluster,
            ..Seal::NONE
        };
        let plain = measure()?.image.digest.0;
        seal.nonce.copy_from_slice(&plain[..24]);
        let mut piece = vec![0; PIECE];
        for at in (0..length).step_by(PIECE) {
            let piece = &mut piece[..PIECE.min((length - at) as usize)];
            file.read_exact_at(piece, at).map_err(trouble)?;
            // A partition that is longer is refused by the board.
            seal.apply_cipher(client.key(), at as u32, piece);
            file.write_all_at(piece, at).map_err(trouble)?;
        }
        let found = measure()?;
        self.image = (found.image.digest.0, seal);
        Ok(found)
    }
}

impl Loader for SdCardLoader {
    fn begin(
        &mut self,
        client: &mut Session,
        board: &OutdatedBoard,
        files: Files,
        (_, interrupt): (Duration, &Interrupt),
    ) -> Result<bool, Failure> {
        if let Some(remark) = self.firmware.remark() {
            say(&format!("{}: {remark}", board.name));
        }
        let found = self.make(client, board, &files)?;
        let interrupt = Some(interrupt);
        if !upload_unless(client, board.board, &found, interrupt)? {
            return Ok(false);
        }
        let length = u64::from(found.image.length);
        let bar = Bar::new(format!("{} writes its card", board.name));
        let mut show = |state: &CardState| {
            let done = u64::from(state.checked);
            bar.show_part(done, length);
        };
        let written = self.step(client, board, CardStep::Write, (interrupt, &mut show))?;
        drop(bar);
        let Some(written) = written else {
            return Ok(false);
        };
        if written.trouble != Trouble::None || u64::from(written.checked) != length {
            return Err(refused(board, told(written.trouble)));
        }
        say(&format!("{}: {} are on its card", board.name, Size(length)));
        // It may restart before it has answered.
        match self.ask(client, board, CardStep::Try)? {
            Some(state) if state.trouble != Trouble::None => {
                Err(refused(board, told(state.trouble)))
            }
            _ => Ok(true),
        }
    }

    fn keep(&mut self, client: &mut Session, board: &OutdatedBoard) -> Result<(), Failure> {
        match self.step(client, board, CardStep::Keep, (None, &mut |_| ()))? {
            Some(state) if state.on_trial => Err(refused(board, told(state.trouble))),
            _ => Ok(()),
        }
    }

    fn go_back(&mut self, client: &mut Session, board: &OutdatedBoard) -> Result<(), Failure> {
        // One that does not hear it goes back by itself.
        self.ask(client, board, CardStep::GoBack).map(drop)
    }
}

/// Checks that `board` can load a boot package of so many bytes. Only boards that boot from an SD card have a limit.
///
/// # Errors
/// The package is too large, and what to do.
pub fn check_package(
    client: &mut Session,
    board: &OutdatedBoard,
    bytes: u64,
) -> Result<(), Failure> {
    match flash::check_package(bytes) {
        Err(too_large) if card_state(client, board)?.sectors != 0 => Err(too_large),
        _ => Ok(()),
    }
}

/// What a board says of the SD card that it boots from.
fn card_state(client: &mut Session, board: &OutdatedBoard) -> Result<CardState, Failure> {
    let view = ServiceMessage::Card {
        step: CardStep::Look,
        digest: [0; 32],
        seal: Seal::NONE,
    };
    Ok(ask(client, board, &view)?.unwrap_or(CardState::NONE))
}

/// Asks a board by this service message; how far it is, if it answers.
fn ask(
    client: &mut Session,
    board: &OutdatedBoard,
    question: &ServiceMessage<'_>,
) -> Result<Option<CardState>, Failure> {
    client.query(board.board, question, |message| match message {
        ServiceMessage::CardIs { state } => Some(state),
        _ => None,
    })
}

fn refused(board: &OutdatedBoard, why: &str) -> Failure {
    Failure::Trouble(format!("{} does not take its new image: {why}", board.name))
}

fn told(trouble: Trouble) -> &'static str {
    match trouble {
        Trouble::None => "it does not say why",
        Trouble::NotHere => "what it was given is not there any more: try again",
        Trouble::Unfit => {
            "it is longer than the partition for it: write the card anew (`hearth flash`)"
        }
        Trouble::OnTrial => "it runs an image on trial: try again in some minutes",
        Trouble::OldLoader => "its loader cannot try a partition",
        Trouble::Disk => "its card refuses it, or gives back something else: it may be worn out",
    }
}
