//! Debian's `docker-registry` on loopback.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use serde_json::json;
use tempfile::TempDir;

use crate::{Image, Layout, run};

/// The one account of a private registry, in clear, in Base64 and with bcrypt.
const ACCOUNT: &str = "user:secret";
const ACCOUNT_BASE64: &str = "dXNlcjpzZWNyZXQ=";
const ACCOUNT_HASHED: &str = "user:$2b$04$s226P2/56cWw9w5sOllVB.5qTOb3qhlRrS0XmsnEw9YSPXa27k/jO";

/// A running registry. It ends when it is dropped, or with the thread that has started it.
pub struct Registry {
    process: Child,
    folder: TempDir,
    host: String,
}

impl Registry {
    /// Starts an empty registry on a free port of 127.0.0.1.
    pub fn start() -> Self {
        Self::start_at("127.0.0.1")
    }

    /// Starts one on another address of this machine's loopback device, which a lab's guests can reach.
    pub fn start_at(address: &str) -> Self {
        Self::start_with(address, None)
    }

    /// Starts one that needs the credentials of [`Self::docker_config`].
    pub fn start_private() -> Self {
        Self::start_with("127.0.0.1", Some(ACCOUNT_HASHED))
    }

    fn start_with(address: &str, account: Option<&str>) -> Self {
        let folder = TempDir::new().unwrap();
        let path = |name| folder.path().join(name);
        let mut settings = json!({
            "version": "0.1",
            "http": {"addr": format!("{address}:0")},
            "storage": {"filesystem": {"rootdirectory": folder.path()}},
        });
        if let Some(account) = account {
            fs::write(path("htpasswd"), account).unwrap();
            settings["auth"]["htpasswd"] = json!({"realm": "tests", "path": path("htpasswd")});
        }
        fs::write(path("config.yml"), settings.to_string()).unwrap();
        let mut process = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "docker-registry", "serve"])
            .arg(path("config.yml"))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("setpriv starts");
        let (mut log, mut text) = (
            BufReader::new(process.stderr.take().unwrap()),
            String::new(),
        );
        let host = loop {
            let count = log.read_line(&mut text).unwrap();
            assert!(
                count > 0,
                "docker-registry, from scripts/setup, has ended: {text}"
            );
            if let Some((_, rest)) = text.split_once("listening on ") {
                break rest.split('"').next().unwrap().to_owned();
            }
        };
        thread::spawn(move || io::copy(&mut log, &mut io::sink()));
        Self {
            process,
            folder,
            host,
        }
    }

    /// Its address and port.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The `config.json` that `docker login` would write for it.
    pub fn docker_config(&self) -> String {
        json!({"auths": {self.host(): {"auth": ACCOUNT_BASE64}}}).to_string()
    }

    /// Stores an image under `name`, which includes a tag, and returns its reference.
    pub fn push(&self, name: &str, image: &Image) -> String {
        self.push_layout(name, Layout::of(&[image]).path())
    }

    /// The same for an OCI archive.
    pub fn push_archive(&self, name: &str, archive: &Path) -> String {
        // skopeo would try to give the archive's files to their owner, which needs root.
        let folder = TempDir::new().unwrap();
        tar::Archive::new(File::open(archive).unwrap())
            .unpack(&folder)
            .unwrap();
        self.push_layout(name, folder.path())
    }

    /// The same for an OCI layout with one entry.
    pub fn push_layout(&self, name: &str, folder: &Path) -> String {
        let reference = format!("{}/{name}", self.host);
        run(Command::new("skopeo")
            .args(["--insecure-policy", "copy", "--all", "--preserve-digests"])
            .args(["--dest-tls-verify=false", "--dest-creds", ACCOUNT])
            .arg(format!("oci:{}", folder.display()))
            .arg(format!("docker://{reference}")));
        reference
    }

    /// The file in which it stores the blob with this digest.
    pub fn blob_path(&self, digest: &str) -> PathBuf {
        let digits = digest.trim_start_matches("sha256:");
        let blobs = self.folder.path().join("docker/registry/v2/blobs/sha256");
        blobs.join(&digits[..2]).join(digits).join("data")
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
