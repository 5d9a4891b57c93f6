//! The driver against a model of the controller, its memory and its PHY.

mod memory;
mod model;
mod phy;

use super::control::{LOOK_EVERY_US, MDIO_TIMEOUT_US};
use super::phy::*;
use super::registers::*;
use super::*;
use crate::nic::{Control as _, Fault, Link, Receive as _, Transmit as _, TransmitError};
use crate::tree::ethernet::RgmiiDelays;
use crate::tree::{IntId, Interrupt, Region, Trigger};
use crate::virtio::tests::pages;
use model::{Model, PRIORITY_UNMASK};

const MAC: [u8; 6] = [0xdc, 0xa6, 0x32, 1, 2, 3];
const GIGABIT: Mode = Mode {
    speed: Speed::Mbit1000,
    full_duplex: true,
};

fn genet(delays: RgmiiDelays) -> Genet {
    Genet {
        region: Region::new(0xfd58_0000, 0x1_0000).unwrap(),
        interrupt: Interrupt {
            id: IntId::new(189).unwrap(),
            trigger: Trigger::Level,
        },
        priority_interrupt: Some(Interrupt {
            id: IntId::new(190).unwrap(),
            trigger: Trigger::Level,
        }),
        mac: Some(MAC),
        phy: 1,
        delays,
    }
}

fn open_on(model: Model) -> GenetNic<Model> {
    let wait = |us| model.pass(u64::from(us));
    open(model, &genet(RgmiiDelays::Receive), pages(PAGES), wait).unwrap()
}

/// Lets time pass, with the card tended when it wants to be.
fn run(model: Model, card: &mut GenetNic<Model>, us: u64) {
    let end = model.state().now_us + us;
    let mut due = 0;
    while due <= end {
        let now = model.state().now_us.max(due);
        model.state().now_us = now;
        due = card.control.tend(now);
        assert!(due > now, "nobody has to wait");
    }
    model.state().now_us = end;
}

/// A card with a link.
fn card_on(model: Model) -> GenetNic<Model> {
    model.plug(Some(GIGABIT));
    let mut card = open_on(model);
    run(model, &mut card, 2 * LOOK_EVERY_US);
    assert_eq!(card.control.link(), Link::Up);
    card
}

fn card() -> (Model, GenetNic<Model>) {
    let model = Model::new();
    (model, card_on(model))
}

fn frame(seed: usize, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|n| (n * 7 + seed) as u8).collect()
}

fn put(card: &mut GenetNic<Model>, frame: &[u8]) -> Result<(), TransmitError> {
    card.transmit.put(|room| {
        room[..frame.len()].copy_from_slice(frame);
        frame.len()
    })
}

/// Frames of all lengths go both ways, more than a ring has, in batches that do not divide it.
fn exchange(model: Model, card: &mut GenetNic<Model>) {
    for round in 0..30 {
        let lengths = (0..10).map(|n| 60 + (n * 151 + round) % 1459);
        let frames: Vec<_> = lengths.map(|bytes| frame(round, bytes)).collect();
        for frame in &frames {
            put(card, frame).unwrap();
            assert!(model.deliver(frame, 0));
        }
        assert_eq!(model.sent(), None, "not before the kick");
        card.transmit.kick();
        let mut seen = 0;
        let taken = card.receive.receive(64, |bytes| {
            assert!(bytes == frames[seen], "round {round}, frame {seen}");
            seen += 1;
        });
        assert_eq!((taken, seen), (Ok(10), 10));
        for frame in frames {
            assert!(model.sent() == Some(frame), "round {round}");
        }
    }
    assert_eq!(card.transmit.room(), Ok(TRANSMIT_SLOTS));
    assert_eq!(card.receive.dropped(), 0);
}

#[test]
fn it_works_from_whatever_state_it_was_left_in() {
    for index in [0, 3, 255, 256, 0x7fff, 0xff80, 0xffff] {
        for resets_all in [false, true] {
            let model = Model::left_at(index);
            model.state().resets_all = resets_all;
            let mut card = card_on(model);
            let lines = [model.interrupts(), model.interrupts_for_priority()];
            assert_eq!(lines, [false; 2], "what was before is nobody's news");
            exchange(model, &mut card);
            assert_eq!(card.control.mac(), MacAddress(MAC));
            assert_eq!(model.register(MAC_HIGH).get(), 0xdca6_3201);
            assert_eq!(model.register(ADDRESS_FILTER).get(), 0);
            assert_eq!(model.register(FILTERS[0]).get(), 0);
            let others = [RECEIVE_ENERGY, TRANSMIT_ENERGY].map(|at| model.register(at));
            assert!(others.iter().all(|at| !at.is_set(Energy::SAVE)));
        }
    }
}

#[test]
fn a_card_that_cannot_be_driven_is_refused() {
    let with = |change: fn(&mut Genet), pages_: usize| {
        let model = Model::new();
        let mut genet = genet(RgmiiDelays::Receive);
        change(&mut genet);
        open(model, &genet, pages(pages_), |us| model.pass(us.into())).map(|_| ())
    };
    assert_eq!(with(|_| {}, PAGES), Ok(()));
    assert_eq!(with(|_| {}, PAGES / 2), Err(OpenError::Memory));
    assert_eq!(with(|it| it.mac = None, PAGES), Err(OpenError::NoAddress));
    let little = |it: &mut Genet| it.region = Region::new(0, 0x8000).unwrap();
    assert_eq!(with(little, PAGES), Err(OpenError::NoRegisters));
}

#[test]
fn an_address_that_firmware_left_in_the_mac_is_taken() {
    let model = Model::new();
    model.write(MAC_HIGH.0, 0xdca6_3204);
    model.write(MAC_LOW.0, 0x0506);
    let mut genet = genet(RgmiiDelays::Receive);
    genet.mac = Some([0; 6]);
    let card = open(model, &genet, pages(PAGES), |us| model.pass(us.into())).unwrap();
    assert_eq!(card.control.mac().to_string(), "dc:a6:32:04:05:06");
}

#[test]
fn the_mac_follows_the_link() {
    let (model, mut card) = card();
    let modes = [
        (Speed::Mbit100, true, 1),
        (Speed::Mbit10, false, 0),
        (Speed::Mbit1000, true, 2),
    ];
    for (speed, full_duplex, number) in modes {
        model.plug(Some(Mode { speed, full_duplex }));
        run(model, &mut card, 2 * LOOK_EVERY_US);
        let command = model.register(COMMAND);
        assert_eq!(command.read(Command::SPEED), number);
        assert_eq!(command.is_set(Command::HALF_DUPLEX), !full_duplex);
        assert!(
            command.is_set(Command::PROMISCUOUS),
            "guests have addresses"
        );
        assert_eq!(card.control.speed(), Some(speed as u32));
        exchange(model, &mut card);
    }
    model.plug(None);
    run(model, &mut card, 2 * LOOK_EVERY_US);
    assert_eq!(card.control.link(), Link::Down);
    assert_eq!(card.control.speed(), None);
    assert!(!model.register(RGMII).is_set(Rgmii::LINK));
}

#[test]
fn what_waited_for_a_link_that_went_is_not_sent_on_the_next() {
    let (model, mut card) = card();
    for n in 0..TRANSMIT_SLOTS {
        put(&mut card, &frame(n, 60)).unwrap();
    }
    card.transmit.kick();
    assert_eq!(put(&mut card, &frame(0, 60)), Err(TransmitError::Full));
    model.plug(None);
    run(model, &mut card, LOOK_EVERY_US);
    // Nobody waits for a cable: it is as if the frames were lost on it.
    for n in 0..2 * TRANSMIT_SLOTS {
        put(&mut card, &frame(n, 60)).unwrap();
    }
    card.transmit.kick();
    assert_eq!(card.transmit.room(), Ok(TRANSMIT_SLOTS));
    model.plug(Some(GIGABIT));
    run(model, &mut card, LOOK_EVERY_US);
    assert_eq!(model.sent(), None);
    exchange(model, &mut card);
}

#[test]
fn a_link_that_flaps_ends_as_it_is() {
    let (model, mut card) = card();
    for n in 0..50u64 {
        model.plug((n % 3 != 0).then_some(GIGABIT));
        run(model, &mut card, 37 * n);
        let _ = put(&mut card, &frame(0, 60));
        card.transmit.kick();
    }
    model.plug(Some(GIGABIT));
    run(model, &mut card, 2 * LOOK_EVERY_US);
    while model.sent().is_some() {}
    exchange(model, &mut card);
    assert_eq!(model.state().phy.restarts, 1, "at boot, to turn EEE off");
}

#[test]
fn a_change_of_the_link_is_told_at_once_and_once() {
    let (model, mut card) = card();
    model.plug(None);
    assert!(model.interrupts());
    assert!(card.control.acknowledge_interrupt().configuration);
    assert!(!model.interrupts());
    let now = model.state().now_us;
    // Three accesses to the PHY, long before the next look was due.
    run(model, &mut card, 100);
    assert_eq!(card.control.link(), Link::Down);
    assert!(model.state().now_us < now + LOOK_EVERY_US);
    assert!(!model.interrupts());
    model.plug(Some(GIGABIT));
    assert!(model.interrupts(), "the next one as well");
}

#[test]
fn the_second_line_has_nothing_to_say_and_stays_down() {
    let (model, card) = card();
    // Somebody has let it through again: each interrupt is looked at, and none comes twice.
    model.write(PRIORITY_UNMASK, u32::MAX);
    model.raise_priority(1 << 3);
    assert!(model.interrupts_for_priority() && !model.interrupts());
    let news = card.control.acknowledge_interrupt();
    assert!(!news.queues && !news.configuration);
    assert!(!model.interrupts_for_priority());
    // The first line is none the worse for it.
    assert!(model.deliver(&frame(0, 60), 0));
    assert!(model.interrupts() && card.control.acknowledge_interrupt().queues);
}

#[test]
fn a_card_that_is_tended_too_early_takes_its_time() {
    let model = Model::new();
    model.plug(Some(GIGABIT));
    let mut card = open_on(model);
    for _ in 0..2_000 {
        let now = model.state().now_us;
        card.control.tend(now);
        model.pass(1);
    }
    assert_eq!(card.control.link(), Link::Up);
    exchange(model, &mut card);
}

#[test]
fn energy_efficient_ethernet_is_turned_off() {
    let (model, _) = card();
    let phy = &model.state().phy;
    assert_eq!((phy.eee_advertised, phy.eee_agreed), (0, false));
    assert_eq!(phy.buffer_control, 0x0080, "the other bits stay");
}

#[test]
fn a_link_that_works_is_left_alone() {
    let model = Model::new();
    model.state().phy.eee_advertised = 0;
    card_on(model);
    assert_eq!(model.state().phy.restarts, 0);
    // What a loader has limited is offered again.
    for (register, value) in [
        (ADVERTISED, 0x61),
        (GIGABIT_CONTROL, 0),
        (CONTROL, 0x2100),
        (CONTROL, BasicControl::POWER_DOWN::SET.value),
        (
            CONTROL,
            (BasicControl::NEGOTIATE::SET + BasicControl::ISOLATE::SET).value,
        ),
    ] {
        let model = Model::new();
        model.state().phy.eee_advertised = 0;
        model.plug(Some(GIGABIT));
        model.state().phy.set(register, value);
        let mut card = open_on(model);
        run(model, &mut card, 3 * LOOK_EVERY_US);
        assert_eq!(card.control.link(), Link::Up, "{register} {value:#x}");
        let state = model.state();
        assert!(Abilities::MODES::All.matches_all(state.phy.get(ADVERTISED)));
        assert!(GigabitControl::FULL_DUPLEX.is_set(state.phy.get(GIGABIT_CONTROL)));
        assert!(state.phy.restarts <= 1);
    }
}

#[test]
fn each_clock_is_delayed_once() {
    for (delays, by_phy) in [
        (RgmiiDelays::None, true),
        (RgmiiDelays::Both, true),
        (RgmiiDelays::Receive, false),
        (RgmiiDelays::Transmit, false),
    ] {
        let model = Model::new();
        let wait = |us| model.pass(u64::from(us));
        let mut card = open(model, &genet(delays), pages(PAGES), wait).unwrap();
        run(model, &mut card, LOOK_EVERY_US);
        assert_eq!(model.register(RGMII).is_set(Rgmii::DELAY_OFF), by_phy);
        let state = model.state();
        assert_eq!(Shadow::DELAY_TRANSMIT.is_set(state.phy.clock), by_phy);
        assert!(Auxiliary::DELAY_RECEIVE.is_set(state.phy.miscellaneous));
        assert_eq!(state.phy.miscellaneous & 0xe0, 0xe0, "the rest stays");
    }
}

#[test]
fn a_cable_with_two_pairs_is_slower_than_both_sides() {
    let model = Model::new();
    let slow = Mode {
        speed: Speed::Mbit100,
        full_duplex: true,
    };
    model.plug(Some(slow));
    model.state().phy.damage_cable();
    let mut card = open_on(model);
    run(model, &mut card, 2 * LOOK_EVERY_US);
    assert_eq!(card.control.speed(), Some(100));
}

#[test]
fn a_phy_of_another_maker_is_asked_by_the_standard_alone() {
    for speed in [Speed::Mbit10, Speed::Mbit100, Speed::Mbit1000] {
        for full_duplex in [speed == Speed::Mbit1000, true] {
            let model = Model::new();
            model.state().phy.set(IDENTITY[0], 0x0022);
            model.plug(Some(Mode { speed, full_duplex }));
            model.state().phy.set(SUMMARY, 0);
            let before = model.state().phy.clock;
            let mut card = open_on(model);
            run(model, &mut card, 2 * LOOK_EVERY_US);
            assert_eq!(card.control.speed(), Some(speed as u32));
            let half = model.register(COMMAND).is_set(Command::HALF_DUPLEX);
            assert_eq!((half, model.state().phy.clock), (!full_duplex, before));
        }
    }
}

#[test]
fn a_phy_that_does_not_answer_is_asked_again() {
    let model = Model::new();
    model.plug(Some(GIGABIT));
    model.state().phy.silent = true;
    let mut card = open_on(model);
    run(model, &mut card, 5 * LOOK_EVERY_US);
    assert_eq!(card.control.link(), Link::Down);
    model.state().phy.silent = false;
    run(model, &mut card, 2 * LOOK_EVERY_US + MDIO_TIMEOUT_US);
    assert_eq!(card.control.link(), Link::Up);
    exchange(model, &mut card);
}

#[test]
fn short_frames_are_filled_with_nothing() {
    let (model, mut card) = card();
    for _ in 0..2 {
        for n in 0..TRANSMIT_SLOTS {
            put(&mut card, &[0xff; 100]).unwrap();
            card.transmit.put(|_| 0).unwrap();
            card.transmit.kick();
            assert_eq!(model.sent().map(|frame| frame.len()), Some(100), "{n}");
        }
        assert_eq!(card.transmit.room(), Ok(TRANSMIT_SLOTS));
    }
    put(&mut card, &[1; 14]).unwrap();
    card.transmit.put(|room| room.len() + 1).unwrap();
    card.transmit.kick();
    let sent = model.sent().unwrap();
    assert_eq!((&sent[..14], &sent[14..]), (&[1; 14][..], &[0; 46][..]));
    assert_eq!(model.sent().map(|frame| frame.len()), Some(FRAME_BYTES));
}

#[test]
fn a_full_card_says_when_there_is_room() {
    let (model, mut card) = card();
    for n in 0..TRANSMIT_SLOTS {
        put(&mut card, &frame(n, 60)).unwrap();
    }
    assert_eq!(put(&mut card, &[0; 60]), Err(TransmitError::Full));
    card.transmit.kick();
    assert_eq!(card.transmit.listen(4), Ok(false));
    for done in 1..=4 {
        assert!(model.sent().is_some());
        assert_eq!(model.interrupts(), done == 4);
    }
    assert!(card.control.acknowledge_interrupt().queues);
    assert!(!model.interrupts());
    assert_eq!(card.transmit.room(), Ok(4));
    assert_eq!(card.transmit.listen(4), Ok(true));
    // With less to send than one waits for, it comes when all is sent.
    assert_eq!(card.transmit.listen(usize::MAX), Ok(false));
    while model.sent().is_some() {}
    assert!(model.interrupts());
    card.transmit.suppress();
    assert!(!model.interrupts());
}

#[test]
fn polling_is_quiet_and_its_end_forgets_nothing() {
    let (model, mut card) = card();
    assert!(model.deliver(&frame(0, 60), 0));
    assert!(model.interrupts(), "the first frame interrupts");
    assert!(card.control.acknowledge_interrupt().queues);
    card.receive.suppress();
    assert!(model.deliver(&frame(1, 60), 0));
    assert_eq!(card.receive.receive(1, |_| {}), Ok(1));
    assert_eq!(card.receive.receive(64, |_| {}), Ok(1));
    assert!(model.deliver(&frame(2, 60), 0));
    assert!(!model.interrupts());
    assert_eq!(card.receive.listen(), Ok(true));
    assert_eq!(card.receive.receive(64, |_| {}), Ok(1));
    assert_eq!(card.receive.listen(), Ok(false));
    assert!(!model.interrupts());
    assert!(model.deliver(&frame(3, 60), 0));
    assert!(model.interrupts());
}

#[test]
fn frames_that_find_no_descriptor_or_come_damaged_are_counted() {
    let (model, mut card) = card();
    for n in 0..DESCRIPTORS + 5 {
        assert_eq!(model.deliver(&frame(n, 60), 0), n < DESCRIPTORS);
    }
    let mut seen = 0;
    let mut take = |bytes: &[u8]| {
        assert_eq!(bytes, frame(seen, 60));
        seen += 1;
    };
    assert_eq!(card.receive.receive(usize::MAX, &mut take), Ok(DESCRIPTORS));
    assert_eq!((seen, card.receive.dropped()), (DESCRIPTORS, 5));
    for fault in 0..5 {
        assert!(model.deliver(&frame(0, 60), 1 << fault));
    }
    for bytes in [0, 13, FRAME_BYTES + 1, 1982] {
        assert!(model.deliver(&frame(0, bytes), 0));
    }
    assert!(model.deliver(&frame(9, 14), 0));
    let taken = card
        .receive
        .receive(64, |bytes| assert_eq!(bytes, frame(9, 14)));
    assert_eq!((taken, card.receive.dropped()), (Ok(10), 14));
    // The buffers are the controller's again.
    assert!(model.deliver(&frame(1, 1514), 0));
    let taken = card
        .receive
        .receive(64, |bytes| assert_eq!(bytes, frame(1, 1514)));
    assert_eq!((taken, card.receive.dropped()), (Ok(1), 14));
}

#[test]
fn a_card_that_lies_is_kept_from_memory() {
    let (model, mut card) = card();
    model.lie(&RECEIVE, 257);
    let fault = Fault::TooMany {
        claimed: 257,
        given: 256,
    };
    assert_eq!(card.receive.receive(64, |_| panic!("a frame")), Err(fault));
    assert_eq!(card.receive.listen(), Err(fault));
    assert_eq!(card.control.link(), Link::Broken);
    for dma in [TRANSMIT, RECEIVE] {
        assert_eq!(model.register(dma.control()).get(), 0);
    }
    assert_eq!(card.control.tend(0), u64::MAX, "no link brings it back");

    let model = Model::new();
    let mut card = card_on(model);
    put(&mut card, &[0; 60]).unwrap();
    card.transmit.kick();
    model.lie(&TRANSMIT, 2);
    let fault = Fault::TooMany {
        claimed: 2,
        given: 1,
    };
    assert_eq!(card.transmit.room(), Err(fault));
    assert_eq!(card.control.link(), Link::Broken);
    assert_eq!(card.transmit.listen(1), Err(fault));
}
