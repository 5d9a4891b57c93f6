//! How large an image may be. `docs/reference/limits.md` lists these.

/// Docker allows a few less.
pub const MAX_LAYERS: usize = 128;
/// Bounds each of these sums: the layers as they are stored, the layers decompressed, and their files with all holes.
pub const MAX_IMAGE_BYTES: u64 = 64 << 30;
/// The entries of all layers, with whiteouts and implied folders. Each takes about 1 KiB of memory.
pub const MAX_ENTRIES: usize = 500_000;
/// `mksquashfs` searches a folder linearly for each entry that it adds.
pub const MAX_FOLDER_ENTRIES: usize = 100_000;
/// The paths, link targets and extended attributes of all entries.
pub const MAX_METADATA_BYTES: usize = 64 << 20;
/// A path, a link's target, and the sum of the targets that one path leads through. The first two are Linux's limits.
pub const MAX_PATH_BYTES: usize = 4095;
/// The parts of a path, and so the depth of every recursion over the tree.
pub const MAX_PATH_DEPTH: usize = 256;
/// Linux's limit for the name of a file or of an extended attribute.
pub const MAX_NAME_BYTES: usize = 255;
/// The extended attributes of one file.
pub const MAX_XATTRS: usize = 128;
/// Linux's limit for the value of one.
pub const MAX_XATTR_BYTES: usize = 64 << 10;
/// An index, a manifest or a configuration. skopeo has the same limit.
pub const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The part of a configuration that a guest's init reads.
pub const MAX_SETTINGS_BYTES: usize = 256 << 10;
/// The indexes and manifests that are read to find the image for arm64.
pub const MAX_MANIFESTS: usize = 32;
/// The members of an OCI archive or of `docker save`'s output.
pub const MAX_ARCHIVE_MEMBERS: usize = 4096;
