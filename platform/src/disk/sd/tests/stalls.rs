//! Cards that stall, have bad contacts, or come back.

use super::*;
use crate::disk::sd::retry::FIRST_PROBATION;

const FULL_HZ: u32 = 50_000_000;

#[test]
fn a_stall_of_up_to_ten_seconds_fails_no_request_and_keeps_the_clock() {
    for us in [3_000_000, 4_600_000, 8_000_000, STALL_TIMEOUT_US - 1_000] {
        let cases = [
            (Operation::Write, Fate::Collects(us)),
            (Operation::Write, Fate::CollectsAfter(us)),
            (Operation::Read, Fate::Collects(us)),
        ];
        for ((operation, fate), dma) in cases.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let (model, mut card) = usual(dma);
            let data = [segment(model.page(70), 4096)];
            let written = fill(&data, 7);
            model.fates(&[fate]);
            assert_eq!(run(&mut card, operation, 8, &data), Ok(Ok(())), "{fate:?}");
            assert_eq!(model.hz(), FULL_HZ);
            assert!(model.questions() < 2_000, "{}", model.questions());
            if operation == Operation::Write {
                assert_eq!(model.sector(8), written[..512]);
                assert!(card.take_error().is_none_or(|it| it.count == 1));
                assert!(model.now() < us + 100_000, "{}", model.now());
            }
        }
    }
}

#[test]
fn a_write_survives_a_second_stall_when_it_is_sent_again() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    model.fates(&[Fate::Collects(8_000_000); 2]);
    assert_eq!(run(&mut card, Operation::Write, 8, &data), Ok(Ok(())));
    assert_eq!(model.hz(), FULL_HZ);
}

#[test]
fn a_sector_that_never_sends_data_fails_in_bounded_time() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    model.fates(&[Fate::Stalls; 4]);
    let result = run(&mut card, Operation::Read, 8, &data);
    assert_eq!(result, Ok(Err(Failure::Medium)));
    assert!((STALL_TIMEOUT_US..11_000_000).contains(&model.now()));
    assert_eq!(run(&mut card, Operation::Read, 16, &data), Ok(Ok(())));
}

#[test]
fn only_crc_errors_slow_the_clock_down_and_it_recovers_ever_more_cautiously() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 512)];
    let mut read = |count| {
        for _ in 0..count {
            assert_eq!(run(&mut card, Operation::Read, 0, &data), Ok(Ok(())));
        }
        model.hz()
    };
    let corrupted = Fate::Fails(EVENTS::DATA_SUM::SET.value);
    for other in [Fate::Stalls, Fate::Silent, Fate::Complains(1 << 21)] {
        model.fates(&[other, corrupted]);
        assert_eq!(read(1), FULL_HZ, "{other:?}");
    }
    for probation in [FIRST_PROBATION, 2 * FIRST_PROBATION] {
        model.fates(&[corrupted; 2]);
        assert_eq!(read(probation - 1), FULL_HZ / 2);
        assert_eq!(read(1), FULL_HZ);
    }
}

/// Polls as the kernel does, and checks that no step keeps the core for long.
pub fn reconnect(card: &mut Driver) -> bool {
    let model = *card.controller.host();
    loop {
        let before = model.now();
        let result = card.reconnect();
        assert!(model.now() - before < 5_000 && !model.line());
        match result {
            Poll::Ready(is_there) => return is_there,
            Poll::Pending => assert_eq!(card.flush(Tag(0)), Err(SubmitError::Broken(Fault::Gone))),
        }
        model.pass(10_000);
    }
}

#[test]
fn a_card_that_stays_busy_is_given_up_and_comes_back_after_a_reset() {
    for fate in [Fate::Collects(60_000_000), Fate::CollectsAfter(60_000_000)] {
        let (model, mut card) = usual(true);
        let data = [segment(model.page(70), 4096)];
        model.fates(&[fate]);
        assert_eq!(run(&mut card, Operation::Write, 8, &data), Err(Fault::Gone));
        assert!((STALL_TIMEOUT_US..13_000_000).contains(&model.now()));
        assert!(reconnect(&mut card));
        assert_eq!(run(&mut card, Operation::Write, 16, &data), Ok(Ok(())));
    }
}

#[test]
fn a_card_that_is_put_back_is_identified_again_without_the_old_requests() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    fill(&data, 7);
    model.fates(&[Fate::Removed]);
    assert_eq!(run(&mut card, Operation::Write, 8, &data), Err(Fault::Gone));
    assert!(!reconnect(&mut card) && !reconnect(&mut card));
    model.insert(Card {
        size: 4112,
        lazy: 50,
        ..USUAL
    });
    assert!(reconnect(&mut card));
    assert_eq!((card.sectors(), card.room()), (Sector(4_211_712), SLOTS));
    assert_eq!(run(&mut card, Operation::Write, 16, &data), Ok(Ok(())));
    assert_eq!((model.sector(8), model.hz()), (vec![0; 512], FULL_HZ));
}
