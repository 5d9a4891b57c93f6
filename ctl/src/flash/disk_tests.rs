use std::os::unix::fs::symlink;

use super::*;

/// A system with a fixed disk `sda` that it runs from, and a card `sdb` in a reader.
struct Fake(tempfile::TempDir);

impl Fake {
    fn new() -> Self {
        let fake = Self(tempfile::tempdir().unwrap());
        fake.disk(
            "sda",
            "8:0",
            1_000_000_000,
            &[("sda1", "8:1"), ("sda2", "8:2")],
        );
        fake.disk("sdb", "8:16", 62_333_952, &[("sdb1", "8:17")]);
        fake.write("sys/devices/sdb/removable", "1\n");
        fake.write("sys/devices/sdb/device/vendor", "Generic \n");
        fake.write("sys/devices/sdb/device/model", "SD\x1b[2J Reader   \n");
        fake.write(
            "run/udev/data/b8:17",
            "S:disk/by-label/x\nE:ID_FS_TYPE=vfat\nE:ID_FS_LABEL=photos\n",
        );
        fake.mounts("22 1 8:2 / / rw,relatime shared:1 - ext4 /dev/sda2 rw\n");
        fake.write("proc/swaps", "Filename Type Size Used Priority\n");
        fake
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn device(&self, extent: &str, number: &str, sectors: u64) {
        self.write(&format!("sys/devices/{extent}/dev"), &format!("{number}\n"));
        self.write(
            &format!("sys/devices/{extent}/size"),
            &format!("{sectors}\n"),
        );
        fs::create_dir_all(self.0.path().join("sys/dev/block")).unwrap();
        let link = self.0.path().join("sys/dev/block").join(number);
        symlink(format!("../../devices/{extent}"), link).unwrap();
    }

    fn disk(&self, name: &str, number: &str, sectors: u64, partitions: &[(&str, &str)]) {
        self.device(name, number, sectors);
        for ((partition, number), at) in partitions.iter().zip(1..) {
            self.device(&format!("{name}/{partition}"), number, sectors / 2);
            self.write(
                &format!("sys/devices/{name}/{partition}/partition"),
                &format!("{at}\n"),
            );
        }
    }

    /// Has `upper` stand on `lower`.
    fn stack(&self, lower: &str, upper: &str, number: &str, alias: &str) {
        self.device(upper, number, 1000);
        self.write(&format!("sys/devices/{upper}/dm/name"), alias);
        let holders = self
            .0
            .path()
            .join("sys/devices")
            .join(lower)
            .join("holders");
        fs::create_dir_all(&holders).unwrap();
        symlink(
            self.0.path().join("sys/devices").join(upper),
            holders.join(upper),
        )
        .unwrap();
    }

    fn mounts(&self, lines: &str) {
        self.write("proc/self/mountinfo", lines);
    }

    fn card(&self, number: &str) -> Result<Disk, String> {
        System(self.0.path()).card(number, false)
    }

    #[track_caller]
    fn refuses(&self, number: &str, why: &str) {
        let said = System(self.0.path()).card(number, true).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn a_card_in_a_reader_is_shown_with_what_is_on_it() {
    let disk = Fake::new().card("8:16").unwrap();
    // What could steer the terminal is left out.
    assert_eq!(disk.to_string(), "Generic SD[2J Reader, 31.9 GB");
    assert_eq!(
        disk.partitions[0].to_string(),
        "sdb1    16.0 GB  vfat photos"
    );
}

#[test]
fn a_card_in_a_slot_is_one_and_a_chip_on_the_board_is_none() {
    let fake = Fake::new();
    fake.disk("mmcblk0", "179:0", 62_333_952, &[]);
    fake.write("sys/devices/mmcblk0/removable", "0\n");
    fake.write("sys/devices/mmcblk0/device/type", "SD\n");
    fake.write("sys/devices/mmcblk0/device/name", "SC32G\n");
    assert_eq!(fake.card("179:0").unwrap().to_string(), "SC32G, 31.9 GB");
    fake.write("sys/devices/mmcblk0/device/type", "MMC\n");
    assert!(fake.card("179:0").unwrap_err().contains("--fixed"));
    assert!(System(fake.0.path()).card("179:0", true).is_ok());
}

#[test]
fn the_systems_own_disk_is_refused_whatever_lies_between() {
    let fake = Fake::new();
    fake.refuses("8:0", "this system runs from it (/ is there)");
    // On a volume group on an encrypted partition; the file system has a number of its own.
    fake.stack("sda/sda2", "dm-0", "253:0", "luks-1\n");
    fake.stack("dm-0", "dm-1", "253:1", "group-root\n");
    fake.mounts("22 1 0:27 /@ / rw - btrfs /dev/mapper/group-root rw\n");
    fake.refuses("8:0", "this system runs from it");
    fake.mounts("22 1 253:1 / /boot rw - ext4 /dev/dm-1 rw\n");
    fake.refuses("8:0", "this system runs from it (/boot is there)");
}

#[test]
fn a_disk_in_use_is_refused_with_what_ends_that() {
    let fake = Fake::new();
    fake.mounts("30 1 8:17 / /media/my\\040card rw - vfat /dev/sdb1 rw\n");
    fake.refuses("8:16", "`umount /media/my card` first");
    fake.mounts("");
    fake.write("proc/swaps", "Filename Type\n/dev/sdb1 partition 1 0 -2\n");
    fake.refuses("8:16", "`swapoff /dev/sdb1` first");
    fake.write("proc/swaps", "");
    fake.stack("sdb/sdb1", "md0", "9:0", "");
    fake.refuses("8:16", "it is part of md0");
}

#[test]
fn what_is_no_whole_disk_with_a_card_in_it_is_refused() {
    let fake = Fake::new();
    fake.refuses(
        "8:17",
        "it is a partition, and an SD card is a whole disk: /dev/sdb",
    );
    fake.refuses("8:99", "no disk that this system knows");
    fake.write("sys/devices/sdb/ro", "1\n");
    fake.refuses("8:16", "write-protected");
    fake.write("sys/devices/sdb/size", "0\n");
    fake.refuses("8:16", "there is no SD card in it");
}
