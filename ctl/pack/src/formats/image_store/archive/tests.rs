//! The archives are made by `tar` and `zip`, as publishers make them.

use std::fs;

use proptest::prelude::*;

use super::super::tests::{Counter, Rig};
use super::super::{ImageError, ImageSource};
use crate::formats::boot;

/// A folder with the partitioned, sparse image `disk`, and a `README`.
fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.disk[510..512].copy_from_slice(b"\x55\xaa");
    // More extents than fit a tar header, or one block of a map.
    for at in (100_000..1_500_000).step_by(16_384) {
        rig.disk[at] = 1;
    }
    fs::write(rig.folder.path().join("dense"), &rig.disk).unwrap();
    rig.make("cp --sparse=always dense disk; echo hello >README");
    rig
}

/// The file `out` that a script writes, in which `zip` adds to it.
fn make(rig: &Rig, script: &str) -> ImageSource {
    let zip = r#"zip() { command zip -q out.zip "$@"; mv out.zip out; }"#;
    rig.make(&format!("{zip}; rm -f out; {script}"))
}

#[test]
fn published_archives_yield_their_disk() {
    let rig = rig();
    let sparse = "tar -S --hole-detection=raw";
    for script in [
        "tar -cf out README disk",
        "tar -cJf out disk README",
        "tar -cjf out disk",
        "tar --zstd -cf out disk",
        &format!("{sparse} --format=oldgnu -czf out disk"),
        &format!("{sparse} --format=posix -cf out README disk"),
        &format!("{sparse} --format=posix --sparse-version=0.0 -cf out disk README"),
        &format!("{sparse} --format=posix --sparse-version=0.1 -cf out disk README"),
        "n=$(printf %0200d 0); mkdir $n; cp disk $n; ln -s disk $n/latest; tar -cf out $n",
        "zip README disk",
        "zip -0 disk README",
        "zip -fz disk",
        "zip -Z bzip2 disk",
        "command zip -q - - <disk | cat >out",
        r"mkdir __MACOSX; printf '\0\5\26\7' >__MACOSX/._disk; zip -r disk __MACOSX",
        "xz -k disk; zip disk.xz",
        "qemu-img convert -O qcow2 disk a.qcow2; zip a.qcow2",
        "qemu-img convert -O vpc -o force_size disk a.vhd; zip a.vhd",
        "qemu-img convert -O vmdk -o subformat=streamOptimized disk a.vmdk; echo '<?xml' >a.ovf; sha256sum a.vmdk >a.mf
         tar --format=ustar -cf out a.ovf a.vmdk a.mf",
        "gzip a.vmdk; tar -cf out a.ovf a.vmdk.gz",
    ] {
        let read = rig.read(&make(&rig, script));
        assert!(read.expect(script) == rig.disk, "{script}");
    }
    assert_eq!(rig.stored_files(), 0);
}

#[test]
fn deflate64_is_read() {
    let rig = rig();
    // The two kinds of deflate differ only in their longest matches, of which text this short has none.
    let source = make(
        &rig,
        "(seq 999 | head -c 510; printf '\\125\\252') >disk; zip disk",
    );
    let mut bytes = fs::read(source.to_string()).unwrap();
    let central = bytes
        .windows(4)
        .rposition(|it| it == b"PK\x01\x02")
        .unwrap();
    for method in [8, central + 10] {
        assert_eq!(std::mem::replace(&mut bytes[method], 9), 8);
    }
    fs::write(source.to_string(), bytes).unwrap();
    assert_eq!(
        rig.read(&source).unwrap(),
        fs::read(rig.folder.path().join("disk")).unwrap()
    );
}

#[test]
fn names_of_members_lead_nowhere() {
    let rig = rig();
    let target = rig.folder.path().join("escaped");
    for name in [target.to_str().unwrap(), "../escaped"] {
        let script = format!("tar -P --transform 's,.*,{name},' -cf out disk README");
        assert!(rig.read(&make(&rig, &script)).unwrap() == rig.disk);
    }
    assert!(!target.exists() && rig.stored_files() == 0);
}

#[test]
fn any_other_archive_stays_as_it_is_and_does_not_boot() {
    let rig = rig();
    for (script, expected) in [
        ("tar -czf out README", "without a boot disk"),
        ("ln -s $PWD/disk link; zip -y link", "without a boot disk"),
        (
            "(printf hsqs; seq 999) >root.squashfs; zip root.squashfs",
            "without a boot disk",
        ),
        ("zip disk dense", "with several disks"),
        (
            ": >a.ovf; tar -cf out a.ovf disk dense",
            "with several disks",
        ),
        ("truncate -s 4M big; tar -czf out disk big", "with too much"),
        ("truncate -s 9G big; tar -Scf out big disk", "with too much"),
        (
            "mkdir many; (cd many; touch $(seq 300)); zip -r disk many",
            "with too much",
        ),
        ("zip -P secret disk", "is encrypted"),
        ("zip disk; truncate -s -30 out", "damaged or cut short"),
        (
            "tar -cf out disk; truncate -s 4M out",
            "like an exported volume",
        ),
    ] {
        let source = make(&rig, script);
        let mut image = rig.store().open(&source, None, &()).expect(script);
        let mut bytes = vec![0; image.length() as usize];
        image.read_at(&mut bytes, 0).unwrap();
        assert!(bytes == fs::read(source.to_string()).unwrap(), "{script}");
        let refusal = format!("{:?}", boot::inspect(&mut image).refusal());
        for text in [image.note().unwrap(), &refusal] {
            assert!(text.contains(expected), "{script}: {text}");
        }
    }
    let archive = make(&rig, "zip disk");
    let stored = fs::read(archive.to_string()).unwrap();
    assert!(rig.read(&archive.into_raw()).unwrap() == stored);
}

#[test]
fn a_header_cannot_take_much_memory() {
    let rig = rig();
    let mut archive = tar::Builder::new(Vec::new());
    let (name, mut header) = ("n".repeat(3 << 20), tar::Header::new_gnu());
    header.set_size(rig.disk.len() as u64);
    archive.append_data(&mut header, name, &*rig.disk).unwrap();
    let path = rig.folder.path().join("out");
    fs::write(&path, archive.into_inner().unwrap()).unwrap();
    let image = rig.store().open(&(&path).into(), None, &()).unwrap();
    assert!(image.note().unwrap().contains("unusual way"));
}

#[test]
fn a_disk_that_is_cut_short_or_names_another_file_is_refused() {
    let rig = rig();
    for (script, expected) in [
        ("tar -cf out disk; truncate -s 2000000 out", "cut short"),
        ("tar -czf out disk; truncate -s -4 out", "cut short"),
        (
            "tar -S --hole-detection=raw --format=posix -cf out disk; truncate -s -20000 out",
            "cut short",
        ),
        (
            "qemu-img create -f qcow2 -F raw -b $PWD/disk top; zip top",
            "over another file",
        ),
    ] {
        rig.assert_refused(&make(&rig, script), expected);
    }
}

#[test]
fn a_disk_that_is_too_large_is_refused_before_it_is_written() {
    let rig = rig();
    for script in [
        "zip disk",
        "tar -czf out disk",
        "truncate -s 1T disk; tar -Scf out disk",
        "tar -S --format=posix -cf out disk",
    ] {
        let (source, counter) = (make(&rig, script), Counter::default());
        let opened = rig.store().open(&source, Some(2 << 20), &counter);
        assert!(matches!(opened, Err(ImageError::NoSpace(_))), "{script}");
        assert_eq!(counter.reports.into_inner(), 0, "{script}");
    }
}

#[test]
fn unpacking_can_be_cancelled() {
    let rig = rig();
    for script in ["zip disk", "tar -czf out disk"] {
        let impatient = Counter {
            limit: Some(1),
            ..Counter::default()
        };
        let opened = rig.store().open(&make(&rig, script), None, &impatient);
        assert!(matches!(opened, Err(ImageError::Cancelled)), "{script}");
    }
}

/// A plain tar archive has no checksum of its data, so there the damage must only be survived.
#[test]
fn damage_never_yields_another_disk() {
    let rig = rig();
    rig.make("head -c 600 dense >disk; truncate -s 20K disk; echo end >>disk");
    let disk = fs::read(rig.folder.path().join("disk")).unwrap();
    for (script, has_checksum) in [
        ("zip README disk", true),
        ("zip -fz disk", true),
        ("tar -czf out README disk", true),
        ("tar -b1 -S --hole-detection=raw -cf out disk", false),
        (
            "tar -b1 -S --hole-detection=raw --format=posix -cf out disk",
            false,
        ),
    ] {
        let source = make(&rig, script);
        let intact = fs::read(source.to_string()).unwrap();
        // Without its first bytes, a file is taken for a raw disk.
        let changes = prop::collection::vec((6..intact.len(), any::<u8>()), 1..4);
        proptest!(|(changes in changes)| {
            let mut bytes = intact.clone();
            for (at, byte) in changes {
                bytes[at] = byte;
            }
            fs::write(source.to_string(), &bytes).unwrap();
            if let (Ok(read), true) = (rig.read(&source), has_checksum) {
                prop_assert!(read == disk || read == bytes, "{}", script);
            }
        });
    }
}
