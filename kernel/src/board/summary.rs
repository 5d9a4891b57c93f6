//! The board's role, guests and troubles in a few lines, for its [screen](crate::screen).

use core::fmt::{self, Write};

use cluster_proto::service::alerts::RESTART_PREFIX;
use smoltcp::wire::EthernetAddress;

use super::parts::{Board, Platform};
use crate::led::ClusterRole;

impl<P: Platform> Board<P> {
    /// Writes the summary. `is_standalone` says that the board is not meant to join a cluster. Call it on the
    /// housekeeping core. It takes no lock that another core holds for long.
    ///
    /// # Errors
    /// Those of `out`.
    #[inline(never)]
    pub fn summarise(&self, is_standalone: bool, out: &mut dyn Write) -> fmt::Result {
        let role = match (self.member.has_joined(), self.led.role()) {
            (false, _) if is_standalone => "standalone",
            (false, _) => "none; the log says why",
            (true, ClusterRole::Outside) => "not in its cluster; waiting for the other boards",
            (true, ClusterRole::Member) => "member",
            (true, ClusterRole::Leader) => "leader",
        };
        let net = self.net();
        let link = if net.has_carrier() { "up" } else { "NO LINK" };
        let mac = EthernetAddress(net.mac());
        write!(out, "Role:    {role}\nNetwork: {link}, {mac}\nGuests:  ")?;
        let mut separator = "";
        for slot in self.guests.all() {
            let (id, name) = (slot.guest.id, &slot.guest.name);
            // A standby, and a guest that is loading or migrating in, is not running either.
            let state = match (self.guests.is_running(id), self.guests.is_frozen(id)) {
                (true, false) => "running",
                (true, true) => "frozen",
                (false, _) => "not running",
            };
            write!(out, "{separator}{name} ({state})")?;
            separator = ", ";
        }
        out.write_str(if separator.is_empty() { "none\n" } else { "\n" })?;
        if self.damage.has_damaged_blocks() {
            out.write_str("Trouble: the disk has damaged blocks; see `hearth status`\n")?;
        }
        for alert in (0..=u8::MAX).map_while(|index| self.log.alert(index)) {
            let label = match alert.cleared_at {
                None => "Trouble:",
                Some(_) if alert.kind.starts_with(RESTART_PREFIX) => "Boot:   ",
                Some(_) => continue,
            };
            writeln!(out, "{label} {}", alert.text)?;
        }
        Ok(())
    }
}
