//! A folder on a NAS, written as a URL.

use std::collections::BTreeMap;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

/// The most shares of one guest.
pub const MAX_SHARES: usize = 16;
/// The secret that holds an SMB user's password, unless the option `password_env` names another.
pub const DEFAULT_PASSWORD_VARIABLE: &str = "SHARE_PASSWORD";
const MAX_URL_BYTES: usize = 512;
const EXAMPLES: &str = "write it like nfs://nas.lan/volume1/films or smb://anna@nas.lan/photos";

/// How a NAS is spoken to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Protocol {
    Nfs,
    Smb,
}

/// `nfs://HOST/PATH` or `smb://[USER@]HOST/SHARE[/PATH]`, either with `?OPTION&OPTION=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// What the URL begins with.
    pub protocol: Protocol,
    /// A name or an IPv4 address.
    pub host: String,
    /// The server's TCP port.
    pub port: u16,
    /// It begins with a slash.
    pub path: String,
    /// The SMB user, and the name of the secret with that one's password. Without them the login is a guest's.
    pub login: Option<(String, String)>,
    /// The option `ro`.
    pub is_read_only: bool,
    /// The other options, for the kernel's client.
    pub options: BTreeMap<String, Option<String>>,
}

impl FromStr for Share {
    type Err = String;

    /// An error does not quote `text`, which might have a password.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |why: &str| format!("the share's URL {why}: {EXAMPLES}");
        let (protocol, usual_port, rest) = match text.split_once("://") {
            _ if text.len() > MAX_URL_BYTES => return Err(invalid("is too long")),
            Some(("nfs", rest)) => (Protocol::Nfs, 2049, rest),
            Some(("smb" | "cifs", rest)) => (Protocol::Smb, 445, rest),
            _ => return Err(invalid("begins with neither nfs:// nor smb://")),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let mut options = parse_options(query).ok_or_else(|| invalid("has an invalid option"))?;
        if user.contains(':') || options.keys().any(|it| is_password_option(it)) {
            return Err(format!(
                "the share's URL has a password, which everybody could read: put it into the environment file as \
                 {DEFAULT_PASSWORD_VARIABLE}"
            ));
        }
        let (host, port) = match server.split_once(':') {
            Some((host, "")) => (host, Some(usual_port)),
            Some((host, port)) => (host, port.parse().ok()),
            None => (server, Some(usual_port)),
        };
        let is_host_byte = |it: u8| it.is_ascii_alphanumeric() || b"-._".contains(&it);
        let port = port.filter(|_| !host.is_empty() && host.bytes().all(is_host_byte));
        let port = port.ok_or_else(|| invalid("has no host name or IPv4 address"))?;
        let (Some(user), Some(path)) = (decode(user), decode(path.trim_matches('/'))) else {
            return Err(invalid("has a comma or a control character"));
        };
        match protocol {
            Protocol::Nfs if !user.is_empty() => {
                return Err(invalid("has a user, which NFS lacks"));
            }
            Protocol::Smb if path.is_empty() => return Err(invalid("names no share")),
            _ => {}
        }
        let variable = options.remove("password_env").flatten();
        Ok(Self {
            protocol,
            host: host.into(),
            port,
            path: format!("/{path}"),
            login: (!user.is_empty())
                .then(|| (user, variable.unwrap_or(DEFAULT_PASSWORD_VARIABLE.into()))),
            is_read_only: options.remove("ro").is_some(),
            options,
        })
    }
}

fn is_password_option(name: &str) -> bool {
    ["pass", "password", "password2"].contains(&name)
}

fn parse_options(query: &str) -> Option<BTreeMap<String, Option<String>>> {
    let parse = |option: &str| {
        let option = decode(option)?;
        Some(match option.split_once('=') {
            Some((name, value)) => (name.into(), Some(value.into())),
            None => (option, None),
        })
    };
    let options = query.split(['&', ',']).filter(|it| !it.is_empty());
    options.map(parse).collect()
}

/// A comma would begin another option of the mount.
fn decode(text: &str) -> Option<String> {
    let text = percent_decode_str(text).decode_utf8().ok()?;
    (!text.contains(|it: char| it == ',' || it.is_control())).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_protocols_are_read() {
        let nfs: Share = "nfs://10.0.0.2:/volume1/My%20Films/?ro&vers=3"
            .parse()
            .unwrap();
        assert_eq!((&*nfs.host, nfs.port), ("10.0.0.2", 2049));
        assert_eq!(nfs.path, "/volume1/My Films");
        assert!(nfs.is_read_only);
        assert_eq!(
            Vec::from_iter(nfs.options),
            [("vers".into(), Some("3".into()))]
        );

        let smb: Share = "smb://anna@home.org@nas:4450/photos?password_env=ANNA"
            .parse()
            .unwrap();
        assert_eq!((smb.protocol, smb.port), (Protocol::Smb, 4450));
        assert_eq!(smb.login, Some(("anna@home.org".into(), "ANNA".into())));
        assert!(smb.options.is_empty());
    }

    #[test]
    fn a_mistake_is_named_without_quoting_a_password() {
        for (text, why) in [
            ("nas:/films", "neither"),
            ("smb://anna:hunter2@nas/photos", "environment file"),
            ("smb://anna@nas/photos?password=hunter2", "environment file"),
            ("smb://anna%2Cpassword=hunter2@nas/photos", "comma"),
            ("smb://nas", "no share"),
            ("nfs://anna@nas/films", "NFS lacks"),
            ("nfs:///films", "no host"),
        ] {
            let error = text.parse::<Share>().unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
