//! Reads the table `[cluster]`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use cluster_proto::limits::{REJOIN_GRACE_MAX_MS, REJOIN_GRACE_MS};
use cluster_proto::manifest::{ConsoleMode, Name};
use cluster_proto::timing::{LEASE_MS_MAX, LEASE_MS_MIN, Timing};
use hearth_common::source::Problem;
use hearth_common::terminal::EscapeKey;
use hearth_common::units::Unit;
use toml::de::DeTable;

use crate::config::guest::nic_address::DhcpOptions;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::parse_name;

/// What makes a single board a cluster.
pub const CLUSTER_OF_ONE: &str = "write `standalone = false` under [cluster]";

/// The table of the cluster, as far as it could be read.
pub struct ReadCluster {
    pub name: Checked<Name>,
    pub console: ConsoleMode,
    /// Where the key is, if it says so.
    pub key: Option<PathBuf>,
    /// The server that boards ask for the time.
    pub ntp: Option<[u8; 4]>,
    /// The escape key of boards' consoles.
    pub escape: Option<u8>,
    /// Whether streams are encrypted.
    pub encrypt: bool,
    pub spectre_mitigations: bool,
    /// Whether a single board runs without a cluster, if the file says so.
    pub standalone: Option<Located<bool>>,
    /// How patient the cluster is.
    pub pace: Timing,
    pub rejoin_grace_ms: u32,
    pub dhcp: DhcpOptions,
}

pub fn read_cluster(table: &Located<&DeTable<'_>>, problems: &mut Vec<Problem>) -> ReadCluster {
    let mut keys = Keys::of(table, "[cluster]", problems);
    let name = keys.required_text("name", "name = \"home\"");
    let name = name.and_then(|text| Ok(parse_name(&mut keys, &text, "a name")?.value));
    let console = match keys.text("console", "console = \"focus\"") {
        None => ConsoleMode::default(),
        Some(Located { value: "focus", .. }) => ConsoleMode::Focus,
        Some(Located { value: "all", .. }) => ConsoleMode::All,
        Some(Located { value, span }) => {
            let help = "write \"focus\" for one guest at a time, or \"all\" for every guest's lines behind its name";
            keys.problem(span, format!("there is no console mode \"{value}\""), help);
            ConsoleMode::default()
        }
    };
    let key = keys.text("key", "key = \"cluster.key\"");
    let ntp = read_server(&mut keys);
    let escape = read_escape(&mut keys);
    let encrypt = keys.is_true("encrypt", true);
    let spectre_mitigations = keys.is_true("spectre_mitigations", true);
    let standalone = keys
        .truth("standalone", true)
        .filter(|_| keys.has("standalone"));
    let range = LEASE_MS_MIN.into()..=LEASE_MS_MAX.into();
    let timeout = keys.time(
        "failover_timeout",
        Unit::MILLISECONDS,
        range,
        "failover_timeout = \"250ms\"",
    );
    let grace = keys.time(
        "rejoin_grace",
        Unit::MILLISECONDS,
        0..=REJOIN_GRACE_MAX_MS,
        "rejoin_grace = \"15s\"",
    );
    // The nearest key, `failover_timeout`, would slow every failover down.
    keys.refuse(
        "failover_delay",
        "move it under the `[[guest]]` or `[[group]]` that should wait for its board",
    );
    let dhcp = DhcpOptions::read(&mut keys);
    keys.finish();
    ReadCluster {
        dhcp,
        rejoin_grace_ms: grace.map_or(REJOIN_GRACE_MS, |it| it.value),
        name,
        console,
        key: key.map(|key| PathBuf::from(key.value)),
        ntp,
        escape,
        encrypt,
        spectre_mitigations,
        standalone,
        pace: timeout
            .and_then(|it| Timing::new(u16::try_from(it.value).ok()?))
            .unwrap_or_default(),
    }
}

/// The escape key of boards' consoles, if it says so.
fn read_escape(keys: &mut Keys<'_, '_, '_>) -> Option<u8> {
    let text = keys.text("escape", "escape = \"^o\"")?;
    let message = format!("\"{}\" is no escape key", text.value);
    let key = keys.accept(text.span, text.value.parse::<EscapeKey>(), message);
    Some(key.ok()?.value.byte())
}

/// The server that boards ask for the time, if there is one.
fn read_server(keys: &mut Keys<'_, '_, '_>) -> Option<[u8; 4]> {
    let server = keys.text("ntp", "ntp = \"10.7.0.254\"")?;
    let message = format!("\"{}\" is no IPv4 address", server.value);
    let help = "boards ask no name server: give the time server's address, like \"10.7.0.254\"";
    let address = server.value.parse::<Ipv4Addr>().map_err(|_| help);
    let address = keys.accept(server.span, address, message).ok()?;
    Some(address.value.octets())
}
