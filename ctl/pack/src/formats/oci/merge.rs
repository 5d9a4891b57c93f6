//! Writes an image as one tar stream, in which every path appears once.
//!
//! The layers are decompressed twice, so that their contents are never stored: first to learn which files remain, and
//! then to copy those. All headers are written here, and none of a layer's reaches `mksquashfs`.

use std::io::{self, BufWriter, Read, Write};

use hearth_init_protocol::image::{CONFIG_FILE, ImageConfig, ROOT_FOLDER};
use tar::{Builder, EntryType, Header};

use super::blob::{Layer, for_each_member, verify};
use super::error::{Result, damaged, from_stream};
use super::inode::{Inode, Kind};
use super::layout::StoredImage;
use super::tree::Tree;
use crate::formats::image_store::task::Task;

const BUFFER_BYTES: usize = 256 << 10;

/// A verified image, of which it is known which files remain.
pub struct MergedImage {
    pub config: ImageConfig,
    layers: Vec<Layer>,
    inodes: Vec<Inode>,
    /// Each with the index of its inode, and sorted by that.
    paths: Vec<(usize, Box<[u8]>)>,
}

impl MergedImage {
    pub fn read(image: StoredImage, task: &Task<'_>) -> Result<Self> {
        let (config, layers) = (image.configuration.into_image_config()?, image.layers);
        verify(&layers, task)?;
        let mut tree = Tree::new();
        for_each_member("reading", &layers, task, |layer, member, _| {
            tree.apply(layer, member)
        })?;
        let (inodes, paths) = tree.into_paths(ROOT_FOLDER);
        let mut with_acl = paths.iter().filter(|it| inodes[it.0].had_acl);
        if let Some((_, path)) = with_acl.next() {
            let path = path
                .strip_prefix(ROOT_FOLDER.as_bytes())
                .unwrap_or(path)
                .escape_ascii();
            let others = match with_acl.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            task.observer.note(&format!(
                "{} has access control lists on {path}{others}, which are dropped. Nobody gains access to those \
                 files, but a user may lose it",
                task.name
            ));
        }
        Ok(Self {
            config,
            layers,
            inodes,
            paths,
        })
    }

    pub fn newest_mtime(&self) -> u32 {
        self.inodes.iter().map(|it| it.mtime).fold(0, u32::max)
    }

    /// After an error, `output` must be discarded even if it looks complete.
    pub fn write(&self, output: &mut dyn Write, task: &Task<'_>) -> Result<()> {
        let Self {
            config,
            layers,
            inodes,
            paths,
        } = self;
        let remaining = || {
            paths
                .chunk_by(|a, b| a.0 == b.0)
                .map(|it| (&inodes[it[0].0], it))
        };

        let mut archive = TarWriter(Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output)));
        archive.add_config(config).map_err(from_stream)?;
        let mut folders = Vec::from_iter(remaining().filter(|it| it.0.is_folder()));
        folders.sort_unstable_by_key(|&(_, paths)| &paths[0].1);
        let special =
            remaining().filter(|it| !matches!(it.0.kind, Kind::Folder | Kind::File { .. }));
        for (inode, paths) in folders.into_iter().chain(special) {
            archive
                .add(inode, &paths[0].1, &mut io::empty())
                .map_err(from_stream)?;
        }

        let mut files = remaining()
            .filter_map(|(inode, paths)| match inode.kind {
                Kind::File { member, length } => Some((member, length, inode, paths)),
                _ => None,
            })
            .peekable();
        let mut number = 0;
        for_each_member("merging", layers, task, |_, member, contents| {
            if let Some((_, length, inode, paths)) = files.next_if(|it| it.0 == number) {
                if member.length != length {
                    return Err(damaged("a layer has changed while it was read"));
                }
                archive
                    .add(inode, &paths[0].1, contents)
                    .map_err(from_stream)?;
            }
            number += 1;
            Ok(())
        })?;
        // `mksquashfs` 4.5.1 to 4.7.5 can mistake a hard link for a file, and then misreads what follows. At the end,
        // that can only lose further links, which `squashfs` notices.
        for (inode, paths) in remaining() {
            for (_, path) in &paths[1..] {
                archive
                    .add_link(inode, path, &paths[0].1)
                    .map_err(from_stream)?;
            }
        }
        archive
            .0
            .into_inner()
            .and_then(|mut it| it.flush())
            .map_err(from_stream)
    }

    pub fn has_hard_links(&self) -> bool {
        self.paths.windows(2).any(|it| it[0].0 == it[1].0)
    }

    /// How many entries [`Self::write`] writes.
    pub fn entry_count(&self) -> usize {
        self.paths.len() + 1
    }
}

struct TarWriter<'a>(Builder<BufWriter<&'a mut dyn Write>>);

impl TarWriter<'_> {
    fn add_config(&mut self, config: &ImageConfig) -> io::Result<()> {
        let json = serde_json::to_vec(config)?;
        let mut header = Header::new_gnu();
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(json.len() as u64);
        self.append(header, CONFIG_FILE.as_bytes(), b"", &mut &json[..])
    }

    fn header_of(inode: &Inode) -> Header {
        // The owner has no name, which `mksquashfs` would look up among this machine's users.
        let mut header = Header::new_gnu();
        header.set_mode(inode.mode);
        header.set_uid(inode.uid.into());
        header.set_gid(inode.gid.into());
        header.set_mtime(inode.mtime.into());
        header.set_size(0);
        header
    }

    fn add_link(&mut self, inode: &Inode, path: &[u8], first: &[u8]) -> io::Result<()> {
        let mut header = Self::header_of(inode);
        header.set_entry_type(EntryType::Link);
        self.append(header, path, first, &mut io::empty())
    }

    /// Writes an inode under the first of its paths.
    fn add(&mut self, inode: &Inode, path: &[u8], contents: &mut dyn Read) -> io::Result<()> {
        let mut header = Self::header_of(inode);
        let mut link: &[u8] = b"";
        match &inode.kind {
            Kind::File { length, .. } => header.set_size(*length),
            Kind::Folder => header.set_entry_type(EntryType::Directory),
            Kind::Fifo => header.set_entry_type(EntryType::Fifo),
            Kind::Symlink(target) => {
                header.set_entry_type(EntryType::Symlink);
                link = target;
            }
            Kind::Device {
                entry_type,
                major,
                minor,
            } => {
                header.set_entry_type(*entry_type);
                header.set_device_major(*major)?;
                header.set_device_minor(*minor)?;
            }
        }
        self.0
            .append_pax_extensions(inode.xattrs.iter().map(|it| (&*it.0, &*it.1)))?;
        self.append(header, path, link, contents)
    }

    /// Long names take GNU's form, because `mksquashfs` 4.5 strips a leading `/` or `../` from a pax link target.
    fn append(
        &mut self,
        mut header: Header,
        path: &[u8],
        link: &[u8],
        contents: &mut dyn Read,
    ) -> io::Result<()> {
        let fields = header.as_old_mut();
        for (field, name, long_type) in [
            (&mut fields.name, path, EntryType::GNULongName),
            (&mut fields.linkname, link, EntryType::GNULongLink),
        ] {
            let length = name.len().min(field.len());
            field[..length].copy_from_slice(&name[..length]);
            if length < name.len() {
                let mut long = Header::new_gnu();
                long.set_entry_type(long_type);
                long.set_size(name.len() as u64);
                long.set_cksum();
                self.0.append(&long, name)?;
            }
        }
        header.set_cksum();
        self.0.append(&header, contents)
    }
}
