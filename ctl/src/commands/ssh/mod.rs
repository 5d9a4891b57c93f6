//! `hearth guest ssh`: finds a guest's address, waits for its sshd, and runs [`openssh`].

mod openssh;

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use cluster_proto::state::types::Wanted;
use hearth_client::guests::{addresses, login_user};
use hearth_client::wait::{Waited, wait_asking};
use hearth_client::{Client, ClusterView, Code, Error, Result, Wait, WithCode as _};
use hearth_common::private;
use hearth_lab::Tunnel;

use super::{Output, Target, WaitOptions};
use openssh::Login;

/// A first boot takes minutes on an emulated board.
const DEFAULT_WAIT: Wait = Wait::Seconds(900);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const GREETING_TIMEOUT: Duration = Duration::from_secs(20);

/// Log in to a guest with OpenSSH's client, through the lab if the cluster runs in one.
///
/// It waits until the guest has an address and its sshd answers. The guest's host key is accepted the first time, and
/// remembered in ~/.local/state/hearth/ssh. Once ssh has started, the output and the exit code are its own.
#[derive(clap::Args)]
#[command(
    mut_arg("wait", |it| it.help("Wait for the guest's sshd, for at most 15 minutes; this is the default")),
    mut_arg("no_wait", |it| it.help("Start ssh at once")),
    mut_arg("timeout", |it| it.help("Wait at most this long (90, or 5m)"))
)]
pub struct Arguments {
    /// The guest. The user defaults to that of its cloud-init settings, or else to ssh's own default.
    #[arg(value_name = "[USER@]GUEST")]
    guest: String,
    /// Options for ssh, and then a command to run in the guest.
    #[arg(last = true, value_name = "ARGS")]
    ssh_arguments: Vec<String>,
    /// The port of the guest's sshd.
    #[arg(long, default_value_t = 22, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

/// Where ssh connects.
struct Route {
    address: SocketAddr,
    tunnel: Option<Tunnel>,
}

/// Returns only if ssh could not be started.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let (user, guest) = match arguments.guest.rsplit_once('@') {
        Some((user, guest)) => (Some(user.to_string()), guest),
        None => (None, arguments.guest.as_str()),
    };
    let mut client = arguments.target.connect()?;
    let identity = identity(&client.view()?, guest)?;
    let wait = arguments.wait.resolve(DEFAULT_WAIT);
    let route = wait_for_sshd(&mut client, guest, arguments.port, wait)?;
    let user = match user {
        None => login_user(&mut client, guest)?,
        given => given,
    };
    // The session must not depend on any board.
    drop(client);

    let folder = hearth_common::state::folder("ssh")
        .ok_or_else(|| Code::File.error("set HOME, where host keys are kept"))?;
    private::create_subfolder(&folder).map_err(|error| Error::file("make", &folder, error))?;
    let login = Login {
        guest,
        user,
        identity,
        address: route.address,
        is_tunnel: route.tunnel.is_some(),
        known_hosts: folder.join("known_hosts"),
    };
    let status = login
        .command(&arguments.ssh_arguments)
        .status()
        .map_err(|error| {
            Code::File.error(format!(
                "cannot start ssh ({error}): install OpenSSH's client (on Debian: openssh-client)"
            ))
        })?;
    std::process::exit(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))
}

/// What a guest's host key is remembered by: its UUID, or else its first MAC address.
fn identity(view: &ClusterView, name: &str) -> Result<Vec<u8>> {
    let guest = view.guest_named(name)?;
    let no_nic = || {
        Code::InvalidRequest.error(text!(
            "guest {name} has no NIC: add a [[guest.nic]], or use `hearth guest console {name}`"
        ))
    };
    let mac = view.state.nics(guest).next().ok_or_else(no_nic)?.mac;
    let uuid = view.state.machine_options(guest).uuid;
    Ok(if uuid == [0; 16] {
        mac.into()
    } else {
        uuid.into()
    })
}

fn wait_for_sshd(client: &mut Client, name: &str, port: u16, wait: Wait) -> Result<Route> {
    let (lab, mut found) = (client.network_name(), None);
    let timeout = if wait.waits() {
        wait.timeout()
    } else {
        Some(Duration::ZERO)
    };
    let waited = wait_asking(client, timeout, &mut |client, view| {
        let guest = view.guest_named(name)?;
        let record = view.state.guest(guest);
        if record.is_some_and(|it| it.wanted == Wanted::Stopped) {
            return Err(Code::Conflict.error(text!(
                "guest {name} is stopped: `hearth guest start {name}` starts it"
            )));
        }
        if !view.is_owned(guest) {
            return Ok(vec![text!("waiting for {name} to start")]);
        }
        let known = addresses::of_guest(client, view, guest)?;
        let mut candidates: Vec<_> = known.iter().map(|it| it.address).collect();
        // A board knows only what the guest has sent since it came there.
        let nics = view.state.nics(guest);
        let seen = nics.filter_map(|it| hearth_lab::address_of(lab.as_ref()?, it.mac));
        let seen = Vec::from_iter(seen.map(IpAddr::V4).filter(|it| !candidates.contains(it)));
        candidates.extend(seen);
        let mut pending = Vec::new();
        for address in candidates.into_iter().filter(addresses::is_plausible) {
            let route = match (&lab, address) {
                (None, _) => Route {
                    address: SocketAddr::new(address, port),
                    tunnel: None,
                },
                (Some(lab), IpAddr::V4(address)) => {
                    let tunnel = Tunnel::open(lab, SocketAddrV4::new(address, port))
                        .code(Code::Transport)?;
                    Route {
                        address: tunnel.listen,
                        tunnel: Some(tunnel),
                    }
                }
                (Some(_), IpAddr::V6(_)) => continue,
            };
            if !wait.waits() || await_greeting(route.address).is_ok() {
                found = Some(route);
                return Ok(Vec::new());
            }
            pending.push(text!("waiting for sshd at {address}"));
        }
        if pending.is_empty() {
            pending.push(text!("waiting for {name} to get an address"));
        }
        Ok(pending)
    })?;
    let pending = match waited {
        Waited::Complete => String::new(),
        Waited::Cancelled(items) | Waited::TimedOut(items) => items.join(", "),
    };
    found.ok_or_else(|| {
        Code::Timeout.error(text!(
            "gave up {pending}: see `hearth why {name}` and `hearth guest console {name}`"
        ))
    })
}

/// A tunnel accepts every connection, so only the server's first byte shows that it runs.
fn await_greeting(address: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(GREETING_TIMEOUT))?;
    stream.read_exact(&mut [0])
}
