//! The SMTP server of a server guest, whose `sendmail` is msmtp. All its mail targets share it.

use std::io::{self, Write as _};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::{env, fs};

use hearth_client::{Error, Result};
use schemars::JsonSchema;
use serde::Deserialize;
use tempfile::NamedTempFile;

use super::require_word;
use super::secrets::Secret;
use crate::error::{ApiError, ApiResult};
use crate::limits::MAX_WORD_BYTES;

const FILE_NAME: &str = ".msmtprc";
const IMPLICIT_TLS_PORT: u16 = 465;

/// An account at an SMTP server that has a valid certificate.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MailRelay {
    host: String,
    /// 465 begins with TLS. Any other, such as 587, uses STARTTLS.
    port: NonZeroU16,
    user: String,
    password: Secret,
}

impl MailRelay {
    /// The settings of msmtp. It removes the outer quotes of a value, and takes the rest literally.
    pub fn settings(&self, from: &str) -> ApiResult<String> {
        let (
            Self {
                host, port, user, ..
            },
            password,
        ) = (self, self.password.reveal());
        require_word("host", host, "._-")?;
        require_word("user", user, "._-+=@")?;
        require_word("from", from, "._-+=@")?;
        if password.len() > MAX_WORD_BYTES {
            return Err(ApiError::invalid(format!(
                "an SMTP password has at most {MAX_WORD_BYTES} bytes"
            )));
        }
        let starttls = if port.get() == IMPLICIT_TLS_PORT {
            "off"
        } else {
            "on"
        };
        Ok(format!(
            "account default\nhost {host}\nport {port}\ntls on\ntls_starttls {starttls}\nfrom {from}\n\
             auth on\nuser {user}\npassword \"{password}\"\n"
        ))
    }
}

fn home() -> PathBuf {
    env::home_dir().unwrap_or_default()
}

pub fn present_host() -> Option<String> {
    let text = fs::read_to_string(home().join(FILE_NAME)).ok()?;
    let host = text.lines().find_map(|it| it.strip_prefix("host "))?;
    Some(host.trim().into())
}

/// Replaces the settings with a file that only this user can read.
pub fn store(settings: &str) -> Result<()> {
    let path = home().join(FILE_NAME);
    let write = || -> io::Result<()> {
        let mut file = NamedTempFile::new_in(home())?;
        file.write_all(settings.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        fs::File::open(home())?.sync_all()
    };
    write().map_err(|error| Error::file("write", &path, error))
}
