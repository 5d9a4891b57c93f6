//! Images in files: an OCI layout as a folder or an archive, and the output of `docker save`.

use std::collections::HashMap;
use std::fs::File;
use std::io::Seek as _;
use std::ops::Range;
use std::path::PathBuf;

use tar::EntryType;

use super::Digest;
use super::blob::{Blob, Layer};
use super::documents::{
    Configuration, IndexOrManifest, Manifest, SavedImage, parse, parse_verified,
};
use super::error::{Result, check_count, check_size, damaged, from_stream, refused};
use super::limits::{MAX_ARCHIVE_MEMBERS, MAX_LAYERS, MAX_MANIFESTS};
use super::path::normalize;
use super::select::{Selection, Source};
use crate::formats::content::read_start;
use crate::formats::image_store::ImageError;
use crate::formats::image_store::decoder::{Compression, Decoder};
use crate::formats::image_store::scratch::Scratch;
use crate::formats::image_store::task::Task;
use crate::formats::image_store::unpack::read_piece;
use crate::formats::tar_reader::TarReader;

pub const BLOB_FOLDER: &str = "blobs/sha256";
const OCI_INDEX: &str = "index.json";
const DOCKER_MANIFEST: &str = "manifest.json";

#[derive(Debug)]
pub enum Layout {
    Folder(PathBuf),
    /// An uncompressed archive, and where its members are.
    Archive(File, HashMap<Vec<u8>, Range<u64>>),
}

/// An image whose configuration is verified, and whose layers are not yet.
pub struct StoredImage {
    pub configuration: Configuration,
    pub layers: Vec<Layer>,
}

impl Layout {
    pub fn of_archive(mut file: File, task: &Task<'_>) -> Result<Self> {
        if let Some(compression) = Compression::of(&read_start(&file)?) {
            file = decompress(&file, compression, task)?;
        }
        let length = file.metadata()?.len();
        file.rewind()?;
        let mut archive = TarReader::new(&file);
        let (mut members, mut links, mut count) = (HashMap::new(), Vec::new(), 0);
        let mut next = archive.next_member().map_err(|_| not_an_image())?;
        while let Some(member) = next {
            count += 1;
            if count > MAX_ARCHIVE_MEMBERS {
                return Err(not_an_image());
            }
            let name = member_name(&member.path)?;
            let range = archive.seek_past_contents()?;
            match member.header.entry_type() {
                _ if range.end > length => return Err(damaged("the archive is cut short")),
                EntryType::Regular => drop(members.insert(name, range)),
                // `docker save` stores a repeated layer as a link.
                EntryType::Symlink => {
                    let target = member_name(&[&name[..], b"/../", &member.link].concat())?;
                    links.push((name, target));
                }
                _ => {}
            }
            next = archive.next_member().map_err(from_stream)?;
        }
        for (name, target) in links {
            if let Some(range) = members.get(&target).cloned() {
                members.insert(name, range);
            }
        }
        Ok(Self::Archive(file, members))
    }

    /// The digest of its image for arm64: the manifest's, or the configuration's if there is no OCI index.
    pub fn resolve(&self) -> Result<Digest> {
        let mut selection = Selection::default();
        let entries = match self.find(OCI_INDEX)? {
            Some(index) => parse::<IndexOrManifest>(&index.read_document()?)?.manifests,
            None => None,
        };
        if let Some(entries) = entries.filter(|it| !it.is_empty()) {
            for entry in &entries {
                selection.add_entry(self, entry)?;
            }
        } else {
            for saved in self.saved_images()?.ok_or_else(not_an_image)? {
                let (digest, configuration) = self.saved_configuration(&saved)?;
                selection.add_image(&digest, &configuration.platform());
            }
        }
        selection.finish()
    }

    /// Opens the image for which [`Self::resolve`] has returned `digest`.
    pub fn image(&self, digest: &Digest) -> Result<StoredImage> {
        for saved in self.saved_images()?.unwrap_or_default() {
            let (saved_digest, configuration) = self.saved_configuration(&saved)?;
            if saved_digest == *digest {
                let names = saved.layers.unwrap_or_default().into_iter();
                return self.open_layers(configuration, names.map(|it| (it, None)));
            }
        }
        if !self.has(digest) {
            return Err(refused(
                format!("no longer holds the pinned image {}", digest.short()),
                "put the earlier file back, or change to the new image with `hearth guest update NAME`",
            ));
        }
        self.image_of(digest, self.manifest(digest)?.into_manifest()?)
    }

    /// Opens the blobs of a `manifest` that has this `digest`.
    pub fn image_of(&self, digest: &Digest, manifest: Manifest) -> Result<StoredImage> {
        let configuration = self.configuration(digest, &manifest)?;
        let layers = manifest.layers.into_iter();
        self.open_layers(configuration, layers.map(|it| (blob_name(&it), Some(it))))
    }

    fn open_layers(
        &self,
        configuration: Configuration,
        names: impl ExactSizeIterator<Item = (String, Option<Digest>)>,
    ) -> Result<StoredImage> {
        check_count(names.len(), MAX_LAYERS, "layers")?;
        if names.len() != configuration.diff_ids().len() {
            return Err(damaged(
                "its manifest and its configuration list different numbers of layers",
            ));
        }
        let mut layers = Vec::new();
        for ((name, digest), diff_id) in names.zip(configuration.diff_ids().iter().cloned()) {
            layers.push(Layer {
                blob: self.open(&name)?,
                digest,
                diff_id,
            });
        }
        Ok(StoredImage {
            configuration,
            layers,
        })
    }

    /// Docker's list of images. A folder's is ignored, because it could name any file of this machine.
    fn saved_images(&self) -> Result<Option<Vec<SavedImage>>> {
        let (Self::Archive(..), Some(list)) = (self, self.find(DOCKER_MANIFEST)?) else {
            return Ok(None);
        };
        let images: Option<Vec<SavedImage>> = parse(&list.read_document()?)?;
        check_count(
            images.as_ref().map_or(0, Vec::len),
            MAX_MANIFESTS,
            "manifests",
        )?;
        Ok(images)
    }

    fn saved_configuration(&self, saved: &SavedImage) -> Result<(Digest, Configuration)> {
        let bytes = self.open(&saved.config)?.read_document()?;
        let named = saved
            .config
            .split(['/', ':', '.'])
            .find_map(Digest::from_hex);
        let digest = named.unwrap_or_else(|| Digest::of(&bytes));
        let configuration = parse_verified(&bytes, &digest)?;
        Ok((digest, configuration))
    }

    fn open(&self, name: &str) -> Result<Blob> {
        self.find(name)?
            .ok_or_else(|| damaged(format_args!("{name} is missing")))
    }

    fn find(&self, name: &str) -> Result<Option<Blob>> {
        Ok(match self {
            Self::Folder(folder) => match folder.join(name) {
                path if path.try_exists()? && path.is_file() => {
                    Some(Blob::whole(File::open(path)?)?)
                }
                _ => None,
            },
            Self::Archive(file, members) => {
                let file = file.try_clone()?;
                let range = members.get(&member_name(name.as_bytes())?).cloned();
                range.map(|range| Blob { file, range })
            }
        })
    }
}

impl Source for Layout {
    fn has(&self, digest: &Digest) -> bool {
        !matches!(self.find(&blob_name(digest)), Ok(None))
    }

    fn manifest(&self, digest: &Digest) -> Result<IndexOrManifest> {
        parse_verified(&self.open(&blob_name(digest))?.read_document()?, digest)
    }

    fn configuration(
        &self,
        _: &Digest,
        Manifest { config, .. }: &Manifest,
    ) -> Result<Configuration> {
        parse_verified(&self.open(&blob_name(config))?.read_document()?, config)
    }
}

fn blob_name(digest: &Digest) -> String {
    format!("{BLOB_FOLDER}/{}", digest.hex())
}

fn member_name(path: &[u8]) -> Result<Vec<u8>> {
    Ok(normalize(path)?.join(&b'/'))
}

pub fn not_an_image() -> ImageError {
    refused(
        "is not an OCI archive, an OCI layout or the output of `docker save`",
        "write the image to a file with `docker save -o FILE NAME:TAG`; `docker export` leaves its settings out",
    )
}

fn decompress(mut file: &File, compression: Compression, task: &Task<'_>) -> Result<File> {
    let packed_bytes = file.metadata()?.len();
    let mut decoder = Decoder::new(file, compression).map_err(from_stream)?;
    let scratch = Scratch::new(task.folder)?;
    let (mut piece, mut offset) = (Vec::new(), 0);
    loop {
        read_piece(&mut decoder, &mut piece).map_err(from_stream)?;
        if piece.is_empty() {
            return Ok(scratch.file);
        }
        scratch.append(&piece, offset)?;
        offset += piece.len() as u64;
        check_size(offset, task.max_bytes, "all layers")?;
        task.report("unpacking", file.stream_position()?, Some(packed_bytes))?;
    }
}
