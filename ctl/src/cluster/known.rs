//! What is known of a cluster before anybody speaks with it.

use std::net::SocketAddrV4;
use std::path::PathBuf;

use hearth_pack::Outline;

/// A cluster as its description and its key say.
pub struct ClusterConfig {
    /// Its description.
    pub outline: Outline,
    /// Its key.
    pub key: [u8; 32],
    /// Where that is kept.
    pub key_file: PathBuf,
    /// The key before it, while that counts, too.
    pub former_key: Option<[u8; 32]>,
    /// Where boards and witnesses are, by number, as far as that is known.
    pub addresses: Vec<Option<SocketAddrV4>>,
}
