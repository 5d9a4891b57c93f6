//! Cards in VLANs, and trunks.

use super::super::nic_rules::Reserved;
use super::*;
use crate::frame::Vlan;
use crate::frame::layers::TAG;

/// The first bytes of tags: a VLAN's, and a provider's.
const CUSTOMER: u16 = 0x8100;
const PROVIDER: u16 = 0x88a8;

/// The frame with these tags, of which the first comes first: a kind, and a priority above a VLAN's number.
fn tagged(plain: &[u8], tags: &[(u16, u16)]) -> Vec<u8> {
    let tags = tags.iter().flat_map(|&(kind, tag)| [kind, tag]);
    let tags: Vec<u8> = tags.flat_map(u16::to_be_bytes).collect();
    [&plain[..12], &tags, &plain[12..]].concat()
}

fn in_vlan(plain: &[u8], vlan: u16) -> Vec<u8> {
    tagged(plain, &[(CUSTOMER, vlan)])
}

fn nic(s: &Scene, n: u8, vlans: Vlans, sources: Sources) -> PortId {
    let rules = NicPolicy {
        vlans,
        sources,
        ..NicPolicy::USUAL
    };
    let port = s.switch.reserve(&rules).unwrap();
    s.switch.join(port, guest(n)).unwrap();
    port
}

fn one(vlan: u16) -> Vlans {
    Vlans::One(Vlan::new(vlan))
}

/// A scene with two cards in VLAN 20, one in VLAN 30, and a trunk, besides three ordinary ones.
struct Tags {
    s: Scene,
    twenty: [PortId; 2],
    thirty: PortId,
    trunk: PortId,
}

impl Tags {
    fn new() -> Self {
        let s = Scene::new();
        Self {
            twenty: [10, 11].map(|n| nic(&s, n, one(20), Sources::Own)),
            thirty: nic(&s, 12, one(30), Sources::Own),
            trunk: nic(&s, 13, Vlans::All, Sources::Own),
            s,
        }
    }

    /// Who gets what.
    fn got(&self, from: PortId, bytes: &[u8]) -> BTreeMap<PortId, Vec<u8>> {
        self.s.ends.seen.take();
        self.s.goes(from, bytes);
        self.s.ends.seen.take()
    }
}

#[test]
fn a_vlan_has_tags_outside_and_none_within() {
    let t = Tags::new();
    let [a, b] = t.twenty;
    let all = frame(Mac::BROADCAST, guest(10));
    let with_tag = in_vlan(&all, 20);
    let everyone = BTreeMap::from([
        (UPLINK, with_tag.clone()),
        (t.trunk, with_tag.clone()),
        (b, all.clone()),
    ]);
    assert_eq!(t.got(a, &all), everyone);
    // A tag that only has a priority is none, and the priority stays.
    let urgent = 5 << 13;
    let everyone = t.got(a, &in_vlan(&all, urgent));
    assert_eq!((&everyone[&b], everyone.len()), (&all, 3));
    assert_eq!(everyone[&UPLINK], in_vlan(&all, urgent | 20));

    let said = frame(Mac::BROADCAST, outside(1));
    let everyone = BTreeMap::from([
        (a, said.clone()),
        (b, said.clone()),
        (t.trunk, in_vlan(&said, 20)),
    ]);
    assert_eq!(t.got(UPLINK, &in_vlan(&said, 20)), everyone);
    let said = frame(guest(10), guest(13));
    assert_eq!(
        t.got(t.trunk, &in_vlan(&said, 20)),
        BTreeMap::from([(a, said)])
    );
    let said = frame(guest(11), guest(10));
    assert_eq!(t.got(a, &said), BTreeMap::from([(b, said)]));
    let said = frame(guest(13), guest(10));
    assert_eq!(
        t.got(a, &said),
        BTreeMap::from([(t.trunk, in_vlan(&said, 20))])
    );
}

#[test]
fn a_nic_that_leads_nowhere_reaches_nobody_and_is_not_reached() {
    let t = Tags::new();
    let [cut_off, _] = [14, 15].map(|n| nic(&t.s, n, one(4095), Sources::Own));
    for to in [Mac::BROADCAST, guest(0), guest(13), guest(15), outside(1)] {
        assert_eq!(t.got(cut_off, &frame(to, guest(14))), BTreeMap::new());
    }
    for (from, source) in [(UPLINK, outside(1)), (t.trunk, guest(13))] {
        for to in [Mac::BROADCAST, guest(14)] {
            for bytes in [frame(to, source), in_vlan(&frame(to, source), 4095)] {
                assert!(!t.got(from, &bytes).contains_key(&cut_off));
            }
        }
    }
}

#[test]
fn nobody_comes_into_a_vlan_from_without() {
    let t = Tags::new();
    let (s, ordinary, [a, _]) = (&t.s, t.s.nics[0], t.twenty);
    for to in [guest(10), guest(12), Mac::BROADCAST] {
        let said = frame(to, guest(0));
        // Whichever of its tags it is, and also as a provider's.
        for tags in [
            &[(CUSTOMER, 20)][..],
            &[(PROVIDER, 20)],
            &[(CUSTOMER, 0), (CUSTOMER, 20)],
            &[(PROVIDER, 99), (CUSTOMER, 30)],
        ] {
            s.loses(ordinary, &tagged(&said, tags), Loss::Tag);
        }
        // A station of a VLAN is a stranger where there is none.
        assert!(s.goes(ordinary, &said).iter().all(|port| {
            let others = [UPLINK, PortId::BOARD, t.trunk];
            others.contains(port) || s.nics.contains(port)
        }));
    }
    let said = frame(Mac::BROADCAST, guest(10));
    for tags in [
        &[(CUSTOMER, 30)][..],
        &[(CUSTOMER, 20)],
        &[(PROVIDER, 0)],
        &[(CUSTOMER, 0), (CUSTOMER, 30)],
    ] {
        s.loses(a, &tagged(&said, tags), Loss::Tag);
    }
    // Nor does the wire bring a frame of a closed VLAN to an ordinary card, or one to a card in a VLAN that has another
    // first tag.
    assert_eq!(
        s.goes(UPLINK, &in_vlan(&frame(guest(0), outside(1)), 20)),
        []
    );
    s.loses(UPLINK, &frame(guest(10), outside(1)), Loss::Stranger);
    for first in [(PROVIDER, 20), (CUSTOMER, 99), (CUSTOMER, 0)] {
        let said = tagged(&frame(Mac::BROADCAST, outside(1)), &[first, (CUSTOMER, 20)]);
        assert_eq!(s.goes(UPLINK, &said), [t.trunk], "{first:?}");
    }
    s.loses(UPLINK, &in_vlan(&said, 20), Loss::Echo);
}

#[test]
fn the_board_is_in_no_vlan() {
    let t = Tags::new();
    let s = &t.s;
    for from in [t.twenty[0], t.trunk] {
        let source = if from == t.trunk {
            guest(13)
        } else {
            guest(10)
        };
        let said = frame(BOARD, source);
        let tag = if from == t.trunk { Some(20) } else { None };
        let said = tag.map_or(said.clone(), |vlan| in_vlan(&said, vlan));
        assert_eq!(s.goes(from, &said), [UPLINK]);
    }
    s.loses(
        UPLINK,
        &in_vlan(&frame(BOARD, outside(1)), 99),
        Loss::Stranger,
    );
    let own = frame(Mac::BROADCAST, BOARD);
    s.switch.send_own(&OwnFrame::new(&own).unwrap(), &s.ends);
    let heard = s.ends.got();
    assert!(heard.contains(&t.trunk) && heard.len() == 5);
    // What a guest may not send for the cluster it may not send with a tag either.
    let cluster = udp(BOARD, guest(13), [5000, 5000]);
    s.loses(t.trunk, &in_vlan(&cluster, 20), Loss::Reserved);
    s.loses(
        t.twenty[0],
        &udp(BOARD, guest(10), [5000, 5000]),
        Loss::Reserved,
    );
    // A priority alone keeps nobody from the board, who gets it without.
    let asked = frame(BOARD, outside(1));
    assert_eq!(
        t.got(UPLINK, &in_vlan(&asked, 7 << 13)),
        BTreeMap::from([(PortId::BOARD, asked)])
    );
}

#[test]
fn other_vlans_stay_open_until_a_card_of_the_cluster_has_them() {
    let s = Scene::new();
    let [a, b, c] = s.nics[..] else { panic!() };
    let said = in_vlan(&frame(Mac::BROADCAST, guest(0)), 40);
    assert_eq!(s.goes(a, &said), [UPLINK, b, c]);
    assert_eq!(s.goes(a, &in_vlan(&frame(guest(1), guest(0)), 40)), [b]);
    let close = |vlans: &[u16]| {
        s.switch.reserve_addresses(Reserved {
            vlans: vlans.iter().copied().map(Vlan::new).collect(),
            ..Reserved::default()
        });
    };
    close(&[40, 4094]);
    s.loses(a, &said, Loss::Tag);
    // One that is here is closed whatever others say.
    let port = nic(&s, 10, one(40), Sources::Own);
    close(&[]);
    s.loses(a, &said, Loss::Tag);
    s.switch.detach(port);
    close(&[]);
    assert_eq!(s.goes(a, &said), [UPLINK, b, c]);
}

#[test]
fn stations_behind_cards_are_each_vlans_own() {
    // As the address of a router that there is in each VLAN.
    let t = Tags::new();
    let shared = Mac([0, 0, 0x5e, 0, 1, 5]);
    let ports = [(20, 1), (30, 2)].map(|(vlan, n)| nic(&t.s, 20 + n, one(vlan), Sources::Any));
    let wide = nic(&t.s, 23, Vlans::All, Sources::Any);
    for port in ports {
        t.s.goes(port, &frame(outside(1), shared));
    }
    t.s.goes(wide, &in_vlan(&frame(outside(1), shared), 99));
    let ask = |vlan| t.s.goes(UPLINK, &in_vlan(&frame(shared, outside(1)), vlan));
    assert_eq!((ask(20), ask(30)), ([ports[0]].into(), [ports[1]].into()));
    assert_eq!(ask(99), [wide]);
    t.s.loses(UPLINK, &frame(shared, outside(1)), Loss::Stranger);
    // It moves within its VLAN alone.
    t.s.goes(wide, &in_vlan(&frame(outside(1), shared), 20));
    assert_eq!((ask(20), ask(30)), ([wide].into(), [ports[1]].into()));
    t.s.goes(UPLINK, &in_vlan(&frame(Mac::BROADCAST, shared), 30));
    assert_eq!((ask(20), ask(30)), ([wide].into(), [].into()));
    // A card in a VLAN speaks without its tag, one in all with it.
    t.s.goes(ports[0], &frame(outside(1), shared));
    let behind = |port| t.s.switch.behind(port, t.s.now).into_iter();
    assert_eq!(Vec::from_iter(behind(ports[0])), [shared.into()]);
    let vlans: Vec<u16> = behind(wide).map(|it| it.vlan.number()).collect();
    assert_eq!(vlans, [99]);
    let taken: Vec<Station> = behind(ports[0]).collect();
    t.s.switch.detach(ports[0]);
    t.s.switch.release(ports[0]);
    let again = nic(&t.s, 21, one(20), Sources::Any);
    t.s.switch.bring(again, &taken, t.s.now);
    assert_eq!(ask(20), [again]);
}

#[test]
fn a_frame_without_room_for_the_tag_is_too_long() {
    let t = Tags::new();
    let a = t.twenty[0];
    let mut long = frame(outside(1), guest(10));
    long.resize(MAX_WIRE - TAG, 7);
    assert_eq!(t.got(a, &long)[&UPLINK], in_vlan(&long, 20));
    long.push(7);
    t.s.loses(a, &long, Loss::Long);
}

proptest! {
    /// Against the plainest statement of who is in which VLAN.
    #[test]
    fn as_a_small_model_of_vlans(steps in prop::collection::vec((0usize..8, 0u8..16, prop::collection::vec((any::<bool>(), 0usize..5), 0..3)), 1..100)) {
        let t = Tags::new();
        let s = &t.s;
        let nics = [
            (s.nics[0], 0, None), (s.nics[1], 1, None), (s.nics[2], 2, None),
            (t.twenty[0], 10, Some(20)), (t.twenty[1], 11, Some(20)), (t.thirty, 12, Some(30)), (t.trunk, 13, None),
        ];
        for (from, to, tags) in steps {
            let (from, source, own) = nics.get(from).map_or((UPLINK, outside(1), None), |it| (it.0, guest(it.1), it.2));
            let to = if to < 14 { guest(to) } else { Mac::BROADCAST };
            let numbers = [0, 20, 30, 40, 50];
            let tags: Vec<_> = tags.iter().map(|&(is_provider, n)| (if is_provider { PROVIDER } else { CUSTOMER }, numbers[n])).collect();
            let sees_all = [UPLINK, t.trunk].contains(&from);
            let is_closed = own.is_some() || tags.iter().any(|tag| [20, 30].contains(&tag.1));
            let may = match own {
                Some(_) => tags.is_empty() || tags == [(CUSTOMER, 0)],
                None => sees_all || !is_closed,
            };
            let vlan = own.or(tags.first().filter(|tag| tag.0 == CUSTOMER).map(|tag| tag.1));
            let mut wanted: BTreeSet<PortId> = nics.iter().filter(|it| match it.2 {
                Some(its) => vlan == Some(its),
                None => it.0 == t.trunk || !is_closed,
            }).filter(|it| to == guest(it.1) || to.is_group()).map(|it| it.0).collect();
            if to.is_group() && !is_closed && matches!(&tags[..], [] | [(CUSTOMER, 0), ..]) {
                wanted.insert(PortId::BOARD);
            }
            if to.is_group() || wanted.is_empty() {
                wanted.insert(UPLINK);
            }
            wanted.remove(&from);
            if !may {
                wanted.clear();
            }
            let bytes = tagged(&frame(to, source), &tags);
            prop_assert_eq!(s.forward(from, &bytes), Forwarded::Done);
            prop_assert_eq!(s.ends.got(), wanted, "{:?} {:?} {:?}", from, to, tags);
        }
    }
}
