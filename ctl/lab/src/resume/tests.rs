use cluster_proto::ids::{BoardId, Incarnation, Micros};
use cluster_proto::journal_area::{self, AREA_BYTES, JournalWriter, SECTOR_BYTES};
use cluster_proto::limits::{BOARDS as MAX_BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::node::{Effect, FrameKey, Node, Setup, Sink};
use cluster_proto::wire::auth::ClusterKey;
use hearth_pack as pack;

use super::*;

const BOARDS: &str = "board=[{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]";

/// A lab of which only alpha is looked at.
struct Lab {
    folder: tempfile::TempDir,
    alpha: [Repacked; 1],
}

/// Passes a node's records to a writer.
struct Records<'a>(JournalWriter<'a>);

impl Sink for Records<'_> {
    fn emit(&mut self, effect: Effect<'_>) {
        if let Effect::Persist { place, record } = effect {
            self.0.write(place, record).unwrap();
        }
    }
}

impl Lab {
    /// One that has founded a cluster with the guest `web`.
    fn used() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::write(path("kernel"), [1; 4096]).unwrap();
        let disk = Disk::make(&path("disk"), 256 << 20).unwrap();
        disk.initialise().unwrap();
        let alpha = [Repacked {
            package: path("old"),
            staged: path("new"),
            disk: Some(path("disk")),
            mac: [2; 6],
        }];
        let lab = Self { folder, alpha };
        lab.pack("web", BOARDS);
        let package = PackageInfo::read(&lab.alpha[0].staged, [2; 6]).unwrap();

        assert_eq!(lab.up(), Ok(Start::Current));
        let (mut staging, mut buffer) = (vec![0; AREA_BYTES], vec![0; AREA_BYTES]);
        let newest = journal_area::find([&mut staging, &mut buffer], None).newest;
        let mut records = Records(JournalWriter::new(
            package.owner.unwrap(),
            1,
            newest,
            &mut staging,
        ));
        let mut node = Box::new(Node::<ClusterKey, MAX_BOARDS, GUESTS, VOLUMES, LOG>::new());
        let mut setup = Setup::new(
            BoardId(0),
            FrameKey::new([1; 32], "home"),
            (Incarnation(1), 1),
        );
        setup.journal = true;
        node.boot(&setup, Micros(0), |state| state.clone_from(&package.state));
        while node.era().is_blank() {
            node.tick(node.deadline(), &mut records);
        }
        let Records(mut writer) = records;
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
        self.pack_as("home", guest, boards)
    }

    fn pack_as(&self, name: &str, guest: &str, boards: &str) -> PackageInfo {
        let (cluster, output) = (
            self.folder.path().join("cluster.toml"),
            self.alpha[0].staged.clone(),
        );
        let guest = format!("guest = [{{ name = '{guest}', memory = 64, kernel = 'kernel' }}]");
        fs::write(
            &cluster,
            format!("cluster.name = '{name}'\n{boards}\n{guest}"),
        )
        .unwrap();
        pack::run(&pack::Arguments {
            cluster,
            output,
            board: Some("alpha".into()),
            key: None,
        })
        .unwrap();
        PackageInfo::read(&self.alpha[0].staged, [0; 6]).unwrap()
    }

    fn apply(&self, guest: &str, boards: &str) {
        let digest = pack::configuration_digest(&self.pack(guest, boards).state);
        AppliedConfiguration::in_folder(self.folder.path())
            .set(&digest)
            .unwrap();
    }

    fn up(&self) -> Result<Start, String> {
        choose_packages(self.folder.path(), &self.alpha, false).map_err(|it| format!("{it:?}"))
    }

    fn package(&self) -> Vec<u8> {
        fs::read(&self.alpha[0].package).unwrap()
    }
}

#[test]
fn a_changed_file_resumes_from_new_packages() {
    let lab = Lab::used();
    let applied = AppliedConfiguration::in_folder(lab.folder.path());
    lab.apply("db", BOARDS);
    assert_eq!(lab.up(), Ok(Start::Current));
    for boards in [BOARDS.to_string(), BOARDS.replace("10.7", "10.8")] {
        let before = lab.package();
        lab.pack("mail", &boards);
        assert_eq!(lab.up(), Ok(Start::Outdated));
        assert!(applied.is_outdated() && lab.package() != before);
    }
    assert_eq!(applied.guests(), ["web"]);
}

#[test]
fn a_record_of_another_release_counts_until_the_file_is_written() {
    let cases = [
        ("web", 0, Start::Current),
        ("web", 60, Start::Outdated),
        ("db", 0, Start::Outdated),
    ];
    for (guest, age_s, expected) in cases {
        let lab = Lab::used();
        lab.pack(guest, BOARDS);
        let applied = AppliedConfiguration::in_folder(lab.folder.path());
        applied.set("d626c6d80a66ceb7").unwrap();
        let record = fs::File::options().write(true).open(&applied.0).unwrap();
        let written = record.metadata().unwrap().modified().unwrap();
        record
            .set_modified(written - std::time::Duration::from_secs(age_s))
            .unwrap();
        assert_eq!(lab.up(), Ok(expected));
    }
}

#[test]
fn a_cluster_resumes_with_a_new_key_and_without_its_packages() {
    let lab = Lab::used();
    fs::remove_file(&lab.alpha[0].package).unwrap();
    fs::write(lab.folder.path().join("cluster.key"), "7".repeat(64)).unwrap();
    lab.pack("web", BOARDS);
    assert_eq!(lab.up(), Ok(Start::Current));
}

#[test]
fn a_cluster_that_cannot_resume_drops_no_guest_unasked() {
    let alone = BOARDS.replace(", { name = 'beta', address = '10.7.0.2/24' }", "");
    for (has_other_key, boards, advice) in [
        (true, BOARDS, "another cluster"),
        (false, &alone, "standalone = false"),
    ] {
        let lab = Lab::used();
        if has_other_key {
            fs::write(lab.folder.path().join("cluster.key"), "7".repeat(64)).unwrap();
        }
        let before = lab.package();
        lab.pack_as(if has_other_key { "other" } else { "home" }, "db", boards);
        let refusal = lab.up().unwrap_err();
        assert!(
            refusal.contains("guest web") && refusal.contains(advice),
            "{refusal}"
        );
        assert!(lab.package() == before);

        let start = choose_packages(lab.folder.path(), &lab.alpha, true).unwrap();
        assert!(matches!(start, Start::FoundedAgain(it) if it.contains("Dropped: guest web")));
    }
}
