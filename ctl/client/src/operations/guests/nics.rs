//! The counters of a guest's NICs: which frames its board has dropped, and which setting would allow them.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::nics::{GuestNicCounters, NicCounters};
use cluster_proto::wire::codec::{Reader, Wire as _};
use hearth_pack::written;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::identifiers;
use crate::{Client, ClusterView, Result, Text};

identifiers! {
    /// The rule by which frames were dropped.
    DropRule {
        SourceNotAllowed = "source_not_allowed",
        SourceTaken = "source_taken",
        TooManySources = "too_many_sources",
        FloodLimit = "flood_limit",
        Reserved = "reserved",
        UnparsableHeaders = "unparsable_headers",
        VlanNotAllowed = "vlan_not_allowed",
    }
}

/// The frame counters of one NIC since its guest arrived on its board.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NicStats {
    /// The NIC's MAC address.
    pub mac: String,
    /// The frames that the guest has sent.
    pub sent: u64,
    /// The frames that it has received.
    pub received: u64,
    /// The outgoing frames that the board has dropped, by rule.
    pub dropped: Vec<DroppedFrames>,
    /// The incoming frames that were lost because the guest had no receive buffer.
    pub unread: u64,
}

/// The frames that one rule has dropped.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DroppedFrames {
    /// Their number.
    pub frames: u64,
    /// The rule in words.
    pub why: String,
    /// The identifier of `why`.
    #[serde(default)]
    pub why_id: DropRule,
    /// The last address from which they came, where that is the reason.
    pub from: Option<String>,
    /// The line under `[[guest.nic]]` that allows them, if one does.
    pub key: Option<String>,
}

/// Queries the counters of a guest's NICs; empty if its board does not report them.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Vec<NicStats>> {
    let owner = view.state.guest(guest).map(|guest| guest.owner);
    let Some(owner) = owner.filter(|owner| view.answers(*owner)) else {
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
        let by_source = |frames, why_id, why: &str, key| DroppedFrames {
            frames,
            why: why.into(),
            why_id,
            from: Some(last.clone()),
            key,
        };
        let others = |frames, why_id, why: &str, key: Option<&str>| DroppedFrames {
            frames,
            why: why.into(),
            why_id,
            from: None,
            key: key.map(String::from),
        };
        let dropped = [
            by_source(
                counts.source,
                DropRule::SourceNotAllowed,
                "came from an address that the NIC may not send from",
                Some(format!("macs = \"any\", or macs = [\"{last}\"]")),
            ),
            by_source(
                counts.taken,
                DropRule::SourceTaken,
                "came from an address that is another NIC's or a board's",
                None,
            ),
            by_source(
                counts.crowd,
                DropRule::TooManySources,
                "came from more stations than there can be behind one NIC",
                None,
            ),
            others(
                counts.storm,
                DropRule::FloodLimit,
                "went to groups or unknown stations, more than the NIC may send a second",
                Some("multicast = 5000"),
            ),
            others(
                counts.reserved,
                DropRule::Reserved,
                "could have been the cluster's own",
                None,
            ),
            others(
                counts.hidden,
                DropRule::UnparsableHeaders,
                "had headers that could not be followed to their end",
                None,
            ),
            others(
                counts.tag,
                DropRule::VlanNotAllowed,
                "had the tag of a VLAN that is not for the NIC to send",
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

    /// Explains the dropped frames, with a sentence for each rule.
    pub fn notes(&self) -> impl Iterator<Item = Text> {
        self.dropped.iter().map(|it| {
            let frames = if it.frames == 1 { "frame" } else { "frames" };
            let mut note = text!(
                "its NIC {}: {} {frames} dropped that {}",
                self.mac,
                it.frames,
                it.why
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
            "its NIC 02:00:5e:10:20:31: 1204 frames dropped that came from an address that the NIC may not send \
             from, the last from 02:42:ac:11:00:02 (`macs = \"any\", or macs = [\"02:42:ac:11:00:02\"]` under its \
             [[guest.nic]] allows that)",
            "its NIC 02:00:5e:10:20:31: 1 frame dropped that went to groups or unknown stations, more than the NIC \
             may send a second (`multicast = 5000` under its [[guest.nic]] allows that)",
            "its NIC 02:00:5e:10:20:31: 2 frames dropped that could have been the cluster's own; no key allows that",
            "its NIC 02:00:5e:10:20:31: 3 frames dropped that had the tag of a VLAN that is not for the NIC to send \
             (`trunk = true` under its [[guest.nic]] allows that)",
        ];
        assert_eq!(notes, expected);
        let json = serde_json::to_value(&nic).unwrap();
        assert_eq!(json["dropped"][0]["frames"], 1204);
        assert_eq!(json["unread"], 7);
    }
}
