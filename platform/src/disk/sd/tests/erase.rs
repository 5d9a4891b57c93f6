//! Discards, and cards that are bad at them.

use super::stalls::reconnect;
use super::*;

const BLOCK: u32 = MAX_ERASE_SECTORS as u32;

fn discard(card: &mut Driver, first: u64) -> Result<Result<(), Failure>, Fault> {
    card.discard(Tag(first), Sector(first), BLOCK).unwrap();
    card.kick();
    assert!(card.controller.host().line(), "no interrupt would come");
    finish(card, Tag(first))
}

#[test]
fn a_discard_erases_exactly_its_range_and_waits_for_the_card() {
    for dma in [true, false] {
        let (model, mut card) = usual(dma);
        let data = [segment(model.page(70), 1024)];
        let written = fill(&data, 7);
        let (first, end) = (MAX_ERASE_SECTORS, 2 * MAX_ERASE_SECTORS);
        for edge in [first, end] {
            assert_eq!(
                run(&mut card, Operation::Write, edge - 1, &data),
                Ok(Ok(()))
            );
        }
        // That is longer than the controller would wait.
        model.fates(&[Fate::Good, Fate::Good, Fate::Collects(2_900_000)]);
        assert_eq!(discard(&mut card, first), Ok(Ok(())));
        assert!(model.now() > 2_900_000);
        assert_eq!(
            [first - 1, end].map(|it| model.sector(it)).concat(),
            written
        );
        assert_eq!(
            [first, end - 1].map(|it| model.sector(it)).concat(),
            [0xff; 1024]
        );
        assert!(card.can_discard() && card.take_error().is_none());
    }
}

#[test]
fn a_discard_stays_within_the_card_and_the_limit() {
    let largest = Card {
        size: 0x3f_ffff,
        ..USUAL
    };
    let mut card = open(Model::new(Some(largest), true)).unwrap();
    let last = card.sectors().0 - MAX_ERASE_SECTORS;
    for (first, count, error) in [
        (0, 0, SubmitError::Shape),
        (0, BLOCK + 1, SubmitError::Shape),
        (last + 1, BLOCK, SubmitError::Beyond),
        (u64::MAX, 1, SubmitError::Beyond),
    ] {
        assert_eq!(card.discard(Tag(0), Sector(first), count), Err(error));
    }
    assert_eq!(discard(&mut card, last), Ok(Ok(())));
}

#[test]
fn the_timeout_follows_the_cards_status_and_unfit_cards_are_not_erased() {
    let stating = |fields| Card {
        erase_fields: Some(fields),
        ..USUAL
    };
    for (kind, timeout_ms) in [
        (stating([0, 0, 0, 0]), Some(3_000)),
        (stating([9, 512, 42, 0]), Some(1_500)),
        (stating([15, 8, 4, 2]), Some(3_000)),
        (stating([7, 1, 1, 3]), Some(7_500)),
        (stating([9, 1, 20, 0]), None),
        (
            Card {
                erase_fields: None,
                ..USUAL
            },
            None,
        ),
        (
            Card {
                classes: 0x595,
                ..USUAL
            },
            None,
        ),
        (
            Card {
                protected: 1,
                ..USUAL
            },
            None,
        ),
    ] {
        let model = Model::new(Some(kind), true);
        let mut card = open(model).unwrap();
        let timeout_us = card.identity.erase_timeout_us;
        assert_eq!(timeout_us.map(|it| it / 1_000), timeout_ms, "{kind:?}");
        let data = [segment(model.page(70), 512)];
        assert_eq!(run(&mut card, Operation::Read, 0, &data), Ok(Ok(())));
        assert_eq!(card.take_error(), None);
        assert_eq!(
            card.discard(Tag(0), Sector(0), BLOCK).is_ok(),
            timeout_ms.is_some()
        );
    }
}

#[test]
fn a_failed_discard_is_the_last_and_leaves_the_card_in_use() {
    let at_any_command = [
        Fate::Fails(EVENTS::COMMAND_SUM::SET.value),
        Fate::Fails(EVENTS::COMMAND_TIMEOUT::SET.value),
        Fate::Refuses(1 << 28),
    ];
    let while_erasing = [
        Fate::Loses {
            bits: 1 << 27,
            busy: 5,
        },
        Fate::Collects(8_000_000),
    ];
    let cases = (0..3).flat_map(|good| at_any_command.map(|it| (good, it)));
    for (good, fate) in cases.chain(while_erasing.map(|it| (2, it))) {
        let (model, mut card) = usual(true);
        model.fates(&[Fate::Good; 2][..good]);
        model.fates(&[fate]);
        assert_eq!(discard(&mut card, 0), Ok(Err(Failure::Medium)), "{fate:?}");
        let data = [segment(model.page(70), 512)];
        assert_eq!(run(&mut card, Operation::Write, 0, &data), Ok(Ok(())));
        assert_eq!((card.can_discard(), card.take_error()), (false, None));
    }
}

#[test]
fn a_card_that_hangs_in_an_erase_comes_back_without_discards() {
    let (model, mut card) = usual(true);
    model.fates(&[Fate::Good, Fate::Good, Fate::Collects(60_000_000)]);
    assert_eq!(discard(&mut card, 0), Err(Fault::Gone));
    assert!(reconnect(&mut card) && !card.can_discard());
}
