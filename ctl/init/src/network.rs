//! DHCP by busybox's `udhcpc`, the host name, and the files that tell the container about both.

use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::{Context as _, background, warn_on_error};

/// These are mounted at the same paths in the container, so they must be rewritten in place.
pub const FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];
const SCRIPT: &str = "/run/dhcp-event";
/// The board names the guest on the kernel's command line. Without that, the kernel has this name.
const UNSET_HOST_NAME: &str = "(none)";
const DEFAULT_HOST_NAME: &str = "container";
/// What the host name stands for while there is no lease.
const UNCONFIGURED_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// What a DHCP server has said.
#[derive(Debug, Default, PartialEq)]
struct Lease {
    address: Option<Ipv4Addr>,
    name_servers: Vec<Ipv4Addr>,
    domains: Vec<String>,
}

impl Lease {
    /// Reads a line of `dhcp-event.sh`, and drops whatever is malformed.
    fn parse(line: &str) -> Self {
        let words = |field| {
            line.split('|')
                .nth(field)
                .unwrap_or_default()
                .split_whitespace()
        };
        let addresses = |field| words(field).filter_map(|it| it.parse().ok());
        let is_name = |word: &&str| {
            word.bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        };
        Self {
            address: addresses(0).next(),
            name_servers: addresses(1).collect(),
            domains: words(2).filter(is_name).map(String::from).collect(),
        }
    }

    /// The contents of the [`FILES`].
    fn files(&self, host_name: &str) -> [String; 3] {
        let address = self.address.unwrap_or(UNCONFIGURED_ADDRESS);
        let hosts = format!(
            "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n{address}\t{host_name}\n"
        );
        let mut resolver: String = self
            .name_servers
            .iter()
            .map(|it| format!("nameserver {it}\n"))
            .collect();
        if !self.domains.is_empty() {
            resolver += &format!("search {}\n", self.domains.join(" "));
        }
        [format!("{host_name}\n"), hosts, resolver]
    }

    fn publish(&self) -> io::Result<()> {
        for (path, text) in FILES.iter().zip(self.files(&host_name())) {
            fs::write(path, text).context(format_args!("write {path}"))?;
        }
        Ok(())
    }
}

pub fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// Starts DHCP on every NIC. Calls `on_ready` whenever the first has a new lease, or at once if there is no NIC.
pub fn start(on_ready: impl Fn() + Send + 'static) -> io::Result<()> {
    ["/etc", "/run"]
        .into_iter()
        .try_for_each(fs::create_dir_all)?;
    fs::write(SCRIPT, include_str!("dhcp-event.sh"))?;
    fs::set_permissions(SCRIPT, fs::Permissions::from_mode(0o755))?;
    if host_name() == UNSET_HOST_NAME {
        rustix::system::sethostname(DEFAULT_HOST_NAME.as_bytes())?;
    }
    let mut current = Lease::default();
    current.publish()?;
    Command::new("/bin/ip")
        .args(["link", "set", "lo", "up"])
        .status()?;

    let mut nics = (0..)
        .map(|it| format!("eth{it}"))
        .take_while(|it| Path::new("/sys/class/net").join(it).exists());
    let Some(first) = nics.next() else {
        on_ready();
        return Ok(());
    };
    let (leases, writer) = io::pipe()?;
    start_client(&first, writer.into())?;
    for nic in nics {
        start_client(&nic, Stdio::null())?;
    }
    background(move || {
        for line in BufReader::new(leases).split(b'\n') {
            let lease = Lease::parse(&String::from_utf8_lossy(&line?));
            if lease != current {
                current = lease;
                warn_on_error(current.publish());
                on_ready();
            }
        }
        Err(io::Error::other("the DHCP client has ended"))
    })?;
    Ok(())
}

fn start_client(nic: &str, output: Stdio) -> io::Result<Child> {
    let mut command = Command::new("/bin/udhcpc");
    // It asks every 2 s, with a pause of 5 s after five attempts, and never gives up.
    command.args(["-f", "-i", nic, "-s", SCRIPT, "-t5", "-T2", "-A5"]);
    command.args(["-Osearch", "-Omtu", "-Ostaticroutes"]);
    command.args(["-x", &format!("hostname:{}", host_name())]);
    let client = command
        .stdout(output)
        .stderr(Stdio::null())
        .spawn()
        .context("run udhcpc")?;
    fs::write(format!("/proc/{}/oom_score_adj", client.id()), "-1000")?;
    Ok(client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_follow_the_lease() {
        let lease = Lease::parse("10.0.0.5|10.0.0.1 10.0.0.2|lan example.org");
        let [name, hosts, resolver] = lease.files("db");
        assert_eq!(name, "db\n");
        assert!(hosts.ends_with("\n10.0.0.5\tdb\n"));
        assert_eq!(
            resolver,
            "nameserver 10.0.0.1\nnameserver 10.0.0.2\nsearch lan example.org\n"
        );
    }

    #[test]
    fn malformed_options_are_dropped() {
        assert_eq!(Lease::parse("x|y|a;b"), Lease::default());
    }
}
