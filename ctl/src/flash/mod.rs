//! `hearth flash`: from `cluster.toml` to the card that a Raspberry Pi 4 boots from.
//!
//! [`layout`] says where on the card everything is, [`contents`] what: files in a [`fat`] file system, among them the
//! maker's [`firmware`], and an empty volume partition. An image of the card is always made first. [`target`] is where
//! it goes: to a file, or to a [`disk`] that may be overwritten, by [`burn`]. [`existing`] reads what is there already.

mod answer;
mod burn;
mod contents;
mod disk;
mod existing;
mod fat;
mod firmware;
mod layout;
mod target;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use cluster_proto::package::disk_id;
use disk_layout::mbr;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_client::{Code, Error};
use hearth_common::private;
use hearth_common::report::EXIT_CODES;
use hearth_common::source::Source;
use hearth_pack::{self as pack, Packed, Size};
use tempfile::TempDir;

use crate::always_waits::AlwaysWaits;
use crate::image::BoardImage;
use answer::{Flashed, SdCard};
use contents::Contents;
use existing::Volumes;
pub use firmware::Firmware;
use layout::Layout;
use target::Target;

/// Of an image, unless told: the smallest that QEMU takes for an SDHC card.
const IMAGE_BYTES: u64 = 4 << 30;
/// The firmware has the device tree at 752 MiB, and below it image and package.
const PACKAGE_MAX: u64 = 700 << 20;

/// Write the SD card that a Raspberry Pi 4 boots from.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The cluster's configuration.
    cluster: PathBuf,
    /// Which of the cluster's boards the SD card is for; needed where there are several.
    #[arg(long, value_name = "NAME")]
    board: Option<String>,
    /// Make the images of all boards: NAME.img in the folder that -o names.
    #[arg(long, conflicts_with_all = ["board", "to"])]
    all: bool,
    /// The image to make, for any program that writes images to SD cards.
    #[arg(short, long, value_name = "FILE", required_unless_present = "to")]
    output: Option<PathBuf>,
    /// Replace images that exist. Volumes in them are lost.
    #[arg(long, conflicts_with = "to")]
    force: bool,
    /// Rewrite only what an existing SD card or image boots. Its volumes and its journal are kept.
    #[arg(long, conflicts_with_all = ["force", "size", "format"])]
    update: bool,
    /// Update it even if it was written for another board or cluster.
    #[arg(long, requires = "update", conflicts_with_all = ["force", "size", "format"])]
    adopt: bool,
    /// The image's size, as 16G or 4096M. By default it has 4G, and its pool fills the SD card at the first boot.
    #[arg(long, value_parser = Size::parse, conflicts_with = "to")]
    size: Option<u64>,
    /// How the SD card keeps volumes. There is only one format.
    #[arg(id = "format", long = "format", value_name = "FORMAT", value_parser = ["pool"])]
    _format: Option<String>,
    /// Write to the SD card in this device, /dev/sdX or the like. Without --update, everything on it is lost.
    #[arg(long, value_name = "DISK", conflicts_with = "output")]
    to: Option<PathBuf>,
    /// Do not ask before the SD card is written.
    #[arg(long, requires = "to")]
    yes: bool,
    /// Write even to a disk that is not removable, such as an SSD.
    #[arg(long, requires = "to")]
    fixed: bool,
    /// The cluster's key; otherwise what cluster.toml says, or cluster.key beside it.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The board's image; otherwise the one of this program.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// A folder with the Raspberry Pi's firmware; otherwise it is fetched from Debian, once.
    #[arg(long, value_name = "FOLDER")]
    firmware: Option<PathBuf>,
    #[command(flatten)]
    wait: AlwaysWaits,
}

impl Arguments {
    /// Asks for the image of one board's SD card, with all defaults.
    pub(crate) fn for_image(
        target: &crate::commands::Target,
        board: &str,
        output: &Path,
        image: Option<PathBuf>,
        firmware: Option<PathBuf>,
    ) -> Self {
        Self {
            cluster: target.cluster.clone(),
            board: Some(board.into()),
            all: false,
            output: Some(output.into()),
            force: false,
            update: false,
            adopt: false,
            size: None,
            _format: None,
            to: None,
            yes: false,
            fixed: false,
            key: target.key.clone(),
            image,
            firmware,
            wait: AlwaysWaits::default(),
        }
    }
}

const EXAMPLES: &str = "\
Examples:
  hearth flash cluster.toml --board alpha -o alpha-card.img
  hearth flash cluster.toml --all -o cards
  sudo hearth flash cluster.toml --board alpha --to /dev/sdX      (lsblk lists the disks)
  sudo hearth flash cluster.toml --board alpha --to /dev/sdX --update";

/// Makes cards.
///
/// # Errors
/// Mistakes in the configuration, no place for the card, or one that may not be overwritten.
pub fn run(arguments: &Arguments) -> Result<Flashed, Error> {
    let bytes = arguments.size.unwrap_or(IMAGE_BYTES);
    let image_at = |path: &Path| match arguments.update {
        true => Target::existing_image(path),
        false => Target::image(path, bytes, arguments.force),
    };
    // What can be refused is, before anything is made.
    let mut targets = Vec::new();
    match (&arguments.to, &arguments.output) {
        (Some(disk), _) => {
            let disk = Target::disk(disk, arguments.fixed, arguments.yes)?;
            targets.push((arguments.board.clone(), disk));
        }
        (_, Some(folder)) if arguments.all => {
            let boards = all_boards(&arguments.cluster)?;
            if !arguments.update {
                private::create_folder(folder)
                    .map_err(|error| Error::file("make", folder, error))?;
            }
            for board in boards {
                let image = image_at(&folder.join(format!("{board}.img")))?;
                targets.push((Some(board), image));
            }
        }
        (_, Some(file)) => targets.push((arguments.board.clone(), image_at(file)?)),
        (None, None) => return Err(Code::InvalidRequest.error("give -o or --to")),
    }
    let image = BoardImage::find(arguments.image.as_deref())?.with_memory();
    let firmware = Firmware::find(arguments.firmware.as_deref())?;
    let cards = targets
        .into_iter()
        .map(|(board, target)| make(arguments, board, target, &image, &firmware));
    Ok(Flashed::new(cards.collect::<Result<_, _>>()?))
}

/// The names of the configuration's boards, without its witnesses.
fn all_boards(configuration: &Path) -> Result<Vec<String>, Error> {
    let source = Source::read(configuration)?;
    let outline =
        pack::outline(&source).map_err(|problems| Error::configuration(source, problems))?;
    let boards = outline.used().filter(|board| !board.witness);
    Ok(boards.map(|board| board.name.to_string()).collect())
}

/// Writes what `board` boots to `file`, as a partition of `sectors` has it: the firmware's files, the image and the
/// package. How many bytes have a meaning.
///
/// # Errors
/// They do not fit, or what the system says.
pub fn boot_partition(
    file: &File,
    sectors: u64,
    board: &str,
    image: &[u8],
    package: &Path,
    firmware: &Firmware,
) -> io::Result<u64> {
    let extent = Extent::new(Sector(0), sectors).ok_or(io::ErrorKind::InvalidInput)?;
    file.set_len(sectors * SECTOR_BYTES)?;
    let contents = Contents {
        board,
        id: pack::crc32c(board.as_bytes()),
        image,
        firmware,
        package,
    };
    contents.write_boot(file, extent)
}

/// Checks that a Raspberry Pi can load a boot package of so many bytes.
///
/// # Errors
/// It is too large, and what to do.
pub fn check_package(bytes: u64) -> Result<(), Error> {
    if bytes <= PACKAGE_MAX {
        return Ok(());
    }
    Err(Code::NoSpace.error(format!(
        "the boot package has {}, and a Raspberry Pi loads {} at most: put large disks on volumes (`hearth volume`, docs/how-to/volumes.md)",
        Size(bytes),
        Size(PACKAGE_MAX)
    )))
}

/// Packs for one board, and puts its card where it belongs.
fn make(
    arguments: &Arguments,
    board: Option<String>,
    target: Target,
    image: &[u8],
    firmware: &Firmware,
) -> Result<SdCard, Error> {
    let scratch = target.scratch()?;
    let package = scratch.path().join("boot.cpio");
    let packed = pack::run(&pack::Arguments {
        cluster: arguments.cluster.clone(),
        output: package.clone(),
        board,
        key: arguments.key.clone(),
    })?;
    leave_to_owner(&arguments.cluster, &packed);
    let board = &packed.board;
    if packed.witness {
        return Err(Code::InvalidRequest.error(format!(
            "{board} is a witness, and no board: `hearth witness` runs it on any machine"
        )));
    }
    let trouble = |error| Error::file("make an SD card image of", &package, error);
    check_package(package.metadata().map_err(trouble)?.len())?;
    let contents = Contents {
        board,
        id: disk_id(&packed.cluster, board),
        image,
        firmware,
        package: &package,
    };
    let content = contents.length().map_err(trouble)?;
    let (volumes, remark) = (Volumes::of(target.path()), firmware.remark());
    if arguments.update {
        let at_boot = existing::at_next_boot(target.path())?;
        let (path, layout) = update(
            arguments,
            target,
            &scratch,
            &packed,
            (&contents, content),
            &volumes,
        )?;
        let mut card = SdCard::new(path, &packed, &layout, content, remark);
        card.remarks.extend(at_boot);
        (card.updated, card.kept) = (true, volumes.names);
        return Ok(card);
    }
    let layout = Layout::new(target.bytes(), content).map_err(|least| target.too_small(least))?;
    let grows = arguments.to.is_none() && arguments.size.is_none();
    let path = target.fill(&scratch, (board, &volumes), |file| {
        contents.write(file, &layout, grows)
    })?;
    let mut card = SdCard::new(path, &packed, &layout, content, remark);
    (card.grows, card.erased) = (grows, volumes.names);
    Ok(card)
}

/// Replaces what an existing card boots by `contents`, which have so many bytes. Returns its path and partitions.
fn update(
    arguments: &Arguments,
    target: Target,
    scratch: &TempDir,
    packed: &Packed,
    (contents, bytes): (&Contents<'_>, u64),
    volumes: &Volumes,
) -> Result<(PathBuf, Layout), Error> {
    let card = target.written_card()?;
    let refusal =
        |code: Code, why: String| code.error(format!("{}: {why}", target.path().display()));
    if !arguments.adopt {
        let boards = all_boards(&arguments.cluster)?;
        card.check_owner((&packed.cluster, &packed.board), &boards, volumes)
            .map_err(|why| refusal(Code::Conflict, why))?;
    }
    if bytes > card.layout.boot_capacity() {
        let why = format!(
            "the files have {}, and its boot partition takes {}: put large disks on volumes (docs/how-to/volumes.md)",
            Size(bytes),
            Size(card.layout.boot_capacity())
        );
        return Err(refusal(Code::NoSpace, why));
    }
    let mut first_sector = card
        .first_sector
        .unwrap_or_else(|| card.layout.record(contents.id));
    mbr::set_disk_id(&mut first_sector, contents.id);
    let adopted = (Some(first_sector) != card.first_sector).then_some(&first_sector[..]);
    let path = target.update(scratch, &packed.board, adopted, |file| {
        contents.write_file_systems(file, &card.layout)
    })?;
    Ok((path, card.layout))
}

/// Gives a key that `sudo hearth flash` has just made to whom the configuration belongs: he is to use it without
/// `sudo`.
fn leave_to_owner(configuration: &Path, packed: &Packed) {
    let Ok(owner) = fs::metadata(configuration) else {
        return;
    };
    if packed.key_made {
        for made in [packed.key.clone(), configuration.with_extension("lock")] {
            // Only root can; others have made the file as their own. A link would be given away, and not what it names.
            let _ = lchown(made, Some(owner.uid()), Some(owner.gid()));
        }
    }
}
