//! Unsolicited IGMPv2 membership reports (RFC 2236), so that a snooping switch forwards the cluster's heartbeats.
//!
//! A switch forgets a port's groups when its link goes down, and a report that is sent without a link is lost. So
//! [`Reporter`] starts over whenever the link comes up. It keeps repeating for a minute, because a switch that runs
//! spanning tree may drop a new port's frames for 30 seconds. Answering queries is left to the board's IP stack.

use crate::ids::{Micros, Span};

/// Bytes of a report with its Ethernet header, padded to the shortest frame.
pub const FRAME_BYTES: usize = 60;
/// The gap behind the first report. Each further gap is twice as long.
const FIRST_GAP: Span = Span::millis(1_000);
/// Reports for each link that comes up; the last leaves after 63 seconds.
const REPORTS: u32 = 7;

/// IPv4 with one option word, precedence "internetwork control", 32 bytes in all, don't fragment, one hop, IGMP.
const IP_HEAD: [u8; 10] = [0x46, 0xc0, 0, 32, 0, 0, 0x40, 0, 1, 2];
/// The Router Alert option (RFC 2113), without which some switches ignore a report.
const ROUTER_ALERT: [u8; 4] = [0x94, 4, 0, 0];
const REPORT_V2: u8 = 0x16;

/// Reports one host's membership in one group.
#[derive(Clone, Debug)]
pub struct Reporter {
    frame: [u8; FRAME_BYTES],
    /// When the next report is due, and how many were sent since the link came up.
    next: Option<(Micros, u32)>,
}

impl Reporter {
    /// For the host with these Ethernet and IPv4 addresses. It is silent until [`link_up`](Self::link_up).
    #[must_use]
    pub fn new(mac: [u8; 6], address: [u8; 4], group: [u8; 4]) -> Self {
        let mut frame = [0; FRAME_BYTES];
        let (ethernet, rest) = frame.split_at_mut(14);
        let (ip, igmp) = rest.split_at_mut(24);
        // The group's Ethernet address has its low 23 bits (RFC 1112, section 6.4).
        ethernet[..6].copy_from_slice(&[1, 0, 0x5e, group[1] & 0x7f, group[2], group[3]]);
        ethernet[6..12].copy_from_slice(&mac);
        ethernet[12..].copy_from_slice(&[0x08, 0x00]);
        ip[..10].copy_from_slice(&IP_HEAD);
        ip[12..].copy_from_slice([address, group, ROUTER_ALERT].as_flattened());
        put_checksum(ip, 10);
        igmp[0] = REPORT_V2;
        igmp[4..8].copy_from_slice(&group);
        put_checksum(igmp, 2);
        Self { frame, next: None }
    }

    /// The link has come up: a report is due at once.
    pub fn link_up(&mut self, now: Micros) {
        self.next = Some((now, 0));
    }

    /// When [`poll`](Self::poll) has a report, if it will have another.
    #[must_use]
    pub fn deadline(&self) -> Option<Micros> {
        self.next.map(|(due, _)| due)
    }

    /// The frame to send, if a report is due.
    pub fn poll(&mut self, now: Micros) -> Option<&[u8; FRAME_BYTES]> {
        let (_, sent) = self.next.filter(|(due, _)| *due <= now)?;
        let due = now.after(Span(FIRST_GAP.0 << sent));
        self.next = (sent + 1 < REPORTS).then_some((due, sent + 1));
        Some(&self.frame)
    }
}

/// Writes the Internet checksum (RFC 1071) of `bytes` into its field at offset `at`, which is zero.
fn put_checksum(bytes: &mut [u8], at: usize) {
    let words = bytes.as_chunks().0.iter();
    let sum = words.fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    bytes[at..at + 2].copy_from_slice(&(!sum).to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reporter() -> Reporter {
        Reporter::new([2, 0, 0, 0, 0, 1], [10, 7, 0, 1], [239, 72, 69, 65])
    }

    #[test]
    fn every_link_that_comes_up_gets_reports_for_a_minute() {
        let mut reporter = reporter();
        assert_eq!(reporter.poll(Micros(0)), None);
        for start in [4, 1_000] {
            let at = |second: u64| Micros((start + second) * 1_000_000);
            reporter.link_up(at(0));
            assert_eq!(reporter.deadline(), Some(at(0)));
            let sent: Vec<_> = (0..200)
                .filter(|second| reporter.poll(at(*second)).is_some())
                .collect();
            assert_eq!(sent, [0, 1, 3, 7, 15, 31, 63]);
            assert_eq!(reporter.deadline(), None);
        }
    }

    #[test]
    fn a_report_has_these_bytes() {
        let mut reporter = reporter();
        reporter.link_up(Micros(0));
        let frame = reporter.poll(Micros(0)).expect("it is due");
        let hex: String = frame.iter().map(|byte| format!("{byte:02x}")).collect();
        let ethernet = "01005e4845410200000000010800";
        let ip = "46c00020000040000102a5860a070001ef48454194040000";
        let igmp = "1600b575ef484541";
        assert_eq!(hex, format!("{ethernet}{ip}{igmp}{}", "00".repeat(14)));
    }
}
