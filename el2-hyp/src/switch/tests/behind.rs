//! Stations behind a card.

use super::super::behind::MAX_BEHIND;
use super::super::nic_rules::Reserved;
use super::super::table::AGE_SECONDS;
use super::*;

/// A container of a guest.
fn container(n: u8) -> Mac {
    Mac([2, 0x42, 0, 0, 3, n])
}

/// A scene with one more guest, whose card has these sources.
fn scene_with(sources: Sources) -> (Scene, PortId) {
    let s = Scene::new();
    let port = wide(&s, guest(9), sources);
    (s, port)
}

fn wide(s: &Scene, mac: Mac, sources: Sources) -> PortId {
    let rules = NicPolicy {
        sources,
        ..NicPolicy::USUAL
    };
    let port = s.switch.reserve(&rules).unwrap();
    s.switch.join(port, mac).unwrap();
    port
}

fn listed(all: &[Mac]) -> Sources {
    Sources::Listed(all.iter().copied().collect())
}

fn later(s: &mut Scene, seconds: u16) {
    s.now.0 += u64::from(seconds) * HERTZ.get();
}

#[test]
fn what_speaks_behind_a_card_is_found_there() {
    let (s, port) = scene_with(Sources::Any);
    let a = s.nics[0];
    // Nobody knows it before it has spoken.
    assert_eq!(s.goes(a, &frame(container(1), guest(0))), [UPLINK]);
    assert_eq!(s.goes(port, &frame(outside(1), container(1))), [UPLINK]);
    assert_eq!(s.goes(a, &frame(container(1), guest(0))), [port]);
    assert_eq!(s.goes(UPLINK, &frame(container(1), outside(1))), [port]);
    let own = frame(container(1), BOARD);
    s.switch.send_own(&OwnFrame::new(&own).unwrap(), &s.ends);
    assert_eq!(Vec::from_iter(s.ends.got()), [port]);
    // Two containers of one guest find each other there.
    s.loses(port, &frame(container(1), container(2)), Loss::Back);
    assert_eq!(
        s.switch.behind(port, s.now)[..],
        [container(1), container(2)].map(Station::from)
    );
    s.switch.detach(port);
    s.loses(UPLINK, &frame(container(1), outside(1)), Loss::Stranger);
}

#[test]
fn a_list_allows_what_it_lists() {
    let (s, port) = scene_with(listed(&[container(1), guest(0)]));
    assert_eq!(s.goes(port, &frame(outside(1), container(1))), [UPLINK]);
    s.loses(port, &frame(outside(1), container(2)), Loss::Source);
    assert_eq!(
        s.switch.counters(port).snapshot().refused,
        Some(container(2))
    );
    // Even if it lists another guest's.
    s.loses(port, &frame(outside(1), guest(0)), Loss::Taken);
}

#[test]
fn nobody_takes_what_is_anothers() {
    let (s, port) = scene_with(Sources::Any);
    let pair = wide(&s, guest(10), listed(&[container(5)]));
    s.switch.reserve_addresses(Reserved {
        owned: [outside(7), outside(6)].into(),
        listed: [container(5)].into(),
        ..Reserved::default()
    });
    for source in [guest(0), BOARD, outside(6), outside(7), container(5)] {
        s.loses(port, &frame(outside(1), source), Loss::Taken);
    }
    for source in [Mac::BROADCAST, Mac([0; 6])] {
        s.loses(port, &frame(outside(1), source), Loss::Source);
    }
    assert_eq!(s.goes(pair, &frame(outside(1), container(5))), [UPLINK]);
    // Nor does it send for the cluster, whatever address it has.
    let cluster = udp(outside(1), container(1), [5000, 5000]);
    s.loses(port, &cluster, Loss::Reserved);
    // Whoever has one that turns out to be another's loses it.
    assert_eq!(s.switch.behind(port, s.now)[..], [container(1).into()]);
    s.switch.reserve_addresses(Reserved {
        owned: [container(1)].into(),
        ..Reserved::default()
    });
    assert_eq!(s.switch.behind(port, s.now)[..], []);
    s.loses(port, &frame(outside(1), container(1)), Loss::Taken);
}

#[test]
fn a_new_card_gets_its_address_from_who_used_it() {
    let (s, port) = scene_with(Sources::Any);
    s.goes(port, &frame(outside(1), guest(11)));
    let new = s.switch.attach(guest(11)).unwrap();
    assert_eq!(s.goes(UPLINK, &frame(guest(11), outside(1))), [new]);
    s.loses(port, &frame(outside(1), guest(11)), Loss::Taken);
}

#[test]
fn a_station_is_where_it_was_heard_last() {
    // As the address of a router that two machines share.
    let shared = container(1);
    let (s, one) = scene_with(listed(&[shared]));
    let other = wide(&s, guest(10), listed(&[shared]));
    let a = s.nics[0];
    for (from, place) in [(one, one), (other, other), (UPLINK, UPLINK), (one, one)] {
        s.goes(from, &frame(guest(0), shared));
        assert_eq!(s.goes(a, &frame(shared, guest(0))), [place]);
    }
    // A card's own address never leaves it.
    s.loses(UPLINK, &frame(guest(0), guest(9)), Loss::Echo);
}

#[test]
fn there_are_so_many_and_the_silent_make_room() {
    let (mut s, port) = scene_with(Sources::Any);
    let speak = |s: &Scene, n| s.goes(port, &frame(guest(0), container(n)));
    for n in 0..MAX_BEHIND as u8 {
        assert_eq!(speak(&s, n), [s.nics[0]]);
    }
    let one_more = frame(guest(0), container(99));
    s.loses(port, &one_more, Loss::Crowd);
    later(&mut s, AGE_SECONDS);
    speak(&s, 0);
    s.loses(port, &one_more, Loss::Crowd);
    later(&mut s, 1);
    // They are found until somebody needs their place.
    assert_eq!(s.goes(UPLINK, &frame(container(7), outside(1))), [port]);
    assert_eq!(s.switch.behind(port, s.now)[..], [container(0).into()]);
    assert_eq!(speak(&s, 99), [s.nics[0]]);
    let found =
        [container(99), container(0)].map(|mac| s.switch.behind(port, s.now).contains(&mac.into()));
    assert_eq!(found, [true, true]);
}

#[test]
fn stations_go_with_their_guest() {
    let (s, port) = scene_with(Sources::Any);
    let all: Vec<Mac> = (0..3).map(container).collect();
    for mac in &all {
        s.goes(port, &frame(outside(1), *mac));
    }
    let taken = s.switch.behind(port, s.now);
    s.switch.detach(port);
    s.switch.release(port);
    let there = Scene::new();
    let to = wide(&there, guest(9), Sources::Any);
    there.switch.bring(to, &taken, there.now);
    assert_eq!(there.goes(UPLINK, &frame(container(2), outside(1))), [to]);
    // A card that may have none gets none.
    there
        .switch
        .bring(there.nics[0], &[container(8).into()], there.now);
    there.loses(UPLINK, &frame(container(8), outside(1)), Loss::Stranger);
}

#[test]
fn a_card_may_flood_as_its_rules_say() {
    let s = Scene::new();
    let rules = NicPolicy {
        floods_per_second: 5000,
        ..NicPolicy::USUAL
    };
    let port = s.switch.reserve(&rules).unwrap();
    s.switch.join(port, guest(9)).unwrap();
    let group = Mac([1, 0, 0x5e, 0, 0, 9]);
    let passed = |port, source| {
        let passes = |_: &i32| !s.goes(port, &frame(group, source)).is_empty();
        (0..1000).filter(passes).count()
    };
    assert_eq!(
        (passed(port, guest(9)), passed(s.nics[0], guest(0))),
        (625, 64)
    );
}

proptest! {
    /// Whatever is sent from wherever: a station is in one place, a card has no more than it can, and nobody has what
    /// is another's.
    #[test]
    fn stations_are_a_map(steps in proptest::collection::vec((0usize..4, 0u8..60, 0u16..200), 0..300)) {
        let (mut s, port) = scene_with(Sources::Any);
        let ports = [port, wide(&s, guest(10), Sources::Any), s.nics[0], UPLINK];
        let mut model = BTreeMap::new();
        for (from, n, seconds) in steps {
            later(&mut s, seconds);
            let from = ports[from];
            let source = if n < 3 { guest(n) } else { container(n) };
            s.goes(from, &frame(guest(2), source));
            match from {
                _ if n < 3 => {}
                UPLINK => drop(model.remove(&n)),
                from if from == s.nics[0] => {}
                from if s.switch.behind(from, s.now).contains(&source.into()) => drop(model.insert(n, from)),
                _ => {}
            }
            for port in &ports[..2] {
                for station in s.switch.behind(*port, s.now) {
                    prop_assert_eq!(model.get(&station.mac.0[5]), Some(port));
                }
            }
        }
    }
}
