use super::*;
use std::alloc::{Layout, alloc_zeroed};
use std::vec;
use std::vec::Vec;

/// Three blocks, deliberately out of order.
fn memory() -> GuestMemory {
    let layout = Layout::from_size_align(3 * BLOCK_2M as usize, BLOCK_2M as usize).unwrap();
    // SAFETY: the layout is not empty.
    let base = unsafe { alloc_zeroed(layout) } as u64;
    let blocks = [2, 0, 1].map(|n| Pa(base + n * BLOCK_2M));
    // SAFETY: the memory was just allocated for this value and is never freed.
    unsafe { GuestMemory::new(Ipa(0x4000_0000), Box::new(blocks)) }
}

#[test]
fn bytes_cross_blocks() {
    let m = memory();
    let text: Vec<u8> = (0..200u8).collect();
    let at = Ipa(m.base().0 + BLOCK_2M - 100);
    m.write(at, &text).unwrap();
    let mut back = vec![0; 200];
    m.read(at, &mut back).unwrap();
    assert_eq!(back, text);
    let mut first = [0];
    m.read(Ipa(m.base().0 + BLOCK_2M), &mut first).unwrap();
    assert_eq!(first, [100]);
}

#[test]
fn outside_is_refused() {
    let m = memory();
    let end = Ipa(m.base().0 + m.size());
    for (ipa, length) in [
        (Ipa(0), 1),
        (Ipa(m.base().0 - 1), 2),
        (end, 1),
        (Ipa(end.0 - 1), 2),
        (Ipa(u64::MAX), 2),
    ] {
        assert_eq!(m.read(ipa, &mut vec![0; length]), Err(OutOfRange));
        assert_eq!(m.write(ipa, &vec![0; length]), Err(OutOfRange));
        assert_eq!(m.copy_to(ipa, &m, m.base(), length), Err(OutOfRange));
        assert_eq!(m.copy_to(m.base(), &m, ipa, length), Err(OutOfRange));
        assert!(!m.contains(ipa, length as u64));
    }
    assert_eq!(m.write(end, &[]), Ok(()));
    assert!(!m.contains(m.base(), u64::MAX));
}

#[test]
fn words_are_little_endian_aligned_and_inside() {
    let m = memory();
    let at = Ipa(m.base().0 + BLOCK_2M - 8);
    m.store_u64(at, 0x0807_0605_0403_0201).unwrap();
    let mut bytes = [0; 8];
    m.read(at, &mut bytes).unwrap();
    assert_eq!(bytes, [1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(m.load_u16(Ipa(at.0 + 6)), Ok(0x0807));
    assert_eq!(m.load_u16_acquire(Ipa(at.0 + 4)), Ok(0x0605));
    assert_eq!(m.load_u32(Ipa(at.0 + 4)), Ok(0x0807_0605));
    m.store_u16_release(Ipa(at.0 + 8), 0xbeef).unwrap();
    assert_eq!(m.load_u64(Ipa(at.0 + 8)), Ok(0xbeef));
    for outside in [
        at.0 + 1,
        at.0 + 4,
        m.base().0 - 8,
        m.base().0 + m.size(),
        u64::MAX - 7,
        0,
    ] {
        assert_eq!(m.load_u64(Ipa(outside)), Err(OutOfRange));
        assert_eq!(m.store_u64(Ipa(outside), 1), Err(OutOfRange));
    }
}

#[test]
fn pairs_and_windows_lie_in_one_block() {
    let m = memory();
    let border = m.base().0 + BLOCK_2M;
    m.write(Ipa(border), &[1; 24]).unwrap();
    let pairs = m.window::<16>(Ipa(border), 24).unwrap();
    for (offset, good) in [
        (0, true),
        (8, true),
        (12, false),
        (16, false),
        (u64::MAX - 7, false),
    ] {
        let expected = if good {
            Ok([0x0101_0101_0101_0101; 2])
        } else {
            Err(OutOfRange)
        };
        assert_eq!(pairs.load_u64_pair(offset), expected);
    }
    assert!(m.window::<16>(Ipa(border + 8), 16).is_none());
    for (at, length) in [
        (border - 4, 5),
        (border - 2, 2),
        (m.base().0 - 4, 4),
        (m.base().0 + m.size(), 4),
        (border, u64::MAX),
        (u64::MAX - 3, 4),
    ] {
        assert!(m.window::<4>(Ipa(at), length).is_none(), "{at:x}");
    }
    let window = m.window(Ipa(border - 12), 12).unwrap();
    window.store_u32_pair(0, [1, 2]).unwrap();
    window.store_u32_pair(4, [3, 4]).unwrap();
    window.store_u16_release(2, 5).unwrap();
    for (offset, good) in [(8, false), (5, false), (u64::MAX, false), (4, true)] {
        assert_eq!(window.store_u32_pair(offset, [3, 4]).is_ok(), good);
    }
    for (offset, good) in [(12, false), (1, false), (u64::MAX - 1, false), (10, true)] {
        assert_eq!(window.store_u16_release(offset, 0).is_ok(), good);
    }
    let words = [0, 4, 8].map(|n| m.load_u32(Ipa(border - 12 + n)).unwrap());
    assert_eq!(words, [0x5_0001, 3, 4]);
    assert!(
        m.window(Ipa(border), 2)
            .unwrap()
            .store_u32_pair(0, [0; 2])
            .is_err()
    );
}

#[test]
fn guests_copy_to_one_another_across_blocks() {
    let (a, b) = (memory(), memory());
    let text: Vec<u8> = (0..1500).map(|n| n as u8).collect();
    // The borders of blocks lie at different places of source and target.
    let from = Ipa(a.base().0 + BLOCK_2M - 700);
    let to = Ipa(b.base().0 + 2 * BLOCK_2M - 300);
    a.write(from, &text).unwrap();
    a.copy_to(from, &b, to, text.len()).unwrap();
    let mut back = vec![0; text.len()];
    b.read(to, &mut back).unwrap();
    assert_eq!(back, text);
}

fn dirty_pages(m: &GuestMemory) -> Vec<u64> {
    m.dirty()
        .take(0..m.dirty().words())
        .flat_map(|(word, bits)| {
            (0..64)
                .filter(move |bit| bits >> bit & 1 != 0)
                .map(move |bit| word as u64 * 64 + bit)
        })
        .collect()
}

#[test]
fn the_log_has_what_was_written_while_it_was_on() {
    let m = memory();
    let page = |n: u64| Ipa(m.base().0 + n * 4096);
    m.write(page(1), &[1]).unwrap();
    assert_eq!(dirty_pages(&m), []);
    m.dirty().set_on(true);
    m.write(Ipa(page(6).0 - 1), &[1; 2]).unwrap();
    m.write(page(9), &[]).unwrap();
    m.store_u16(page(64), 1).unwrap();
    m.copy_to(page(1), &m, page(600), 1).unwrap();
    m.mark_written(page(1535), 4096).unwrap();
    let window = m.window(Ipa(page(9).0 - 16), 4096).unwrap();
    window.store_u32_pair(12, [1, 1]).unwrap();
    window.store_u16_release(48, 1).unwrap();
    m.read(page(20), &mut [0; 4096]).unwrap();
    assert_eq!(m.load_u16(page(21)), Ok(0));
    assert_eq!(m.store_u16(Ipa(page(1536).0), 0), Err(OutOfRange));
    assert_eq!(dirty_pages(&m), [5, 6, 8, 9, 64, 600, 1535]);
    assert_eq!(dirty_pages(&m), []);
    m.store_u64(page(70), 1).unwrap();
    m.dirty().set_on(false);
    m.store_u64(page(71), 1).unwrap();
    // What was logged stays when logging ends; a part can be taken alone.
    assert_eq!(m.dirty().take(0..1).count(), 0);
    assert_eq!(m.dirty().take(1..2).collect::<Vec<_>>(), [(1, 1 << 6)]);
    m.dirty().set_on(true);
    m.store_u64(page(70), 1).unwrap();
    m.dirty().clear();
    assert_eq!(dirty_pages(&m), []);
}

/// Blocks full of what somebody left there, cleared when they are touched.
fn used_memory() -> GuestMemory {
    unsafe fn clear(at: *mut u8, length: usize) {
        // SAFETY: the caller's.
        unsafe { at.write_bytes(0, length) }
    }
    let old = memory();
    old.write(old.base(), &vec![0xa5; old.size() as usize])
        .unwrap();
    let blocks = old.blocks().iter();
    // SAFETY: they are never freed, and the old value is not used any more.
    unsafe { GuestMemory::untouched(old.base(), blocks.collect(), clear) }
}

#[test]
fn memory_is_clear_however_it_is_touched_first() {
    let base = 0x4000_0000;
    let ways: [fn(&GuestMemory) -> u64; 6] = [
        |m| m.load_u64(Ipa(0x4000_1000)).unwrap(),
        |m| {
            let mut bytes = [1; 8];
            m.read(Ipa(0x4000_1003), &mut bytes).unwrap();
            u64::from_le_bytes(bytes)
        },
        |m| {
            let pair = m
                .window::<16>(Ipa(0x4000_1000), 16)
                .unwrap()
                .load_u64_pair(0);
            pair.unwrap()[1]
        },
        |m| {
            let (at, _) = m.physical(Ipa(0x4000_1000), 8).unwrap();
            // SAFETY: the memory is there, and nobody writes to it.
            unsafe { (at.0 as *const u64).read() }
        },
        |m| {
            m.copy_to(Ipa(0x4000_1000), m, Ipa(0x4020_0000), 8).unwrap();
            m.load_u64(Ipa(0x4020_0000)).unwrap()
        },
        |m| {
            m.store_u16(Ipa(0x4000_1000), 0).unwrap();
            m.load_u64(Ipa(0x4000_1000)).unwrap()
        },
    ];
    for way in ways {
        let m = used_memory();
        let page = Ipa(base + PAGE_SIZE);
        assert!(m.is_untouched(page));
        assert_eq!(way(&m), 0);
        // Nothing else was cleared for it.
        assert!(!m.is_untouched(page) && m.is_untouched(Ipa(base + 2 * PAGE_SIZE)));
        assert_eq!(m.is_zero(Ipa(base), BLOCK_2M as usize), Ok(true));
    }
}

#[test]
fn to_look_for_zeros_touches_nothing() {
    let m = used_memory();
    assert_eq!(m.is_zero(m.base(), BLOCK_2M as usize), Ok(true));
    assert!(m.is_untouched(m.base()));
}

#[test]
fn memory_is_prepared_in_parts() {
    let m = used_memory();
    let range = (Ipa(m.base().0 + BLOCK_2M - 8), 16);
    let parts = (0..).take_while(|_| !m.prepare(range.0, range.1)).count() as u64;
    assert_eq!(parts, 2 * BLOCK_2M / blocks::CLEAR_STEP);
    assert!(m.is_untouched(Ipa(m.base().0 + 2 * BLOCK_2M)));
    assert!(m.prepare(Ipa(0), 8), "no RAM");
}

#[test]
fn cores_that_touch_a_block_at_once_see_it_clear() {
    for _ in 0..20 {
        let m = used_memory();
        std::thread::scope(|scope| {
            for core in 0..4 {
                let m = &m;
                scope.spawn(move || {
                    let at = Ipa(m.base().0 + core * 8);
                    assert_eq!(m.load_u64(at), Ok(0));
                    m.store_u64(at, core + 1).unwrap();
                });
            }
        });
        let stored = (0..4).map(|core| m.load_u64(Ipa(m.base().0 + core * 8)).unwrap());
        assert!(stored.eq(1..=4));
    }
}

#[test]
fn only_what_was_touched_counts_as_written() {
    let m = used_memory();
    m.store_u64(Ipa(m.base().0 + BLOCK_2M), 1).unwrap();
    m.mark_touched();
    let words = m.dirty().words();
    assert_eq!(m.dirty().count(0..words), 1);
    while !m.prepare(m.base(), 1) {}
    m.mark_touched();
    assert_eq!(m.dirty().count(0..words / 3), BLOCK_2M / PAGE_SIZE);
    assert_eq!(m.dirty().count(0..words), BLOCK_2M / PAGE_SIZE + 1);
}

#[test]
fn what_was_written_stays_when_the_rest_is_cleared() {
    let m = used_memory();
    let at = [0, 3 * PAGE_SIZE + 8, 70 * PAGE_SIZE, BLOCK_2M - 8].map(|at| Ipa(m.base().0 + at));
    at.iter().for_each(|at| m.store_u64(*at, at.0).unwrap());
    while !m.prepare(m.base(), 1) {}
    assert!(at.iter().all(|at| m.load_u64(*at) == Ok(at.0)));
    at.iter().for_each(|at| m.store_u64(*at, 0).unwrap());
    assert_eq!(m.is_zero(m.base(), BLOCK_2M as usize), Ok(true));
}

#[test]
fn a_replaced_page_is_published_before_it_counts_as_touched() {
    let m = used_memory();
    let mut found = [0; _];
    for byte in [1, 2] {
        let mut was_untouched = None;
        let publish = |_, _| was_untouched = Some(m.is_untouched(m.page(70)));
        m.replace_page(70, &[byte; _], publish).unwrap();
        assert_eq!(was_untouched, Some(byte == 1));
        assert!(m.is_untouched(m.page(69)) && m.is_untouched(m.page(71)));
    }
    while !m.prepare(m.base(), 1) {}
    m.read_changes(70, &mut found, &mut Mask::default())
        .unwrap();
    assert_eq!(found, [2; _]);
    assert_eq!(m.is_zero(m.page(71), found.len()), Ok(true));
    let beyond = (m.size() / PAGE_SIZE) as u32;
    assert_eq!(m.replace_page(beyond, &found, |_, _| {}), Err(OutOfRange));
}
