//! A guest's network cards: what its board dropped of what they sent, and which key of the description would allow it.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::nics::{GuestNicCounters, NicCounters};
use cluster_proto::wire::codec::{Reader, Wire as _};
use hearth_common::report::Failure;
use hearth_pack::written;
use serde::Serialize;

use super::clock::QUERIES_SINCE;
use super::session::{ClusterView, Session};

/// The frames of one network card since its guest came to its board.
#[derive(Debug, Serialize)]
pub struct NicStats {
    mac: String,
    sent: u64,
    received: u64,
    dropped: Vec<DroppedFrames>,
    /// Lost on their way to the guest, which had no room for them.
    unread: u64,
}

/// Frames that a rule kept back.
#[derive(Debug, Serialize)]
struct DroppedFrames {
    frames: u64,
    why: &'static str,
    /// The last address from which they came, where that is the reason.
    from: Option<String>,
    /// The line under `[[guest.nic]]` that allows them, if one does.
    key: Option<String>,
}

/// What the guest's board says of its cards; nothing if it has none, or does not tell.
///
/// # Errors
/// The way there is broken.
pub fn ask(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Vec<NicStats>, Failure> {
    let owner = view.state.guest(guest).map(|guest| guest.owner);
    let Some(owner) = owner.filter(|owner| view.supports(*owner, QUERIES_SINCE)) else {
        return Ok(Vec::new());
    };
    let counted = client.query(
        owner,
        &ServiceMessage::AskCards { guest },
        |message| match message {
            ServiceMessage::Counted { guest: of, cards } if of == guest => {
                Some(GuestNicCounters::get(&mut Reader::new(cards)).unwrap_or_default())
            }
            _ => None,
        },
    );
    Ok(counted?.iter().flatten().map(NicStats::of).collect())
}

impl NicStats {
    fn of(counts: &NicCounters) -> Self {
        let last = written(&counts.refused);
        let by_source = |frames, why, key| DroppedFrames {
            frames,
            why,
            from: Some(last.clone()),
            key,
        };
        let others = |frames, why, key: Option<&str>| DroppedFrames {
            frames,
            why,
            from: None,
            key: key.map(String::from),
        };
        let dropped = [
            by_source(
                counts.source,
                "came from an address that the card may not send from",
                Some(format!("macs = \"any\", or macs = [\"{last}\"]")),
            ),
            by_source(
                counts.taken,
                "came from an address that is another card's or a board's",
                None,
            ),
            by_source(
                counts.crowd,
                "came from more stations than there can be behind one card",
                None,
            ),
            others(
                counts.storm,
                "went to groups or unknown stations, more than the card may send a second",
                Some("multicast = 5000"),
            ),
            others(counts.reserved, "could have been the cluster's own", None),
            others(
                counts.hidden,
                "had headers that could not be followed to their end",
                None,
            ),
            others(
                counts.tag,
                "had the tag of a VLAN that is not for the card to send",
                Some("trunk = true"),
            ),
        ];
        Self {
            mac: written(&counts.mac),
            sent: counts.sent,
            received: counts.received,
            dropped: dropped.into_iter().filter(|it| it.frames > 0).collect(),
            unread: counts.unread,
        }
    }

    /// What there is to know of it, in sentences.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.dropped.iter().map(|it| {
            let frames = if it.frames == 1 { "frame" } else { "frames" };
            let mut note = format!(
                "its network card {}: {} {frames} dropped that {}",
                self.mac, it.frames, it.why
            );
            if let Some(from) = &it.from {
                note += &format!(", the last from {from}");
            }
            match &it.key {
                Some(key) => note + &format!(" (`{key}` under its [[guest.nic]] allows that)"),
                None => note + "; no key allows that",
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_dropped_is_told_with_the_key_that_allows_it() {
        let quiet = NicCounters {
            mac: [2, 0, 0x5e, 0x10, 0x20, 0x31],
            sent: 9,
            received: 8,
            source: 0,
            taken: 0,
            crowd: 0,
            refused: [0; 6],
            storm: 0,
            reserved: 0,
            hidden: 0,
            tag: 0,
            unread: 7,
        };
        assert_eq!(NicStats::of(&quiet).notes().count(), 0);
        let refused = NicCounters {
            source: 1204,
            refused: [2, 0x42, 0xac, 0x11, 0, 2],
            storm: 1,
            reserved: 2,
            tag: 3,
            ..quiet
        };
        let nic = NicStats::of(&refused);
        let notes: Vec<_> = nic.notes().collect();
        let expected = [
            "its network card 02:00:5e:10:20:31: 1204 frames dropped that came from an address that the card may not send from, the last from 02:42:ac:11:00:02 (`macs = \"any\", or macs = [\"02:42:ac:11:00:02\"]` under its [[guest.nic]] allows that)",
            "its network card 02:00:5e:10:20:31: 1 frame dropped that went to groups or unknown stations, more than the card may send a second (`multicast = 5000` under its [[guest.nic]] allows that)",
            "its network card 02:00:5e:10:20:31: 2 frames dropped that could have been the cluster's own; no key allows that",
            "its network card 02:00:5e:10:20:31: 3 frames dropped that had the tag of a VLAN that is not for the card to send (`trunk = true` under its [[guest.nic]] allows that)",
        ];
        assert_eq!(notes, expected);
        let json = serde_json::to_value(&nic).unwrap();
        assert_eq!(json["dropped"][0]["frames"], 1204);
        assert_eq!(json["unread"], 7);
    }
}
