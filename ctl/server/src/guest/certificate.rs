//! The server guest's certificate: an admin's own, or else a self-signed one.
//!
//! Each shares one file with its key, so that a power cut cannot part them.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_client::{Code, Error, Result};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::TlsFiles;
use crate::encoding::to_json;
use crate::state::create_private_folder;

const DAY_S: u64 = 86_400;
/// People compare its fingerprint by hand, so it should rarely change.
const LIFETIME_S: u64 = 3_650 * DAY_S;
const RENEW_BEFORE_S: u64 = 30 * DAY_S;

/// The first line of the self-signed file, which readers of PEM skip.
#[derive(Serialize, Deserialize)]
struct Summary {
    address: IpAddr,
    expires_unix_s: u64,
}

pub struct Certificates {
    own: PathBuf,
    self_signed: PathBuf,
    folder: PathBuf,
}

impl Certificates {
    pub fn new(folder: PathBuf) -> Self {
        Self {
            own: folder.join("own.pem"),
            self_signed: folder.join("self-signed.pem"),
            folder,
        }
    }

    /// The one to serve. An admin's counts even when it has expired: browsers warn, and let the user go on.
    pub fn current(&self) -> TlsFiles {
        let own = Some(files(&self.own)).filter(|it| it.acceptor().is_ok());
        own.unwrap_or_else(|| files(&self.self_signed))
    }

    /// The contents of both files, to notice a change by.
    pub fn contents(&self) -> [Option<Vec<u8>>; 2] {
        [&self.own, &self.self_signed].map(|it| fs::read(it).ok())
    }

    pub fn fingerprint(&self) -> Result<String> {
        let path = self.current().certificate;
        let first = CertificateDer::from_pem_file(&path)
            .map_err(|error| Error::file("read", &path, error))?;
        Ok(Vec::from_iter(Sha256::digest(first).iter().map(|it| format!("{it:02X}"))).join(":"))
    }

    /// Makes a self-signed certificate, unless there is one for this address that is far from its end.
    pub fn renew(&self, address: IpAddr, now_s: u64) -> Result<()> {
        let text = fs::read_to_string(&self.self_signed).unwrap_or_default();
        let present = serde_json::from_str::<Summary>(text.lines().next().unwrap_or_default());
        let is_good =
            |it: Summary| it.address == address && now_s + RENEW_BEFORE_S < it.expires_unix_s;
        if present.is_ok_and(is_good) && files(&self.self_signed).acceptor().is_ok() {
            return Ok(());
        }
        let pem = self_signed(&Summary {
            address,
            expires_unix_s: now_s + LIFETIME_S,
        });
        let pem =
            pem.map_err(|error| Code::Failed.error(format!("cannot make a certificate: {error}")))?;
        self.replace(&self.self_signed, pem.as_bytes())
    }

    pub fn set_own(&self, pem: &[u8]) -> Result<()> {
        if !pem.is_empty() {
            return self.replace(&self.own, pem);
        }
        match fs::remove_file(&self.own).and_then(|()| self.sync_folder()) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::file("remove", &self.own, error))
            }
            _ => Ok(()),
        }
    }

    fn replace(&self, path: &Path, pem: &[u8]) -> Result<()> {
        create_private_folder(&self.folder)?;
        let failed = |error: io::Error| Error::file("write", path, error);
        let mut file = NamedTempFile::new_in(&self.folder).map_err(failed)?;
        file.write_all(pem)
            .and_then(|()| file.as_file().sync_all())
            .map_err(failed)?;
        // The parser's error could quote a line of the key.
        files(file.path()).acceptor().map_err(|_| {
            Code::InvalidRequest.error(
                "this is not a certificate with its key: give the chain, the server's certificate first, and its \
                 unencrypted key, all as PEM",
            )
        })?;
        file.persist(path).map_err(|it| failed(it.error))?;
        self.sync_folder().map_err(failed)
    }

    fn sync_folder(&self) -> io::Result<()> {
        File::open(&self.folder)?.sync_all()
    }
}

fn files(path: &Path) -> TlsFiles {
    TlsFiles {
        certificate: path.into(),
        key: path.into(),
    }
}

fn self_signed(summary: &Summary) -> Result<String, rcgen::Error> {
    let mut parameters = CertificateParams::new([summary.address.to_string()])?;
    let name = format!("Hearth at {}", summary.address);
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // With a fixed start, a clock that is ahead cannot make one that is not valid yet.
    parameters.not_before = date_time_ymd(1975, 1, 1);
    parameters.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(summary.expires_unix_s);
    let key = KeyPair::generate()?;
    let certificate = parameters.self_signed(&key)?;
    Ok(format!(
        "{}\n{}{}",
        to_json(summary),
        certificate.pem(),
        key.serialize_pem()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_changes_only_near_its_end_for_a_new_address_or_when_damaged() {
        const TODAY_S: u64 = 1_800_000_000;
        let folder = tempfile::tempdir().unwrap();
        let (certificates, mut last) = (Certificates::new(folder.path().into()), String::new());
        let mut changes = |host: u8, now_s| {
            certificates.renew([10, 7, 0, host].into(), now_s).unwrap();
            std::mem::replace(&mut last, certificates.fingerprint().unwrap()) != last
        };
        assert!(
            changes(1, 0) && changes(1, TODAY_S),
            "the clock was not set at first"
        );
        assert!(!changes(1, 0) && !changes(1, TODAY_S + 999 * DAY_S));
        assert!(changes(1, TODAY_S + LIFETIME_S - DAY_S) && !changes(1, TODAY_S));
        assert!(changes(2, TODAY_S));
        let whole = fs::read(&certificates.self_signed).unwrap();
        fs::write(&certificates.self_signed, &whole[..200]).unwrap();
        assert!(changes(2, TODAY_S));
    }
}
