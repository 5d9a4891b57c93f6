//! What some networks do not carry: frames to groups, and long packets.

use crate::packet::BROADCAST;

/// The type of ARP's frames.
const ARP: [u8; 2] = [0x08, 0x06];
/// The types of IPv4's and IPv6's.
const IP: [[u8; 2]; 2] = [[0x08, 0x00], [0x86, 0xdd]];
/// The types of tags, which stand before a frame's own type (IEEE 802.1Q).
const TAGS: [[u8; 2]; 2] = [[0x81, 0x00], [0x88, 0xa8]];

/// The type of a frame, and what it carries.
fn payload(frame: &[u8]) -> Option<([u8; 2], &[u8])> {
    let mut rest = frame.get(12..)?;
    loop {
        let (kind, behind) = rest.split_first_chunk::<2>()?;
        if !TAGS.contains(kind) {
            return Some((*kind, behind));
        }
        rest = behind.get(2..)?;
    }
}

/// Whether a frame is for a group, and not one of the broadcasts without which nobody finds anybody.
pub fn is_multicast(frame: &[u8]) -> bool {
    let is_group = frame.first().is_some_and(|first| first & 1 == 1);
    let is_arp = || payload(frame).is_some_and(|(kind, _)| kind == ARP);
    is_group && !(frame.starts_with(&BROADCAST) && is_arp())
}

/// Bytes of the IP packet that a frame carries, if it does. A short one is counted with what fills its frame up.
pub fn packet_length(frame: &[u8]) -> Option<usize> {
    let (kind, packet) = payload(frame)?;
    IP.contains(&kind).then_some(packet.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(to: [u8; 6], kind: &[u8], payload: usize) -> Vec<u8> {
        [&to[..], &[2; 6], kind, &vec![0; payload]].concat()
    }

    #[test]
    fn questions_of_arp_are_no_multicast() {
        let group = [1, 0, 0x5e, 0, 0, 1];
        assert!(is_multicast(&frame(group, &IP[0], 50)));
        assert!(is_multicast(&frame(group, &ARP, 50)));
        assert!(is_multicast(&frame(BROADCAST, &IP[0], 50)));
        assert!(!is_multicast(&frame(BROADCAST, &ARP, 50)));
        assert!(!is_multicast(&frame([2; 6], &IP[0], 50)));
    }

    #[test]
    fn packets_are_measured_without_their_frame() {
        assert_eq!(packet_length(&frame([2; 6], &IP[1], 1_400)), Some(1_400));
        let tagged = [0x81, 0, 0, 5, 0x08, 0];
        assert_eq!(packet_length(&frame([2; 6], &tagged, 1_400)), Some(1_400));
        assert_eq!(packet_length(&frame([2; 6], &ARP, 1_400)), None);
        assert_eq!(packet_length(&frame([2; 6], &TAGS[0], 1)), None);
        assert_eq!(packet_length(&[]), None);
    }
}
