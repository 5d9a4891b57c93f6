//! Loads a configuration, and packs it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_proto::manifest::Image;
use hearth_common::report::Failure;
use hearth_common::source::{Source, resolve};

use crate::config::guest::container::KnownContainer;
use crate::config::images::Images;
use crate::config::lock::Lock;
use crate::config::plan;
use crate::config::planned::Plan;
use crate::package::archive;
use crate::package::packed::{Packed, summary};
use crate::progress::{Observer, Progress};
use crate::secret;

/// Why a missing lock matters.
const NO_LOCK: &str = "the cluster has a key but no cluster.lock. If that was lost, this package gives guests other \
Ethernet addresses: put it back, or have `hearth apply --dry-run` rebuild it from the running cluster, and pack again";

/// Make a board's boot package from the cluster's configuration.
#[cfg_attr(feature = "cli", derive(clap::Args), command(after_long_help = crate::help::long_help()))]
pub struct Arguments {
    /// The cluster's configuration.
    pub cluster: PathBuf,
    /// Where to write the package; the board's loader gives it to the image as its initrd.
    #[cfg_attr(feature = "cli", arg(short, long, value_name = "FILE"))]
    pub output: PathBuf,
    /// Which of the cluster's boards or witnesses the package is for; needed where there are several.
    #[cfg_attr(feature = "cli", arg(long, value_name = "NAME"))]
    pub board: Option<String>,
    /// The cluster's key; otherwise what cluster.toml says, or cluster.key beside it. It is made if it is not there.
    #[cfg_attr(feature = "cli", arg(long, value_name = "FILE"))]
    pub key: Option<PathBuf>,
}

/// Writes a boot package. A new cluster also gets its key and its lock file.
///
/// # Errors
/// All mistakes in the configuration, or a file that cannot be read or written.
pub fn pack(arguments: &Arguments, observer: &Arc<dyn Observer>) -> Result<Packed, Failure> {
    let path = &arguments.cluster;
    let source = Source::read(path)?;
    let board = arguments.board.as_deref();
    let plan_with = |lock: &Lock| {
        let planned = plan::plan(&source, board, lock, Progress::new(observer));
        planned.map_err(|problems| Failure::Mistakes(source.clone(), problems))
    };
    let kept = Lock::read(path)?;
    let named = plan::essential_outline(&source)
        .ok()
        .and_then(|outline| outline.key);
    let key = key_path(path, arguments.key.as_deref(), named.as_deref());
    if kept.is_some() && !key.exists() {
        // The existing boards would reject a package with a new key.
        return Err(Failure::Trouble(secret::missing_key(path, &key)));
    }
    let is_new = !key.exists();
    let mut lock = match kept {
        None if is_new => Lock::new().map_err(Failure::Trouble)?,
        kept => kept.unwrap_or_default(),
    };
    let mut plan = plan_with(&lock)?;
    let has_nics = plan.machines().any(|it| !it.guest.nics.is_empty());
    if has_nics && lock == Lock::default() {
        plan.images.note(NO_LOCK);
    }
    secret::keep_out_of_git(path, &key, plan::outline(&source).ok().as_ref());
    let secret = secret::read_or_make(&key)?;
    if is_new {
        // Where it cannot be kept, or another was made meanwhile, the guests' addresses are others.
        let made = lock.clone().make(path).unwrap_or_default();
        if made.id != lock.id {
            plan = plan_with(&made)?;
        }
        lock = made;
    }
    plan.keep(&mut lock, path)?;
    plan.settings.former_key = secret::read_former(&key)?;
    // Not today's date, so that the same files give the same package.
    let files = plan.images.paths().chain([path.as_path(), key.as_path()]);
    plan.settings.date = hearth_common::source::newest(files);
    let configuration = super::configuration::encode(&source);
    let bytes = archive::write_out(
        &arguments.output,
        &plan,
        &secret.key,
        configuration.as_deref(),
    )?;
    summary(&arguments.output, bytes, &plan, key, &secret).map_err(Failure::Trouble)
}

/// The manifest of the package for `board` of the cluster that `configuration` describes.
///
/// # Errors
/// All mistakes in the configuration.
pub fn manifest(configuration: &Path, board: &str) -> Result<Vec<u8>, Failure> {
    let source = Source::read(configuration)?;
    let lock = Lock::read(configuration)?.unwrap_or_default();
    match plan::plan(&source, Some(board), &lock, Progress::default()) {
        Ok(plan) => plan.manifest(None).map_err(Failure::Trouble),
        Err(problems) => Err(Failure::Mistakes(source, problems)),
    }
}

/// Reads `configuration` with its images and its lock file, as it would be packed for the first board.
///
/// # Errors
/// All mistakes in the configuration.
pub fn load(configuration: &Path, observer: &Arc<dyn Observer>) -> Result<(Plan, Lock), Failure> {
    load_source(&Source::read(configuration)?, observer)
}

/// As [`load`], for a text that need not be in its file yet.
///
/// # Errors
/// All mistakes in the configuration.
pub fn load_source(source: &Source, observer: &Arc<dyn Observer>) -> Result<(Plan, Lock), Failure> {
    let lock = Lock::read(&source.path)?.unwrap_or_default();
    Ok((load_held(source, &lock, &[], observer)?, lock))
}

/// As [`load_source`], with this lock, for a running cluster that has the images in `held`. A file that is named after
/// the SHA-256 of one of these stands for it, and need not exist. A plan with such an image cannot be packed.
///
/// # Errors
/// All mistakes in the configuration.
pub fn load_held(
    source: &Source,
    lock: &Lock,
    held: &[Image],
    observer: &Arc<dyn Observer>,
) -> Result<Plan, Failure> {
    load_known(source, lock, held, None, observer)
}

/// As [`load_held`], but what is `known` of a container guest counts instead of its pins.
///
/// # Errors
/// All mistakes in the configuration.
pub fn load_known(
    source: &Source,
    lock: &Lock,
    held: &[Image],
    known: Option<&KnownContainer>,
    observer: &Arc<dyn Observer>,
) -> Result<Plan, Failure> {
    let mistakes = |problems| Failure::Mistakes(source.clone(), problems);
    let outline = plan::outline(source).map_err(mistakes)?;
    let first = outline.used().next().map(|board| board.name.to_string());
    let mut images = Images::new(Progress::new(observer));
    images.held = held.to_vec();
    images.known_container = known.cloned();
    let plan = plan::plan_with_images(source, first.as_deref(), lock, images);
    let plan = plan.map_err(mistakes)?;
    plan.images.notes().iter().for_each(|it| observer.note(it));
    Ok(plan)
}

/// The cluster's key file: the one `given` by the caller, else the one `named` in `configuration`, else the default.
pub fn key_path(configuration: &Path, given: Option<&Path>, named: Option<&Path>) -> PathBuf {
    match given {
        Some(given) => given.to_path_buf(),
        None => resolve(
            &configuration.with_file_name(""),
            named.unwrap_or(Path::new(secret::KEY_FILE)),
        ),
    }
}
