use cluster_proto::journal_area::{self, AREA_BYTES, JournalWriter, SECTOR_BYTES};
use cluster_proto::node;
use hearth_pack::{self as pack, DiskFormat};

use super::*;

const BOARDS: &str = "board=[{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]";

/// A lab of which only alpha is looked at.
struct Lab {
    folder: tempfile::TempDir,
    alpha: [Repacked; 1],
}

impl Lab {
    /// One that has run with the guest `web`.
    fn used() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::write(path("kernel"), [1; 4096]).unwrap();
        let disk = Disk::make(&path("disk"), 256 << 20).unwrap();
        disk.initialise(DiskFormat::Pool).unwrap();
        let alpha = [Repacked {
            package: path("old"),
            staged: path("new"),
            disk: Some(path("disk")),
            mac: [2; 6],
        }];
        let lab = Self { folder, alpha };
        let owner = lab.pack("web", BOARDS).journal_owner(lab.alpha[0].mac);
        assert_eq!(lab.up(), "");

        let (mut staging, mut buffer) = (vec![0; AREA_BYTES], vec![0; AREA_BYTES]);
        let newest = journal_area::find([&mut staging, &mut buffer], owner).1;
        let mut writer = JournalWriter::new(owner, 1, newest, &mut staging);
        writer.write(node::Journal::Begin, b"record").unwrap();
        while let Some(write) = writer.next(&mut buffer).unwrap() {
            let area = disk.pool_label().unwrap().journal_offsets()[write.area as usize];
            disk.write(
                area + (write.first * SECTOR_BYTES) as u64,
                &buffer[..write.bytes],
            )
            .unwrap();
            writer.done();
        }
        lab
    }

    fn pack(&self, guest: &str, boards: &str) -> PackageInfo {
        let (cluster, output) = (
            self.folder.path().join("cluster.toml"),
            self.alpha[0].staged.clone(),
        );
        let guest = format!("guest = [{{ name = '{guest}', memory = 64, kernel = 'kernel' }}]");
        fs::write(
            &cluster,
            format!("cluster.name = 'home'\n{boards}\n{guest}"),
        )
        .unwrap();
        pack::run(&pack::Arguments {
            cluster,
            output,
            board: Some("alpha".into()),
            key: None,
        })
        .unwrap();
        PackageInfo::read(&self.alpha[0].staged).unwrap()
    }

    fn apply(&self, guest: &str, boards: &str) {
        let digest = pack::configuration_digest(&self.pack(guest, boards).state);
        AppliedConfiguration::in_folder(self.folder.path())
            .set(&digest)
            .unwrap();
    }

    fn up(&self) -> String {
        choose_packages(self.folder.path(), &self.alpha)
            .unwrap()
            .unwrap_or_default()
    }

    fn package(&self) -> Vec<u8> {
        fs::read(&self.alpha[0].package).unwrap()
    }
}

#[test]
fn only_an_applied_change_keeps_the_packages() {
    let lab = Lab::used();
    let first = lab.pack("web", BOARDS);
    assert_eq!(lab.up(), "");
    let before = lab.package();
    lab.apply("db", BOARDS);
    for _ in 0..2 {
        assert!(lab.up().contains("resumes") && lab.package() == before);
    }
    lab.pack("web", BOARDS);
    assert!(lab.up().contains("may differ from its file"));
    let edited = lab.pack("mail", BOARDS);
    assert!(lab.up().contains("changes that were not applied") && lab.package() != before);
    assert_eq!(dropped(&first.state, &edited.state), ["guest web"]);
}

#[test]
fn packages_for_other_addresses_are_not_kept() {
    let lab = Lab::used();
    lab.apply("db", &BOARDS.replace("10.7", "10.8"));
    assert!(lab.up().contains("founded again, because its boards"));
}

#[test]
fn lost_packages_are_reported_and_a_lost_disk_needs_none() {
    let lab = Lab::used();
    lab.apply("db", BOARDS);
    fs::remove_file(&lab.alpha[0].package).unwrap();
    assert!(lab.up().contains("does not have the packages"));
    let before = lab.package();
    lab.apply("mail", BOARDS);
    fs::remove_file(lab.folder.path().join("disk")).unwrap();
    assert!(lab.up().is_empty() && lab.package() != before);
}
