//! The names of images, by Docker's rules.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::Digest;
use crate::formats::compose_engine;

/// The longest text that names an image.
pub const MAX_REFERENCE_BYTES: usize = 512;
const MAX_TAG_BYTES: usize = 128;
const DOCKER_HUB: &str = "docker.io";
const FILE_PREFIXES: [&str; 3] = ["/", "./", "../"];
const FILE_SUFFIXES: [&str; 7] = [
    ".tar", ".tgz", ".tar.gz", ".tar.zst", ".tar.xz", ".tar.bz2", ".oci",
];

/// Where a container image is. Parsing looks at the text alone, and it is displayed as it was written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reference {
    /// `[HOST/]NAME[:TAG][@DIGEST]`.
    Registry(RegistryReference),
    /// An OCI archive, an OCI layout's folder or the output of `docker save`. Its path begins with `/`, `./` or `../`,
    /// or ends like an archive's.
    File(PathBuf),
}

/// An image in a registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RegistryReference {
    text: String,
    host: String,
    repository: String,
    tag: String,
    pub(super) digest: Option<Digest>,
}

impl Reference {
    /// The path, if this names a file or folder.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Registry(_) => None,
            Self::File(path) => Some(path),
        }
    }

    /// Makes a relative path start from `folder`. Compose's engine may also have come with this program.
    #[must_use]
    pub fn relative_to(self, folder: &Path) -> Self {
        match self {
            Self::Registry(_) => self,
            Self::File(path) if path == Path::new(compose_engine::ARCHIVE) => {
                Self::File(compose_engine::locate(folder))
            }
            Self::File(path) => Self::File(folder.join(path).components().collect()),
        }
    }

    /// The last part of the name, without a tag or an extension.
    pub fn short_name(&self) -> &str {
        let name = match self {
            Self::Registry(it) => it.repository.rsplit('/').next(),
            Self::File(path) => path.file_prefix().and_then(|it| it.to_str()),
        };
        name.unwrap_or_default()
    }
}

impl FromStr for Reference {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > MAX_REFERENCE_BYTES {
            return Err(format!(
                "a container image's name may have at most {MAX_REFERENCE_BYTES} bytes"
            ));
        }
        let is_file = FILE_PREFIXES.iter().any(|it| text.starts_with(it))
            || FILE_SUFFIXES.iter().any(|it| text.ends_with(it));
        let parsed = if text.contains(char::is_control) {
            Err("it has a control character".into())
        } else if text.contains("://") {
            Err("it is a URL".into())
        } else if is_file {
            Ok(Self::File(text.into()))
        } else {
            RegistryReference::parse(text).map(Self::Registry)
        };
        parsed.map_err(|why| {
            format!(
                "{text:?} does not name a container image: {why}; write it like postgres:17, ghcr.io/owner/app:1.2 \
                 or ./app.tar"
            )
        })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registry(it) => f.write_str(&it.text),
            Self::File(path) => write!(f, "{}", path.display()),
        }
    }
}

impl RegistryReference {
    fn parse(text: &str) -> Result<Self, String> {
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse()?)),
            None => (text, None),
        };
        let (host, rest) = match rest.split_once('/') {
            Some(("index.docker.io", rest)) => (DOCKER_HUB, rest),
            Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest),
            _ => (DOCKER_HUB, rest),
        };
        let (name, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
        if !is_host(without_port(host)) {
            return Err("its registry is not a host name or address with an optional port".into());
        }
        if !name.split('/').all(is_name_part) {
            return Err(
                "a name has lower-case letters and digits, with `.`, `_`, `-` or `/` between them"
                    .into(),
            );
        }
        if !is_tag(tag) {
            return Err(format!(
                "a tag has 1 to {MAX_TAG_BYTES} letters, digits, `_`, `.` and `-`, and does not begin with `.` or `-`"
            ));
        }
        Ok(Self {
            text: text.into(),
            host: host.into(),
            repository: match host == DOCKER_HUB && !name.contains('/') {
                true => format!("library/{name}"),
                false => name.into(),
            },
            tag: tag.into(),
            digest,
        })
    }

    /// The registry, with its port if it has one. A short name's is `docker.io`.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// True if the host is `localhost` or a loopback address. No name is looked up.
    pub fn is_loopback(&self) -> bool {
        let host = without_port(&self.host);
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|it| it.is_loopback())
    }

    /// What skopeo calls the manifest with this `digest` in the repository, or else the tag's.
    pub(super) fn skopeo_name(&self, digest: Option<&Digest>) -> String {
        let Self {
            host,
            repository,
            tag,
            ..
        } = self;
        match digest {
            Some(digest) => format!("docker://{host}/{repository}@{digest}"),
            None => format!("docker://{host}/{repository}:{tag}"),
        }
    }
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.starts_with('+') && port.parse::<u16>().is_ok() => name,
        _ => host,
    }
}

fn is_host(host: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '-')
    };
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    }
}

fn is_name_part(part: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_separator = |it: &str| matches!(it, "." | "_" | "__") || it.trim_matches('-').is_empty();
    part.starts_with(is_plain) && part.ends_with(is_plain) && part.split(is_plain).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    let is_word = |it: char| it.is_ascii_alphanumeric() || it == '_';
    tag.len() <= MAX_TAG_BYTES
        && tag.starts_with(is_word)
        && tag.chars().all(|it| is_word(it) || it == '.' || it == '-')
}
