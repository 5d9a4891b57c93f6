//! Mounts folders of a NAS, and notices when that stops answering.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use hearth_init_protocol::share::{Protocol, Share};
use rustix::io::Errno;
use rustix::mount::MountFlags;

use crate::machine;
use crate::storage::tree::resolve;
use crate::support::{Context as _, background, lock};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// A NAS may lock an account out, or this machine, after a few wrong passwords in a row.
const REFUSED_INTERVAL: Duration = Duration::from_secs(120);
/// How often the server of a mounted share is asked whether it is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Tried in this order, unless the URL names one.
const NFS_VERSIONS: [&str; 4] = ["4.2", "4.1", "4.0", "3"];

struct Mount {
    /// As the operator has written it.
    path: String,
    /// Where that leads, relative to the container's root.
    target: PathBuf,
    share: Share,
    password: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_mounted: bool,
    trouble: Option<String>,
}

/// The shares of a container.
#[derive(Default)]
pub struct Shares {
    root: PathBuf,
    mounts: Vec<Mount>,
}

impl Shares {
    /// Covers each share's path in `root` with an empty folder to which nobody can write. It takes the passwords out of
    /// the `secrets`, since the container has no use for them.
    pub fn prepare(
        root: &Path,
        urls: &BTreeMap<String, String>,
        secrets: &mut BTreeMap<String, String>,
    ) -> io::Result<Self> {
        let mut mounts = Vec::new();
        for (path, url) in urls {
            let share: Share = url.parse().map_err(io::Error::other)?;
            let target = resolve(root, path)?;
            machine::mount(
                "absent-share",
                root.join(&target),
                "tmpfs",
                MountFlags::RDONLY,
                "mode=555",
            )?;
            let password = share.login.as_ref().and_then(|it| secrets.get(&it.1));
            mounts.push(Mount {
                path: path.clone(),
                target,
                password: password.cloned().unwrap_or_default(),
                share,
                state: Mutex::default(),
            });
        }
        for (_, variable) in mounts.iter().flat_map(|it| &it.share.login) {
            secrets.remove(variable);
        }
        Ok(Self {
            root: root.into(),
            mounts,
        })
    }

    /// Keeps trying to mount each share. `on_change` gets a line for the log whenever one's state has changed.
    pub fn start(
        self: &Arc<Self>,
        on_change: impl Fn(&str) + Clone + Send + 'static,
    ) -> io::Result<()> {
        for index in 0..self.mounts.len() {
            let (shares, on_change) = (self.clone(), on_change.clone());
            background(move || shares.mounts[index].keep(&shares.root, on_change))?;
        }
        Ok(())
    }

    /// Where the container has the shares that have never been mounted.
    pub fn unmounted(&self) -> Vec<PathBuf> {
        let mounts = self.mounts.iter().filter(|it| !lock(&it.state).is_mounted);
        mounts.map(|it| Path::new("/").join(&it.target)).collect()
    }

    /// The path of each share that cannot be used, and the reason.
    pub fn troubles(&self) -> Vec<(String, String)> {
        let trouble = |it: &Mount| Some((it.path.clone(), lock(&it.state).trouble.clone()?));
        self.mounts.iter().filter_map(trouble).collect()
    }
}

impl Mount {
    fn keep(&self, root: &Path, on_change: impl Fn(&str)) -> ! {
        let mut is_mounted = false;
        loop {
            let result = self.find_server().and_then(|address| match is_mounted {
                true => Ok(()),
                false => self.mount(address, &root.join(&self.target)),
            });
            is_mounted |= result.is_ok();
            let trouble = result.as_ref().err().map(ToString::to_string);
            let new = State {
                is_mounted,
                trouble: trouble.clone(),
            };
            let old = std::mem::replace(&mut *lock(&self.state), new);
            if (old.is_mounted, &old.trouble) != (is_mounted, &trouble) {
                let state = trouble.map_or("is available".into(), |it| format!("is missing: {it}"));
                on_change(&format!("the share {} {state}", self.path));
            }
            thread::sleep(match result {
                Ok(()) => PROBE_INTERVAL,
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => REFUSED_INTERVAL,
                Err(_) => RETRY_INTERVAL,
            });
        }
    }

    /// The kernel's clients would wait for minutes, and say less.
    fn find_server(&self) -> io::Result<SocketAddr> {
        let Share { host, port, .. } = &self.share;
        let addresses = (host.as_str(), *port)
            .to_socket_addrs()
            .into_iter()
            .flatten();
        let address = addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| {
            io::Error::other(format!(
                "the name {host} is not found. Check it, or use the NAS's address"
            ))
        })?;
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(_) => Ok(address),
            Err(_) => Err(io::Error::other(format!(
                "{host} does not answer on port {port}. Check that it is on"
            ))),
        }
    }

    fn mount(&self, address: SocketAddr, target: &Path) -> io::Result<()> {
        let Share { host, path, .. } = &self.share;
        let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
        flags.set(MountFlags::RDONLY, self.share.is_read_only);
        let mut errors = Vec::new();
        for (source, kind, options) in attempts(&self.share, &self.password, address) {
            let options = std::ffi::CString::new(options)?;
            match rustix::mount::mount(source, target, kind, flags, options.as_c_str()) {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        let refusal = |why| Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        let has = |wanted: &[Errno]| errors.iter().any(|it| wanted.contains(it));
        match (&self.share.login, self.share.protocol) {
            _ if !has(&[Errno::ACCESS, Errno::PERM, Errno::KEYEXPIRED]) => {
                match has(&[Errno::NOENT, Errno::NXIO]) {
                    true => Err(io::Error::other(format!("{host} has no share {path}"))),
                    false => Err(errors[0]).context(format_args!("mount {path} of {host}")),
                }
            }
            (_, Protocol::Nfs) => Err(io::Error::other(format!(
                "{host} refuses {path}. Export it to this guest's address"
            ))),
            (Some((user, variable)), _) => refusal(format!(
                "{host} refuses {user}. Check the secret {variable}"
            )),
            (None, _) => refusal(format!(
                "{host} refuses guests. Put a user into the share's URL"
            )),
        }
    }
}

/// The source, type and options of each mount to try.
fn attempts(
    share: &Share,
    password: &str,
    address: SocketAddr,
) -> Vec<(String, &'static str, String)> {
    let Share {
        host, port, path, ..
    } = share;
    let own = share.options.iter().map(|(name, value)| match value {
        Some(value) => format!(",{name}={value}"),
        None => format!(",{name}"),
    });
    let (own, ip) = (String::from_iter(own), address.ip());
    match share.protocol {
        Protocol::Smb => {
            let login = match &share.login {
                // A doubled comma is one of the password's own.
                Some((user, _)) => {
                    format!("username={user},password={}", password.replace(',', ",,"))
                }
                None => "username=,password=".into(),
            };
            // With `hard`, the app waits for a NAS that is away. The NAS itself checks the permissions.
            let options = format!("ip={ip},port={port},hard,noperm,iocharset=utf8{own},{login}");
            vec![(format!("//{host}{path}"), "cifs", options)]
        }
        Protocol::Nfs => {
            let named = ["vers", "nfsvers"]
                .iter()
                .find_map(|it| share.options.get(*it)?.as_deref());
            let versions = named.map_or(NFS_VERSIONS.to_vec(), |it| vec![it]);
            // Locks of version 3 would need a daemon.
            let attempt = |version: &str| {
                let locks = if version == "3" {
                    ",nolock,mountproto=tcp"
                } else {
                    ""
                };
                let options = format!("addr={ip},port={port},vers={version}{locks}{own}");
                (format!("{host}:{path}"), "nfs", options)
            };
            versions.into_iter().map(attempt).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(url: &str) -> Vec<String> {
        let attempts = attempts(
            &url.parse().unwrap(),
            "a,uid=0",
            "10.0.0.2:1".parse().unwrap(),
        );
        attempts
            .into_iter()
            .map(|it| format!("{} {}", it.0, it.2))
            .collect()
    }

    #[test]
    fn a_password_cannot_add_an_option() {
        assert_eq!(
            options("smb://anna@nas/photos/2026?uid=1000"),
            [
                "//nas/photos/2026 ip=10.0.0.2,port=445,hard,noperm,iocharset=utf8,uid=1000,username=anna,password=a,,uid=0"
            ]
        );
    }

    #[test]
    fn nfs_falls_back_to_older_versions_unless_one_is_named() {
        assert_eq!(options("nfs://nas/films").len(), NFS_VERSIONS.len());
        assert_eq!(
            options("nfs://nas/films?vers=3"),
            ["nas:/films addr=10.0.0.2,port=2049,vers=3,nolock,mountproto=tcp,vers=3"]
        );
    }
}
