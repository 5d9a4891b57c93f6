//! Which protocol version a board's image speaks.

use std::fmt::Display;

use cluster_proto::wire::frame::VERSION;
use hearth_common::report::Failure;

/// Where an image has the mark of the arm64 boot protocol.
const MAGIC: (usize, &[u8]) = (56, b"ARM\x64");
/// Where a board's image names its protocol version.
const PROTOCOL_MARK: usize = 80;
/// The last version whose images do not name it.
const LAST_UNMARKED: u8 = 7;

/// Checks that boards which boot `image` can talk with this tool. `name` is what the operator calls it. A file that is
/// no arm64 image is left to whoever loads it.
///
/// # Errors
/// It speaks another protocol version.
pub fn check_protocol(image: &[u8], name: impl Display) -> Result<(), Failure> {
    let is_arm64 = image
        .get(MAGIC.0..)
        .is_some_and(|it| it.starts_with(MAGIC.1));
    let version = match image.get(PROTOCOL_MARK..) {
        Some([b'P', b'R', b'O', b'T', version, ..]) if *version == VERSION => return Ok(()),
        Some([b'P', b'R', b'O', b'T', version, ..]) => version.to_string(),
        _ if is_arm64 => format!("{LAST_UNMARKED} or earlier"),
        _ => return Ok(()),
    };
    Err(Failure::Trouble(format!(
        "{name} speaks protocol version {version}, and this tool version {VERSION}. Use an image and a `hearth` of the \
         same release"
    )))
}
