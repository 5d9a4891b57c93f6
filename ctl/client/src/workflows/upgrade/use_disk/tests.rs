//! What a change of disk refuses, advises and gives up.

use super::*;
use crate::testing::{ALPHA, BETA, Scene};

fn attached(card: DiskUse, usb: DiskUse) -> AttachedDisks {
    let disk = |name: &str, role| AttachedDisk {
        belongs_to: None,
        name: name.into(),
        model: String::new(),
        serial: String::new(),
        bytes: 1 << 30,
        boot: name == CARD,
        discard: false,
        role,
        contents: String::new(),
        fingerprint: 0,
    };
    AttachedDisks {
        board: "alpha".into(),
        disks: vec![disk(CARD, card), disk("usb1", usb)],
        needed_bytes: None,
        usb_error: None,
        notes: Vec::new(),
    }
}

/// Asks for an empty pool on the USB disk.
fn empty(list: &AttachedDisks, erase: bool) -> Result<PoolSource, String> {
    let request = UseDiskRequest {
        board: "alpha".into(),
        disk: "usb1".into(),
        mode: UseDiskMode::Empty,
        erase,
        discard: None,
    };
    choose_source(&request, list, &list.disks[1]).map_err(String::from)
}

#[test]
fn volumes_are_destroyed_only_with_erase() {
    for role in [DiskUse::Own, DiskUse::Pool, DiskUse::Extents] {
        let list = attached(DiskUse::Leftover, role);
        assert!(empty(&list, false).unwrap_err().contains("--erase"));
        assert_eq!(empty(&list, true), Ok(PoolSource::Empty));
    }
}

#[test]
fn a_guest_is_named_if_no_other_copy_is_in_sync() {
    let mut scene = Scene::new();
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    assert!(sole_copies(&scene.0, ALPHA).is_empty());
    scene.in_sync(&[ALPHA]);
    assert!(sole_copies(&scene.0, BETA).is_empty());
    assert_eq!(
        sole_copies(&scene.0, ALPHA),
        ["web loses the only current copy of volume data"]
    );
}

#[test]
fn a_disk_whose_pool_does_not_open_can_be_given_up() {
    let list = attached(DiskUse::Leftover, DiskUse::Own);
    let advice = |index: usize| list.advise(&list.disks[index]).unwrap();
    assert!(advice(0).contains("alpha card --empty"));
    assert!(advice(1).contains("--empty --erase"));
}

#[test]
fn a_failed_card_is_replaced_before_a_disk_is_adopted() {
    for card in [DiskUse::Own, DiskUse::Unusable] {
        let list = attached(card, DiskUse::Blank);
        assert_eq!(list.advise(&list.disks[1]), None);
        assert!(empty(&list, false).unwrap_err().contains("--adopt"));
    }
}

#[test]
fn harmless_advice_comes_first() {
    for (usb, expected) in [
        (
            DiskUse::Own,
            ["no command is needed", "usb1` restarts", "card --empty"],
        ),
        (
            DiskUse::Pool,
            ["Plug it in", "may be outdated", "card --empty"],
        ),
        (
            DiskUse::Blank,
            ["Plug it in", "card --empty", "usb1 --empty"],
        ),
    ] {
        let advice = attached(DiskUse::Leftover, usb).advice();
        assert_eq!(advice.len(), expected.len(), "{advice:?}");
        for (note, part) in advice.iter().zip(expected) {
            assert!(note.contains(part), "{note}");
        }
    }
    assert!(
        attached(DiskUse::Leftover, DiskUse::InUse)
            .advice()
            .is_empty()
    );
}
