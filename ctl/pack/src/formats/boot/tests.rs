//! The disks are made by `sfdisk`, mtools and `xorriso`, in the layouts that distributions use.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use super::*;

/// `fat SECTORS OPTIONS FILE...` writes the file system `fat`, and `disk LABEL TYPE` puts it into a second partition.
const FUNCTIONS: &str = r#"
PATH=$PATH:/usr/sbin:/sbin
fat() {
    mformat -C -i fat -T "$1" -h 1 -s 32 $2; shift 2
    for file; do mkdir -p "tree/$(dirname "$file")"; echo x >"tree/$file"; done
    mcopy -s -i fat tree/* ::
}
disk() {
    truncate -s 48M disk
    printf 'label: %s\n2048,2048\n4096,,%s\n' "$1" "$2" | sfdisk -q --no-reread --no-tell-kernel disk
    dd if=fat of=disk bs=1M seek=2 conv=notrunc,sparse
}
patch() { printf "$2" | dd of=disk bs=1 seek="$1" conv=notrunc; }
"#;

fn make(script: &str) -> (tempfile::TempDir, DiskImage) {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new("sh")
        .args(["-ec", &format!("{FUNCTIONS}{script}")])
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    let image = DiskImage::open(&folder.path().join("disk")).unwrap();
    (folder, image)
}

#[test]
fn disks_are_told_apart() {
    let entry = |path: &str| Loader::NeedsEntry(path.into());
    for (script, expected) in [
        (
            "fat 81920 -F EFI/BOOT/BOOTAA64.EFI EFI/BOOT/BOOTX64.EFI; disk gpt U",
            Loader::Default,
        ),
        (
            "fat 1024 '' efi/boot/bootaa64.efi; disk gpt L",
            Loader::Default,
        ),
        // NetBSD, OpenBSD and Fedora also carry the Pi's firmware.
        (
            "fat 32768 '-c 1' config.txt start4.elf EFI/BOOT/bootaa64.efi; disk dos c",
            Loader::Default,
        ),
        (
            "fat 2880 '' EFI/BOOT/BOOTAA64.EFI; mv fat disk",
            Loader::Default,
        ),
        (
            "fat 2880 '' EFI/debian/grubaa64.efi; disk gpt U",
            entry(r"\efi\debian\grubaa64.efi"),
        ),
        (
            "fat 2880 '' EFI/almalinux/grubaa64.efi EFI/almalinux/shimaa64.efi; disk gpt U",
            entry(r"\efi\almalinux\shimaa64.efi"),
        ),
        (
            "fat 2880 '' EFI/systemd/systemd-bootaa64.efi; disk gpt U",
            entry(r"\efi\systemd\systemd-bootaa64.efi"),
        ),
        (
            "fat 2880 '' EFI/BOOT/BOOTX64.EFI EFI/freebsd/loader.efi; disk gpt U",
            Loader::Foreign(X86),
        ),
        (": >fat; disk dos 83; patch 384 GRUB", Loader::Foreign(X86)),
        (
            "fat 81920 -F config.txt kernel8.img; disk dos c",
            Loader::RaspberryPi,
        ),
        (": >fat; disk gpt L", Loader::Missing),
        ("echo short >disk", Loader::Missing),
        ("fat 2880 '' startup.nsh; disk gpt U", Loader::Unknown),
        (": >fat; disk dos 5", Loader::Unknown),
        (": >fat; disk gpt L; patch 512 damaged", Loader::Unknown),
        (
            ": >fat; disk gpt L; patch 512 moved; patch 4096 'EFI PART'",
            Loader::LargeSectors,
        ),
    ] {
        let inspection = inspect(&mut make(script).1);
        assert_eq!(
            (inspection.loader, inspection.is_iso),
            (expected, false),
            "{script}"
        );
    }
}

#[test]
fn directories_are_followed_over_several_clusters() {
    for format in ["2880 '-c 1'", "32768 '-c 1'", "81920 '-F -c 1'"] {
        let script = format!(
            "fat {format} $(seq -f EFI/BOOT/a-long-name-%g 16); mcopy -i fat tree/EFI/BOOT/*16 ::EFI/BOOT/BOOTAA64.EFI"
        );
        assert_eq!(
            inspect(&mut make(&(script + "; mv fat disk")).1).loader,
            Loader::Default,
            "{format}"
        );
    }
}

#[test]
fn isos_are_told_apart() {
    for (loader, options, expected) in [
        ("BOOTAA64", "-e fat -no-emul-boot", Loader::Default),
        (
            "BOOTAA64",
            "-b bios -no-emul-boot -eltorito-alt-boot -e fat -no-emul-boot",
            Loader::Default,
        ),
        ("BOOTAA64", "-append_partition 2 0xef fat", Loader::Default),
        ("BOOTX64", "-e fat -no-emul-boot", Loader::Foreign(X86)),
        ("BOOTAA64", "-b bios -no-emul-boot", Loader::Foreign(X86)),
        ("BOOTAA64", "", Loader::Missing),
    ] {
        let script = format!(
            "fat 2880 '' EFI/BOOT/{loader}.EFI; seq 999 >bios; xorriso -as mkisofs -o disk {options} fat bios"
        );
        let inspection = inspect(&mut make(&script).1);
        assert_eq!(
            (inspection.loader, inspection.is_iso),
            (expected, true),
            "{options}"
        );
    }
}

#[test]
fn endless_tables_end_the_inspection() {
    let (_folder, mut image) = make(r": >fat; disk gpt U; patch 592 '\377\377\377\377\0\0\0\0'");
    assert_eq!(inspect(&mut image).loader, Loader::Unknown);

    // The root directory's only cluster is full, and is made its own successor.
    let (_folder, mut image) = make("fat 81920 '-F -c 1 -R 32' $(seq 16); mv fat disk");
    assert_eq!(inspect(&mut image).loader, Loader::Missing);
    let file = fs::File::options().write(true).open(&image.path).unwrap();
    file.write_all_at(&2u32.to_le_bytes(), 32 * 512 + 2 * 4)
        .unwrap();
    assert_eq!(inspect(&mut image).loader, Loader::Unknown);
}

/// Debian 12's and 13's EDK2 start GRUB from exactly these bytes.
#[test]
fn the_variable_store_is_one_that_firmware_accepts() {
    let digest = crate::digest(&variable_store(r"\efi\debian\grubaa64.efi"));
    assert_eq!(digest.0[..8], 0x2808_ff13_a823_0311_u64.to_be_bytes());
}

#[test]
fn a_truncated_partition_is_named_and_a_missing_backup_table_is_not() {
    for (table, size, is_truncated) in [
        ("gpt U", "9000000", true),
        ("dos ef", "-512", true),
        ("gpt U", "-16896", false),
        ("dos ef", "48M", false),
    ] {
        let script =
            format!("fat 2880 '' EFI/BOOT/BOOTAA64.EFI; disk {table}; truncate -s {size} disk");
        assert_eq!(
            require_whole(make(&script).1.into_content()).is_err(),
            is_truncated,
            "{script}"
        );
    }
}
