//! The container's root: the image under a writable layer, the volumes, and the kernel's file systems.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use hearth_init_protocol::image::ROOT_FOLDER;
use hearth_init_protocol::stream::{Changes, MAX_DATA_BYTES};
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, unmount};

use super::tree::{self, if_present, resolve};
use super::volumes::{REPLACED, Volumes};
use super::{DATA, IMAGE, ROOT, supplied};
use crate::container::spec::Spec;
use crate::container::user::User;
use crate::machine::mount;
use crate::network;
use crate::support::Context as _;

/// The writable layer, with the overlay's two folders.
const LAYER: &str = "/data/layer";
const UPPER: &str = "/data/layer/upper";
const WORK: &str = "/data/layer/work";
/// A symbolic link to the digest of the layer's image. A layer without it is half made or half removed.
const LAYER_DIGEST: &str = "/data/layer/digest";
/// Stands for the digest of every engine. Its layer holds the projects' absolute bind mounts, and outlives updates.
const ENGINE_LAYER: &str = "compose";
/// With these features a layer could not be read over another image.
const OVERLAY_OPTIONS: &str = "index=off,metacopy=off,redirect_dir=off,xino=off";

/// Where the container sees the volumes that newer files have replaced, while there are any.
pub const REPLACED_VOLUMES: &str = "/replaced-volumes";

/// Names, major and minor numbers.
const DEVICES: [(&str, u32, u32); 8] = [
    ("null", 1, 3),
    ("zero", 1, 5),
    ("full", 1, 7),
    ("random", 1, 8),
    ("urandom", 1, 9),
    ("tty", 5, 0),
    ("fuse", 10, 229),
    ("net/tun", 10, 200),
];
const DEVICE_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// Nobody expects files in these folders to last.
const TEMPORARY_FOLDERS: [&str; 2] = ["/tmp", "/run"];
const MAX_LISTED_CHANGES: usize = 20;

pub struct Root {
    pub(super) upper: PathBuf,
    /// The relative paths that count as no change.
    pub(super) ignored: Vec<PathBuf>,
}

impl Root {
    /// Mounts everything but `/proc` at [`ROOT`]. The layer of an image with another digest is discarded, after new
    /// volumes have taken their files from it.
    pub fn assemble(spec: &Spec) -> io::Result<Self> {
        let root = Path::new(ROOT);
        let image = format!("{IMAGE}/{ROOT_FOLDER}");
        let digest = if spec.is_compose {
            ENGINE_LAYER
        } else {
            &spec.digest
        };
        // A user that the image lacks is reported when the container starts.
        let user = User::look_up_in(image.as_ref(), &spec.entrypoint.user).ok();
        let volumes = Volumes {
            data: DATA.as_ref(),
            wanted: &spec.volumes,
            files: &Vec::from_iter(spec.files.keys().cloned()),
            owner: user.map(|it| (it.uid, it.gid)),
        };
        let owner = volumes.owner;
        let layer_digest = if_present(fs::read_link(LAYER_DIGEST))?;
        if layer_digest.is_none() {
            replace_layer(&image, digest)?;
        }
        let discards_layer = layer_digest.is_some_and(|it| it != Path::new(digest));
        if !volumes.wanted.is_empty() {
            mount(
                "overlay",
                root,
                "overlay",
                MountFlags::RDONLY,
                &format!("lowerdir={UPPER}:{image},{OVERLAY_OPTIONS}"),
            )?;
            if !discards_layer {
                volumes.set_aside_outdated(root, UPPER.as_ref())?;
            }
            volumes.create(root, UPPER.as_ref(), || {
                Ok(unmount(root, UnmountFlags::empty())?)
            })?;
        }
        if discards_layer {
            replace_layer(&image, digest)?;
        }
        let options = format!("lowerdir={image},upperdir={UPPER},workdir={WORK},{OVERLAY_OPTIONS}");
        mount("overlay", root, "overlay", MountFlags::NODEV, &options)?;

        let volumes = volumes.to_mount(root)?;
        mount_kernel_file_systems(root, spec.is_compose)?;
        for volume in &volumes {
            bind(&volume.folder, root, &volume.path)?;
        }
        let is_kept = |path: &str| {
            resolve(root, path)
                .is_ok_and(|it| volumes.iter().any(|volume| it.starts_with(&volume.target)))
        };
        let files = spec
            .files
            .iter()
            .map(|(path, file)| (path.clone(), (file.clone(), is_kept(path))));
        supplied::write(root, &files.collect(), [DATA, LAYER].map(Path::new), owner)?;
        if has_replaced_volumes() {
            bind(&Path::new(DATA).join(REPLACED), root, REPLACED_VOLUMES)?;
        }
        for file in network::FILES
            .into_iter()
            .filter(|it| !spec.files.contains_key(*it))
        {
            bind(file.as_ref(), root, file)?;
        }
        let ignored = TEMPORARY_FOLDERS
            .iter()
            .chain(&network::FILES)
            .map(|it| resolve(root, it));
        let mount_points = volumes.into_iter().filter(|it| it.folder.is_file());
        let ignored = ignored.chain(mount_points.map(|it| Ok(it.target)));
        Ok(Self {
            upper: UPPER.into(),
            ignored: ignored.collect::<io::Result<_>>()?,
        })
    }

    /// Counts the files and symbolic links that the container has written outside its volumes.
    pub fn changes(&self) -> io::Result<Changes> {
        let mut changes = Changes::default();
        tree::walk(&self.upper, |path, metadata| {
            if (metadata.is_file() || metadata.is_symlink())
                && !self.ignored.iter().any(|it| path.starts_with(it))
            {
                changes.files += 1;
                changes.bytes = changes.bytes.saturating_add(metadata.len());
                let mut name = format!("/{}", path.display());
                name.truncate(name.floor_char_boundary(MAX_DATA_BYTES / MAX_LISTED_CHANGES));
                let rank = changes.largest.partition_point(|it| it.1 >= metadata.len());
                changes.largest.insert(rank, (name, metadata.len()));
                changes.largest.truncate(MAX_LISTED_CHANGES);
            }
            Ok(())
        })?;
        Ok(changes)
    }
}

pub fn has_replaced_volumes() -> bool {
    fs::read_dir(Path::new(DATA).join(REPLACED)).is_ok_and(|mut it| it.next().is_some())
}

/// The journal keeps these steps in order, so they need no flush.
fn replace_layer(image: &str, digest: &str) -> io::Result<()> {
    let replace = || {
        if_present(fs::remove_file(LAYER_DIGEST))?;
        tree::remove(LAYER.as_ref())?;
        [LAYER, UPPER, WORK]
            .into_iter()
            .try_for_each(fs::create_dir)?;
        tree::copy_owner_and_mode(&fs::metadata(image)?, UPPER.as_ref())?;
        symlink(digest, LAYER_DIGEST)
    };
    replace().context("create the writable layer")
}

fn mount_kernel_file_systems(root: &Path, is_privileged: bool) -> io::Result<()> {
    let inside = |path| resolve(root, path).map(|it| root.join(it));
    let (dev, sys) = (inside("/dev")?, inside("/sys")?);
    let inert = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    fs::create_dir_all(inside("/proc")?).context("create /proc")?;
    let mut settings = inert;
    settings.set(MountFlags::RDONLY, !is_privileged);
    mount("sysfs", &sys, "sysfs", settings, "")?;
    mount("cgroup", sys.join("fs/cgroup"), "cgroup2", settings, "")?;
    mount("tmpfs", &dev, "tmpfs", MountFlags::NOSUID, "mode=755")?;
    mount("shm", dev.join("shm"), "tmpfs", inert, "mode=1777")?;
    mount("mqueue", dev.join("mqueue"), "mqueue", inert, "")?;
    // Terminals that the init opens have the same names in the container.
    bind("/dev/pts".as_ref(), root, "/dev/pts")?;
    fs::create_dir(dev.join("net"))?;
    for (name, major, minor) in DEVICES {
        let node = dev.join(name);
        mknodat(
            CWD,
            &node,
            FileType::CharacterDevice,
            Mode::empty(),
            makedev(major, minor),
        )?;
        fs::set_permissions(node, fs::Permissions::from_mode(0o666))?;
    }
    DEVICE_LINKS
        .iter()
        .try_for_each(|(name, target)| symlink(target, dev.join(name)))
}

/// Mounts the file or folder `source` at the container's `path`.
pub(super) fn bind(source: &Path, root: &Path, path: &str) -> io::Result<()> {
    let target = root.join(resolve(root, path)?);
    let bind = || {
        if source.is_dir() {
            fs::create_dir_all(&target)?;
        } else if !target.exists() {
            fs::create_dir_all(target.parent().unwrap_or(root))?;
            File::create(&target)?;
        }
        io::Result::Ok(mount_bind(source, &target)?)
    };
    bind().context(format_args!("mount {path}"))
}
