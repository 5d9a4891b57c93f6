//! Guests that start by UEFI.

use std::io::Cursor;

use cluster_proto::manifest::{Backing, MachineOptions};

use super::*;

const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1 a: \"b\" #é";
const CUT_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 a: \"b\" #é";
const NAS: &str = "\
cluster.name = 'home'
board = [{ name = 'a', address = '10.7.0.1/24' }, { name = 'b', address = '10.7.0.2/24' }]
[[guest]]
name = 'nas'
firmware = 'flat.bin'
cloud = { user = 'no', ssh_keys = ['id.pub'], packages = ['007'] }
disk = [
  { iso = 'Root.ext4' },
  { volume = 'one', size = 8, copies = 2, min_copies = 2 },
  { volume = 'two', size = 8, copies = 2 },
  { volume = 'three', size = 8, copies = 2 },
]
";

fn new_cluster() -> TempDir {
    let folder = folder();
    fs::remove_file(folder.path().join("cluster.key")).unwrap();
    fs::write(folder.path().join("id.pub"), format!("# mine\r\n{KEY}\r\n")).unwrap();
    folder
}

fn packed(folder: &TempDir, text: &str) -> GuestFiles {
    pack(folder, text, Some("a")).unwrap();
    whole(&folder.path().join("cluster.toml"))
        .unwrap()
        .0
        .files(0)
        .unwrap()
}

#[test]
fn the_seed_and_the_variables_follow_four_disks() {
    let files = packed(&new_cluster(), NAS);
    let guest = &files.guest;
    assert_eq!(
        (guest.machine, guest.memory.get()),
        (MachineOptions::uefi(guest.machine.uuid), 1024)
    );
    let serials = Vec::from_iter(
        guest
            .disks
            .iter()
            .map(|it| (it.serial.as_str(), it.read_only)),
    );
    assert_eq!(serials[0], ("nas-root", true));
    assert_eq!(
        serials[4..],
        [("hearth-cidata", true), ("hearth-efivars", false)]
    );
    let replicated = guest.disks.iter().filter_map(|it| match &it.backing {
        Backing::Replicated { volume, rules } if rules.min_copies == 2 => Some(volume.as_str()),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(replicated),
        ["one-root-ext4", "one", "two", "three", "one-efivars"]
    );
}

#[test]
fn a_guest_keeps_its_firmware_uuid_seed_and_variables() {
    let folder = new_cluster();
    let identity = |text: &str| {
        let files = packed(&folder, text);
        (
            files.guest.machine,
            files.guest.disks.last().cloned(),
            Vec::from_iter(files.images.iter().map(|it| it.image)),
        )
    };
    // A guest that has had the new name before.
    identity(&NAS.replace("'nas'", "'box'"));
    let first = identity(NAS);
    fs::remove_file(folder.path().join("flat.bin")).unwrap();
    let changed = NAS
        .replace("'nas'", "'box'")
        .replace("'one'", "'new'")
        .replace("'two'", "'one'");
    assert_eq!(
        identity(&changed.replace("firmware = 'flat.bin'", "was = 'nas'")),
        first
    );
    assert_eq!(
        identity(&changed.replace("firmware = 'flat.bin'", "")),
        first
    );
    assert_ne!(packed(&new_cluster(), NAS).guest.machine, first.0);
}

/// The checksum of the seed that release 9d2b74e makes for `NAS` with `CUT_KEY`.
const FIRST_SEED_CRC32C: u32 = 2_251_457_766;

fn seed_bytes(files: &GuestFiles) -> Vec<u8> {
    let seed = &files.images[1];
    let mut bytes = vec![0; seed.image.length as usize];
    seed.open().unwrap().read_at(&mut bytes, 0).unwrap();
    bytes
}

fn user_data(files: &GuestFiles) -> String {
    let image = Cursor::new(seed_bytes(files));
    let system = fatfs::FileSystem::new(image, fatfs::FsOptions::new()).unwrap();
    assert_eq!(
        system.read_volume_label_from_root_dir().unwrap().as_deref(),
        Some("CIDATA")
    );
    let file = system.root_dir().open_file("user-data").unwrap();
    std::io::read_to_string(file).unwrap()
}

/// A cluster whose lock is as release 9d2b74e leaves it after packing `NAS`: with a pin, and without seeds.
fn released_cluster() -> TempDir {
    let folder = new_cluster();
    packed(&folder, NAS);
    let path = folder.path().join("cluster.toml");
    let mut lock = Lock::read(&path).unwrap().unwrap();
    (lock.seeds, lock.disks) = (None, None);
    lock.write(&path).unwrap();
    folder
}

#[test]
fn a_seed_has_its_values_as_text_and_never_changes() {
    let files = packed(&new_cluster(), NAS);
    assert_eq!(cloud::user_of(seed_bytes(&files)).as_deref(), Some("no"));
    // With another text, `hearth apply` would restart the guests that have this one, unless it is kept for them.
    let expected = r#"#cloud-config
user:
  name: "no"
users:
  - name: "no"
    ssh_authorized_keys:
      - "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1 a: \"b\" #\U000000e9"
ssh_pwauth: false
packages:
  - "007"
runcmd:
  - "if [ $(uname) = FreeBSD ]; then pw usermod no -w no; pw groupmod wheel -m no; fi"
"#;
    assert_eq!(user_data(&files), expected);
}

#[test]
fn a_guest_keeps_the_seed_of_an_earlier_release_until_its_table_is_edited() {
    let folder = released_cluster();
    let is_first = |text: &str| packed(&folder, text).images[1].image.crc32c == FIRST_SEED_CRC32C;
    // Its key is cut short, which no longer matters to a guest that has booted.
    let key_file = folder.path().join("id.pub");
    fs::write(&key_file, CUT_KEY).unwrap();
    assert!(is_first(NAS));
    assert!(is_first(&NAS.replace("'nas'", "'box'\nwas = 'nas'")));
    let renamed = NAS.replace("'nas'", "'box'");
    assert!(is_first(&renamed));
    fs::write(&key_file, KEY).unwrap();
    let edited = packed(&folder, &renamed.replace("'007'", "'008'"));
    assert!(user_data(&edited).contains("\nssh_pwauth: false\n"));
}

#[test]
fn a_new_guest_gets_the_present_seed_beside_an_older_guest_with_the_same_table() {
    let folder = released_cluster();
    let cloud = NAS.lines().find(|it| it.starts_with("cloud")).unwrap();
    let text = format!("{NAS}[[guest]]\nname = 'new'\nfirmware = 'flat.bin'\n{cloud}\n");
    let files = packed(&folder, &text);
    let present = packed(&new_cluster(), NAS).images[1].image;
    assert!(!user_data(&files).contains("ssh_pwauth"));
    assert_eq!(files.images[2].image, present);
}

#[test]
fn a_key_file_from_windows_works_like_a_clean_one() {
    let (folder, expected) = (new_cluster(), user_data(&packed(&new_cluster(), NAS)));
    let text = format!("\u{feff}{KEY}\r\n");
    for bytes in [
        text.clone().into_bytes(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        fs::write(folder.path().join("id.pub"), bytes).unwrap();
        assert_eq!(user_data(&packed(&folder, NAS)), expected);
    }
}

#[test]
fn a_table_that_is_added_later_gets_the_present_seed() {
    let folder = new_cluster();
    packed(&folder, &NAS.replace("cloud =", "# cloud ="));
    assert!(user_data(&packed(&folder, NAS)).contains("\nssh_pwauth: false\n"));
}

#[test]
fn a_file_with_user_data_is_used_as_it_is() {
    let (folder, own) = (new_cluster(), "#cloud-config\nssh_pwauth: true\n");
    fs::write(folder.path().join("own.yaml"), own).unwrap();
    let text = NAS.replace(
        "ssh_keys = ['id.pub'], packages = ['007']",
        "user_data = 'own.yaml'",
    );
    assert_eq!(user_data(&packed(&folder, &text)), own);
}

#[test]
fn a_private_key_is_refused_and_not_shown() {
    let (folder, key) = (folder(), "-----BEGIN OPENSSH PRIVATE KEY-----\nhidden\n");
    fs::write(folder.path().join("id"), key).unwrap();
    for entry in ["id", key] {
        let error = cloud::public_keys(entry, folder.path()).unwrap_err();
        assert!(
            error.contains("is a private key") && !error.contains("hidden"),
            "{error}"
        );
    }
}

#[test]
fn keys_that_do_not_go_together_are_refused_at_their_line() {
    let (uefi, kernel) = (
        "memory = 16\nfirmware = 'flat.bin'",
        "memory = 16\nkernel = 'flat.bin'",
    );
    for (start, line, message) in [
        (kernel, "firmware = 'flat.bin'", "cannot have `firmware`"),
        (kernel, "acpi = true", "cannot have `acpi`"),
        (kernel, "cloud = {}", "cannot have `cloud`"),
        (kernel, "virtio = 'isa'", "cannot be \"isa\""),
        (uefi, "initrd = 'initrd'", "cannot have `initrd`"),
        (uefi, "uuid = '1234'", "not a UUID"),
        (
            uefi,
            "uuid = '00000000-0000-0000-0000-000000000000'",
            "no UUID",
        ),
        (uefi, "cloud = { user = '-oProxy' }", "a user's name"),
        (
            uefi,
            "cloud = { ssh_keys = ['initrd'] }",
            "not a public key",
        ),
        (
            uefi,
            "cloud = { user_data = 'initrd', packages = [] }",
            "cannot have `packages`",
        ),
        (
            uefi,
            "cloud = { user_data = 'Root.ext4' }",
            "more than 512 KiB",
        ),
        (
            uefi,
            "disk = [{ iso = 'Root.ext4', size = 9 }]",
            "cannot have `size`",
        ),
        (
            "disk = [{ volume = 'a' }]\n",
            "memory = 64",
            "needs 128 MiB",
        ),
    ] {
        let found = guest_mistake(&format!("{start}\n{line}"));
        assert!(
            found.0 == 6 && found.1.contains(message),
            "{line}: {found:?}"
        );
    }
    let clash = guest_mistake(&format!(
        "{uefi}\ndisk = [{{ volume = 'a' }}, {{ volume = 'a-efivars' }}]"
    ));
    assert!(clash.1.contains("UEFI variables"), "{clash:?}");
}

#[test]
fn an_iso_has_a_volume_of_its_own_for_each_guest_and_download() {
    let folder = new_cluster();
    let url = format!("'http://127.0.0.1:0/a.iso', sha256 = '{}'", "7".repeat(64));
    let files = packed(&folder, &NAS.replace("'Root.ext4'", &url));
    assert_eq!(files.new_volumes[0].name.as_str(), "one-a-iso-77777777");
    assert!(folder.path().join("cluster.firmware/.gitignore").exists());
    let keys = "firmware = 'flat.bin'\ndisk = [{ iso = 'Root.ext4', volume = 'cd' }]";
    let shared = guest_mistake(&format!("{keys}\n[[guest]]\nname = 'two'\n{keys}"));
    assert!(
        shared.1.contains("another disk of the same board"),
        "{shared:?}"
    );
}

#[test]
fn a_url_has_one_checksum_of_any_kind() {
    let (folder, url) = (new_cluster(), "'http://127.0.0.1:0/a.iso'");
    let (sha512, list) = ("8".repeat(128), "http://127.0.0.1:0/SHA512SUMS");
    for (key, checksum, name) in [
        ("sha512", &*sha512, "one-a-iso-88888888"),
        ("checksum", list, "one-a-iso-09bb7207"),
    ] {
        let keys = format!("{url}, {key} = '{checksum}', raw = true");
        let volume = &packed(&folder, &NAS.replace("'Root.ext4'", &keys)).new_volumes[0];
        assert_eq!(volume.name.as_str(), name);
        assert_eq!(volume.download.as_ref().unwrap().checksum(), checksum);
        assert!(volume.image_source().unwrap().is_raw());
    }
    let both = guest_mistake(&format!(
        "firmware = 'flat.bin'\ndisk = [{{ iso = {url}, sha512 = '{sha512}', checksum = '{list}' }}]"
    ));
    assert!(both.1.contains("two checksums"), "{both:?}");
}
