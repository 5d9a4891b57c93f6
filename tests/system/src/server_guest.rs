//! The server as a guest, with its real image.

use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use hearth_client::server_guest::Installed;

use crate::programs::outside_cargo;
use crate::{Cluster, paths};

const ADDRESS: &str = "10.7.0.30";
/// Names an image to take instead of building one.
const ARCHIVE_VARIABLE: &str = "HEARTH_SERVER_ARCHIVE";

/// Where today's image is, once it has been built.
pub fn archive() -> PathBuf {
    let built = || paths::project().join("target/package/hearth-server.tar");
    env::var_os(ARCHIVE_VARIABLE).map_or_else(built, PathBuf::from)
}

/// Builds the image for [`ServerGuest::install`]. The first time, that needs this machine's network.
///
/// # Panics
/// If that fails.
pub fn build_image() {
    if env::var_os(ARCHIVE_VARIABLE).is_none() {
        let output = outside_cargo("sh")
            .args(["-c", "scripts/setup server-image && scripts/package server"])
            .current_dir(paths::project())
            .output()
            .expect("a shell");
        assert!(output.status.success(), "{output:?}");
    }
}

/// An installed server, as a user without the tool reaches it.
#[derive(Debug)]
pub struct ServerGuest {
    /// That of its certificate.
    pub fingerprint: String,
    /// The port of this machine that leads to the page.
    page: SocketAddr,
    token: String,
}

impl ServerGuest {
    /// Runs `hearth server install`, and creates a token with that `role`.
    ///
    /// # Panics
    /// If that fails.
    pub fn install(cluster: &Cluster, role: &str) -> Self {
        Self::install_from(cluster, &archive(), role)
    }

    /// The same with another image.
    ///
    /// # Panics
    /// If that fails.
    pub fn install_from(cluster: &Cluster, archive: &Path, role: &str) -> Self {
        let archive = archive.display().to_string();
        let installed: Installed = cluster.query(&[
            "server",
            "install",
            "--address",
            ADDRESS,
            "--archive",
            &archive,
        ]);
        let create_token = format!("guest exec server -- hearth token create anna --role {role}");
        let token = cluster.good(&Vec::from_iter(create_token.split(' ')));
        let forward = cluster.good(&["lab", "forward", "127.0.0.1:0", &format!("{ADDRESS}:443")]);
        Self {
            fingerprint: installed.sign_in.fingerprint,
            page: forward
                .split(' ')
                .find_map(|it| it.parse().ok())
                .expect("a port"),
            token: token.trim().into(),
        }
    }

    /// Runs curl with the token and these further `options`. It fails for an HTTP error too.
    ///
    /// # Panics
    /// If curl does not start.
    pub fn request(&self, path: &str, options: &[&str]) -> Output {
        Command::new("curl")
            .args(["--fail-with-body", "--no-progress-meter", "--insecure"])
            .args(["--max-time", "120", "--oauth2-bearer", &self.token])
            .args(["--connect-to", &format!("{ADDRESS}:443:{}", self.page)])
            .args(options)
            .arg(format!("https://{ADDRESS}{path}"))
            .output()
            .expect("curl")
    }
}
