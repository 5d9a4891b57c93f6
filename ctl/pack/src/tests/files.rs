//! Files as people have them: what is in them is packed, and what a board would be silent about is said.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

use cluster_proto::package::Package;
use flate2::write::GzEncoder;

use super::{folder, guest_mistake, pack};

#[test]
fn a_package_has_what_is_in_the_files() {
    let folder = folder();
    let path = |name: &str| folder.path().join(name);
    let image = fs::read(path("Image")).unwrap();
    let mut packer = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packer.write_all(&image).unwrap();
    fs::write(path("vmlinuz"), packer.finish().unwrap()).unwrap();
    // An empty qcow2 disk: a header, and a table of one entry.
    let mut disk = vec![0; 1024];
    for (at, word) in [
        (0, 0x514649fb),
        (4, 2),
        (20, 16),
        (28, 8 << 20),
        (36, 1),
        (44, 512),
    ] {
        disk[at..at + 4].copy_from_slice(&u32::to_be_bytes(word));
    }
    fs::write(path("root.qcow2"), disk).unwrap();
    fs::write(path("root.img.xz"), b"\xfd7zXZ\0 and so on").unwrap();
    let text = "cluster.name = 'home'\n[[guest]]\nname = 'web'\nmemory = 64\nkernel = 'vmlinuz'\n\
        disk = [{ image = 'root.qcow2', ephemeral = true }, \
        { image = 'root.img.xz', name = 'other', ephemeral = true }]\n";
    let packed = pack(&folder, text, None).unwrap();
    let archive = fs::read(path("boot.cpio")).unwrap();
    let package = Package::parse(&archive).unwrap();
    let guest = package.guests().next().unwrap().unwrap();
    assert_eq!(guest.kernel.bytes, image);
    let disks: Vec<_> = guest
        .images()
        .skip(1)
        .map(|image| image.bytes.len())
        .collect();
    assert_eq!(disks, [8 << 20, 16]);
    // What is empty in the disk takes no room in the package.
    let blocks = fs::metadata(path("boot.cpio")).unwrap().blocks();
    assert!(blocks * 512 < 1 << 20, "{blocks} blocks");

    let text = packed.to_string();
    assert!(
        text.contains("vmlinuz (arm64 Image out of gzip, 4 KiB)"),
        "{text}"
    );
    let json = serde_json::to_value(&packed).unwrap();
    assert_eq!(json["guests"][0]["kernel"]["unpacked"], "gzip");
    let notes = json["notes"].as_array().unwrap();
    let note = notes[0].as_str().unwrap();
    assert!(
        notes.len() == 1 && note.contains("root.img.xz is compressed with xz"),
        "{notes:?}"
    );
}

#[test]
fn pages_that_some_boards_have_not_are_told() {
    let folder = folder();
    let mut image = fs::read(folder.path().join("Image")).unwrap();
    let mut notes = |flags| {
        image[24] = flags;
        fs::write(folder.path().join("Image"), &image).unwrap();
        let text =
            "cluster.name = 'home'\n[[guest]]\nname = 'web'\nmemory = 64\nkernel = 'Image'\n";
        pack(&folder, text, None).unwrap().notes().to_vec()
    };
    assert!(notes(0b1010).is_empty() && notes(0b1110).is_empty());
    let told = notes(0b1100);
    assert!(
        told.len() == 1 && told[0].starts_with("Image wants pages of 16 KiB"),
        "{told:?}"
    );
}

#[test]
fn a_guest_has_no_more_memory_than_it_can_address() {
    let (line, message) = guest_mistake("memory = 64514\nkernel = 'flat.bin'");
    assert_eq!(
        (line, message.as_str()),
        (4, "a guest cannot use 64514 MiB of memory")
    );
    let folder = folder();
    let text = "cluster.name = 'a'\n[[guest]]\nname = 'b'\nmemory = 64512\nkernel = 'flat.bin'\n";
    assert!(pack(&folder, text, None).is_ok());
}

#[test]
fn an_ephemeral_archive_is_unpacked_only_for_firmware_to_boot() {
    let folder = folder();
    let disk = [0x55, 0xaa].repeat(256);
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(disk.len() as u64);
    builder
        .append_data(&mut header, "disk.raw", &*disk)
        .unwrap();
    let tar = builder.into_inner().unwrap();
    fs::write(folder.path().join("a.tar"), &tar).unwrap();
    let guests = [("kernel = 'Image'", false), ("firmware = 'flat.bin'", true)];
    for (start, is_unpacked) in guests {
        let text = format!(
            "cluster.name = 'home'\n[[guest]]\nname = 'web'\nmemory = 256\n{start}\n\
             disk = [{{ image = 'a.tar' }}, {{ image = 'a.tar', name = 'b' }}]\n"
        );
        pack(&folder, &text, None).unwrap();
        let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
        let package = Package::parse(&archive).unwrap();
        let guest = package.guests().next().unwrap().unwrap();
        assert_eq!(
            Vec::from_iter(guest.images().skip(1).map(|it| it.bytes)),
            [if is_unpacked { &disk } else { &tar }, &tar]
        );
    }
}

#[test]
fn only_an_ephemeral_disk_image_is_unpacked_and_a_volumes_url_is_not_fetched() {
    let folder = folder();
    let gzip = |name: &str, bytes: &[u8]| {
        let mut packer = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(bytes).unwrap();
        let packed = packer.finish().unwrap();
        fs::write(folder.path().join(name), &packed).unwrap();
        packed
    };
    let disk = [0x55, 0xaa].repeat(256);
    let expected = [
        disk.clone(),
        gzip("root.gz", &disk),
        gzip("text.gz", b"data"),
    ];
    let text = format!(
        "cluster.name = 'home'\n[[guest]]\nname = 'web'\nmemory = 64\nkernel = 'Image'\n\
         disk = [{{ image = 'root.gz' }}, {{ image = 'root.gz', raw = true, name = 'b' }}, {{ image = 'text.gz' }}, \
         {{ image = 'http://[/data', sha256 = '{:064}', volume = 'data' }}]\n",
        0
    );
    pack(&folder, &text, None).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let package = Package::parse(&archive).unwrap();
    let guest = package.guests().next().unwrap().unwrap();
    assert_eq!(
        Vec::from_iter(guest.images().skip(1).map(|it| it.bytes)),
        expected
    );
}
