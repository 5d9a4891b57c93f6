//! The card's driver against a strict model.

mod cards;
mod erase;
mod model;
mod stalls;

use super::data::{BUFFER_SECTORS, MOST_SECTORS};
use super::registers::EVENTS;
use super::*;
use crate::disk::segments::segments;
use cards::{Card, Fate, USUAL};
use model::Model;
use std::vec::Vec;

type Driver = SdCard<&'static Model>;

fn open(model: &'static Model) -> Result<Driver, IdentifyError> {
    super::open(model, Some(model.window()), || model.pages(PAGES))
}

fn usual(dma: bool) -> (&'static Model, Driver) {
    let model = Model::new(Some(USUAL), dma);
    let card = open(model).unwrap();
    assert_eq!(card.has_dma(), dma);
    (model, card)
}

fn refused(card: Option<Card>) -> IdentifyError {
    open(Model::new(card, true)).map(|_| ()).unwrap_err()
}

fn segment(address: u64, bytes: u32) -> Segment {
    Segment { address, bytes }
}

fn fill(data: &[Segment], salt: u8) -> Vec<u8> {
    let mut all = Vec::new();
    for piece in data {
        for at in piece.address..piece.address + u64::from(piece.bytes) {
            let byte = (all.len() as u8).wrapping_mul(31) ^ (all.len() / 512) as u8 ^ salt;
            // SAFETY: the model's memory, to which nobody has references.
            unsafe { (at as *mut u8).write(byte) };
            all.push(byte);
        }
    }
    all
}

fn look(data: &[Segment]) -> Vec<u8> {
    let each = |piece: &Segment| piece.address..piece.address + u64::from(piece.bytes);
    // SAFETY: as above.
    data.iter()
        .flat_map(each)
        .map(|at| unsafe { (at as *const u8).read() })
        .collect()
}

/// Does one request, and gives what became of it.
fn run(
    card: &mut Driver,
    operation: Operation,
    first: u64,
    data: &[Segment],
) -> Result<Result<(), Failure>, Fault> {
    // SAFETY: the model's memory, to which nobody has references.
    unsafe { card.submit(Tag(first), operation, Sector(first), data) }.unwrap();
    card.kick();
    finish(card, Tag(first))
}

/// Polls as the kernel does, until the only request has completed.
fn finish(card: &mut Driver, expected: Tag) -> Result<Result<(), Failure>, Fault> {
    let mut ended = None;
    for _ in 0..20_000 {
        card.suppress();
        card.completions(SLOTS, |tag, outcome| {
            assert_eq!(tag, expected);
            ended = Some(outcome);
        })?;
        card.listen()?;
        let model = *card.controller.host();
        if let Some(outcome) = ended {
            // The line may be up once more, for what is left behind.
            card.completions(SLOTS, |_, _| panic!("there is no other"))?;
            assert!(!model.line() || card.step != Step::Idle, "it never falls");
            return Ok(outcome);
        }
        if !model.line() {
            let wait = card.poll_deadline().checked_sub(model.now());
            let wait = wait.filter(|&it| it < 10_000_000);
            model.pass(wait.expect("nobody would look again"));
        }
    }
    panic!("it does not end");
}

#[test]
fn cards_tell_what_they_are() {
    let (model, card) = usual(true);
    assert_eq!(card.sectors(), Sector(15_523_840));
    assert_eq!(
        (card.identity().name(), card.identity().hz),
        ("SC16G", 50_000_000)
    );
    assert_eq!((card.is_read_only(), model.hz()), (false, 50_000_000));
    for (size, sectors) in [(4112, 4_211_712), (0x3f_ffff, 1 << 32)] {
        let card = open(Model::new(Some(Card { size, ..USUAL }), true)).unwrap();
        assert_eq!(card.sectors(), Sector(sectors));
    }
    let slow = Model::new(
        Some(Card {
            fast: false,
            protected: 1,
            ..USUAL
        }),
        true,
    );
    let card = open(slow).unwrap();
    assert_eq!((slow.hz(), card.is_read_only()), (25_000_000, true));
}

#[test]
fn others_are_refused_with_the_reason() {
    assert_eq!(refused(None), IdentifyError::Absent);
    assert_eq!(
        refused(Some(Card {
            in_blocks: false,
            ..USUAL
        })),
        IdentifyError::Small
    );
    assert_eq!(
        refused(Some(Card {
            structure: 2,
            ..USUAL
        })),
        IdentifyError::Unknown
    );
    assert_eq!(
        refused(Some(Card {
            lazy: u32::MAX,
            ..USUAL
        })),
        IdentifyError::NotReady
    );
    let model = Model::new(Some(USUAL), true);
    model.capabilities(0);
    let why = open(model).map(|_| ()).unwrap_err();
    assert_eq!(why.to_string(), "its controller does not tell its clock");
}

#[test]
fn what_is_written_is_read() {
    for dma in [true, false] {
        let (model, mut card) = usual(dma);
        let page = |n| model.page(n);
        let far = model.page(1023);
        let requests: [&[Segment]; 6] = [
            &[segment(page(70), 4096)],
            &[segment(page(71), 512), segment(page(80), 4096 - 512)],
            // No whole lines; at odd addresses; where the controller does not reach.
            &[
                segment(page(72) + 4, 1020),
                segment(page(73) + 1, 3),
                segment(page(74), 513),
            ],
            &[segment(far, 4096)],
            // Longer than a command, and than the buffer.
            &[segment(page(100), (MOST_SECTORS as u32 + 3) * 512)],
            &[segment(
                page(200) + 8,
                (2 * BUFFER_SECTORS as u32 + 1) * 512,
            )],
        ];
        for (n, data) in requests.into_iter().enumerate() {
            let first = 1000 * n as u64 + 1;
            let written = fill(data, n as u8);
            assert_eq!(
                run(&mut card, Operation::Write, first, data),
                Ok(Ok(())),
                "{n}"
            );
            assert_eq!(model.sector(first), written[..512], "{n}");
            fill(data, 0x55);
            assert_eq!(
                run(&mut card, Operation::Read, first, data),
                Ok(Ok(())),
                "{n}"
            );
            assert!(look(data) == written, "request {n}, DMA {dma}");
        }
        assert_eq!(card.take_error(), None);
    }
}

#[test]
fn bytes_beside_a_request_stay() {
    let (model, mut card) = usual(true);
    let around = [segment(model.page(70), 1024)];
    let before = fill(&around, 1);
    let within = [segment(model.page(70) + 100, 512)];
    assert_eq!(run(&mut card, Operation::Read, 5, &within), Ok(Ok(())));
    let after = look(&around);
    assert_eq!(
        (&after[..100], &after[612..]),
        (&before[..100], &before[612..])
    );
    assert_eq!(after[100..612], [0; 512]);
}

#[test]
fn a_command_that_fails_is_tried_again_and_told() {
    for dma in [true, false] {
        let (model, mut card) = usual(dma);
        let data = [segment(model.page(70), 8192)];
        let wrong = Fate::Fails(EVENTS::DATA_SUM::SET.value);
        model.fates(&[wrong]);
        let written = fill(&data, 7);
        assert_eq!(run(&mut card, Operation::Write, 64, &data), Ok(Ok(())));
        assert_eq!(model.sector(79), written[15 * 512..]);
        let told = card.take_error().expect("it is told").to_string();
        assert_eq!(
            told,
            "writing sector 64 failed (a wrong checksum), tried again; 1 so far"
        );
        assert_eq!((card.take_error(), model.hz()), (None, 50_000_000));
        // The card's own complaint counts, too; then the request is given up, and the next one is not.
        model.fates(&[wrong, Fate::Complains(1 << 21), wrong]);
        let lost = run(&mut card, Operation::Read, 64, &data);
        assert_eq!(lost, Ok(Err(Failure::Medium)));
        assert!(card.take_error().is_some_and(|it| it.lost && it.count == 4));
        assert_eq!(run(&mut card, Operation::Read, 64, &data), Ok(Ok(())));
        assert_eq!(model.hz(), 25_000_000);
        assert!(look(&data) == written);
    }
}

#[test]
fn a_card_that_is_taken_out_is_not_used_any_more() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    model.fates(&[Fate::Good, Fate::Removed]);
    assert_eq!(run(&mut card, Operation::Write, 0, &data), Ok(Ok(())));
    assert_eq!(run(&mut card, Operation::Write, 8, &data), Err(Fault::Gone));
    assert!(!model.line());
    // SAFETY: nothing is done with the data.
    let refused = unsafe { card.submit(Tag(0), Operation::Read, Sector(0), &data) };
    assert_eq!(refused, Err(SubmitError::Broken(Fault::Gone)));
    assert_eq!(card.flush(Tag(0)), Err(SubmitError::Broken(Fault::Gone)));
    assert_eq!(card.listen(), Err(Fault::Gone));
}

#[test]
fn a_write_is_done_when_the_card_is_not_busy_any_more() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    model.fates(&[Fate::Busy(3)]);
    // SAFETY: the model's memory, to which nobody has references.
    unsafe { card.submit(Tag(1), Operation::Write, Sector(0), &data) }.unwrap();
    card.kick();
    let done = card.completions(0, |_, _| ());
    assert_eq!(done, Ok(0));
    assert_eq!(run(&mut card, Operation::Write, 1, &data), Ok(Ok(())));
    assert_eq!(card.flush(Tag(2)), Ok(Flush::Needless));
}

#[test]
fn a_write_counts_only_if_no_answer_reports_an_error() {
    // WP_VIOLATION, CARD_ECC_FAILED, CC_ERROR and ERROR.
    for bits in [1 << 26, 1 << 21, 1 << 20, 1 << 19] {
        let fates = [
            Fate::Refuses(bits),
            Fate::Loses { bits, busy: 0 },
            Fate::Loses { bits, busy: 5 },
        ];
        for (fate, dma) in fates.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let (model, mut card) = usual(dma);
            let data = [segment(model.page(70), 4096)];
            let written = fill(&data, 7);
            model.fates(&[fate; 3]);
            let lost = run(&mut card, Operation::Write, 64, &data);
            assert_eq!(lost, Ok(Err(Failure::Medium)), "{fate:?}");
            assert_eq!(model.sector(64), [0; 512]);
            model.fates(&[fate]);
            assert_eq!(run(&mut card, Operation::Write, 64, &data), Ok(Ok(())));
            assert_eq!(model.sector(64), written[..512], "{fate:?}");
            assert!(
                card.take_error()
                    .is_some_and(|it| !it.lost && it.count == 4)
            );
        }
    }
}

#[test]
fn the_controller_gives_up_on_a_stalled_transfer_within_seconds() {
    // The Pi's timeout clock of 50 kHz, and one of 52 MHz.
    for capabilities in [0x45ee_6432, 0x45ee_64b4] {
        let model = Model::new(Some(USUAL), true);
        model.capabilities(capabilities);
        let mut card = open(model).unwrap();
        let data = [segment(model.page(70), 4096)];
        model.fates(&[Fate::Stalls]);
        let begun = model.now();
        assert_eq!(run(&mut card, Operation::Write, 0, &data), Ok(Ok(())));
        let waited = model.now() - begun;
        assert!((2_000_000..4_000_000).contains(&waited), "{waited} us");
    }
}

#[test]
fn a_lone_write_without_an_interrupt_is_retried_when_the_driver_asks_for_a_look() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    let written = fill(&data, 7);
    model.fates(&[Fate::Silent]);
    // SAFETY: the model's memory, to which nobody has references.
    unsafe { card.submit(Tag(1), Operation::Write, Sector(0), &data) }.unwrap();
    card.kick();
    assert!(!model.line());
    model.pass(card.poll_deadline() - model.now());
    assert!(model.now() < 10_000_000);
    assert_eq!(card.completions(SLOTS, |_, _| ()), Ok(0));
    // From here on interrupts lead the way again.
    assert_eq!((card.listen(), model.line()), (Ok(false), true));
    assert_eq!(
        card.completions(SLOTS, |_, outcome| assert_eq!(outcome, Ok(()))),
        Ok(1)
    );
    assert_eq!(model.sector(0), written[..512]);
    let told = card.take_error().expect("it is reported").to_string();
    assert!(told.contains("(no data in time), tried again"), "{told}");
}

#[test]
fn a_controller_that_says_nothing_is_reset() {
    for dma in [true, false] {
        let (model, mut card) = usual(dma);
        let data = [segment(model.page(70), 4096)];
        model.fates(&[Fate::Silent]);
        assert_eq!(run(&mut card, Operation::Read, 0, &data), Ok(Ok(())));
        assert!(card.take_error().is_some());
        assert_eq!(card.poll_deadline(), u64::MAX);
    }
}

#[test]
fn a_transfer_that_is_done_late_is_done() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    model.fates(&[Fate::Late]);
    assert_eq!(run(&mut card, Operation::Write, 0, &data), Ok(Ok(())));
    assert_eq!(card.take_error(), None);
}

#[test]
fn a_card_may_complain_of_its_own_end() {
    let (model, mut card) = usual(true);
    let data = [segment(model.page(70), 4096)];
    let last = card.sectors().0 - 8;
    model.fates(&[Fate::Complains(1 << 31)]);
    assert_eq!(run(&mut card, Operation::Read, last, &data), Ok(Ok(())));
    model.fates(&[Fate::Complains(1 << 31)]);
    assert_eq!(run(&mut card, Operation::Write, last, &data), Ok(Ok(())));
    assert_eq!(card.take_error(), None);
    // SAFETY: it is not taken.
    let beyond = unsafe { card.submit(Tag(0), Operation::Read, Sector(last + 1), &data) };
    assert_eq!(beyond, Err(SubmitError::Beyond));
}

#[test]
fn pieces_are_parts_of_segments() {
    let data = [segment(100, 10), segment(200, 20), segment(300, 5)];
    let parts = |skip, bytes| segments(&data, skip, bytes).collect::<Vec<_>>();
    assert_eq!(parts(0, 35), data);
    assert_eq!(parts(5, 10), [segment(105, 5), segment(200, 5)]);
    assert_eq!(parts(30, 5), [segment(300, 5)]);
}
