//! What older boards would get wrong is written in a version that they refuse.

use super::*;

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
