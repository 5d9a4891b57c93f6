//! What older boards would get wrong is written in a version that they refuse.

use super::*;
use crate::state::types::{CheckProbe, GuestCheck, GuestPolicy};

#[test]
fn guests_that_stay_or_are_protected_are_another_version_for_older_boards() {
    let written = |stays: &[bool], rules: bool| {
        let guest = |(at, stay): (usize, &bool)| {
            let mac = Mac::new([2, 0, 0, 0, 0, at as u8]).unwrap();
            let mut nic = Nic::from(mac);
            nic.rules.any = rules;
            Guest {
                stay: *stay,
                nics: [nic].into_iter().collect(),
                ..plain_guest(&format!("guest{at}"))
            }
        };
        let guests: Vec<_> = stays.iter().enumerate().map(guest).collect();
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        let bytes = encode(summary(0), &[board("a")], &[], &guests, &mut buffer).unwrap();
        let read: Vec<_> = ManifestView::parse(bytes).unwrap().guests().collect();
        assert_eq!(read, guests);
        bytes.to_vec()
    };
    let plain = written(&[false, false], false);
    assert_eq!(plain[8], 3);
    assert_eq!(written(&[false, false], true)[8], 5);
    assert_eq!(written(&[true, false], true)[8], 6);
    let staying = written(&[false, true], false);
    assert_eq!((staying[8], staying.last()), (6, Some(&0b10)));
    assert_eq!(staying[HEAD_BYTES..staying.len() - 1], plain[HEAD_BYTES..]);

    // A third guest's, nobody's, none said, and as if boards of old could read it.
    let forged = |version: u8, last: &[u8]| {
        let records = [&plain[HEAD_BYTES..], last].concat();
        let mut bytes = seal(&records);
        bytes[8] = version;
        ManifestView::parse(&bytes).map(|_| ())
    };
    assert_eq!(forged(6, &[0b11]), Ok(()));
    // Protected: nobody, one in both ways, a third guest, and a set too few.
    assert_eq!(forged(7, &[0, 1, 2]), Ok(()));
    for last in [&[1, 0, 0][..], &[0, 1, 1], &[0, 0, 4], &[0, 1]] {
        assert_eq!(forged(7, last), Err(ManifestError::Trailing), "{last:?}");
    }
    for (version, last) in [(6, &[0b100][..]), (6, &[0]), (6, &[]), (3, &[1]), (5, &[1])] {
        let found = forged(version, last);
        assert_eq!(found, Err(ManifestError::Trailing), "{version}, {last:?}");
    }
}

#[test]
fn policies_are_version_9_and_their_ranges_are_checked() {
    let written = |rejoin_grace_ms, failover_delay_ms| {
        let check = Some(GuestCheck::new(CheckProbe::Tcp { port: 22 }));
        let policies = Policies {
            is_cluster_of_one: false,
            rejoin_grace_ms,
            guests: &[GuestPolicy {
                failover_delay_ms,
                check,
            }],
        };
        let workload = Workload {
            guests: &[plain_guest("a"), plain_guest("b")],
            ..Workload::default()
        };
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        encode_with_policies(
            summary(0),
            &[board("a")],
            &[],
            workload,
            policies,
            &mut buffer,
        )
        .unwrap()
        .to_vec()
    };
    let bytes = written(5, 7);
    assert_eq!(bytes[8], 9);
    assert!(bytes.ends_with(&[
        5, 0, 0, 0, 0, 7, 0, 0, 0, 1, 1, 22, 0, 120, 0, 10, 0, 3, 0, 0, 0, 0, 0
    ]));
    let view = ManifestView::parse(&bytes).unwrap();
    assert_eq!(view.rejoin_grace_ms(), 5);
    assert!(view.policies().map(|it| it.failover_delay_ms).eq([7, 0]));
    for wrong in [written(600_001, 0), written(0, 600_001)] {
        assert_eq!(
            ManifestView::parse(&wrong).err(),
            Some(ManifestError::Record { index: 3 })
        );
    }
}
