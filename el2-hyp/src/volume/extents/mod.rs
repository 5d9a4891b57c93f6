//! Extents, the disk format before pools: each volume is one run of sectors (`docs/reference/extents.md`).
//!
//! The [`table`] names the volumes. Replicated ones have [`metadata`], and their blocks have [`checksums`]. A
//! [`snapshot`] copies a volume while its guest writes, and whoever copies one checks it with [`verify`].
//!
//! Whoever has the disk (the board's kernel, or `hearth volume` with a file) reads the table's two copies and hands
//! them to [`table::Table::read`].
//!
//! On a board:
//! ```
//! use el2_hyp::volume::{Label, table::{COPY_SECTORS, Copies, Table}};
//! # fn read_disk(_: u64, to: &mut [u8]) { to.fill(0) }
//! # let sectors = 1 << 21;
//! let mut copies = Copies::default();
//! for (start, bytes) in copies.each_mut() {
//!     read_disk(start.0, bytes); // COPY_SECTORS of them
//! }
//! match Table::read(&copies, sectors) {
//!     Ok(table) => {
//!         let volume = Label::new("web-data").and_then(|name| table.find(&name));
//!         // volume.extent() goes into Block::local(...)
//!     }
//!     Err(why) => println!("no volumes: {why}"),
//! }
//! ```

pub mod checksums;
pub mod metadata;
pub mod snapshot;
pub mod table;
pub mod verify;
