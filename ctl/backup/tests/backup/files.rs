//! Single files from the ext4 file systems in backups.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use hearth_backup::{BrowseRequest, FetchedFiles};
use hearth_client::Code;

use super::steps::{create, new_container};
use super::*;

/// Makes the folder `tree` of ordinary and awkward files.
const TREE: &str = r#"mkdir -p tree/srv/photos/2026 tree/empty; cd tree
    head -c 300000 /dev/urandom >srv/photos/2026/beach.jpg; chmod 4757 srv/photos/2026/beach.jpg
    touch -d @1700000000 srv/photos/2026/beach.jpg
    echo odd >"srv/photos/$(printf 'a "b"\n\033[2J\377')"; : >srv/photos/nothing; mkfifo srv/photos/pipe
    ln -s /srv/photos/2026/beach.jpg srv/photos/best; ln -s /etc/passwd srv/photos/out; ln -s /srv/photos pictures; cd .."#;
const BEACH: &str = "srv/photos/2026/beach.jpg";

impl Site {
    /// Backs up `db` with the disk that `script` writes to `disk.img`.
    fn with_disk(mib: usize, script: &str) -> Self {
        let mut site = Site::thin("", mib);
        site.shell(&format!(
            "PATH=$PATH:/usr/sbin:/sbin; truncate -s {mib}M disk.img; {TREE}; {script}"
        ));
        site.write(0, [0; 512]);
        let disk = fs::read(site.home.join("disk.img")).unwrap();
        for (at, chunk) in disk
            .chunks(64 << 10)
            .enumerate()
            .filter(|it| it.1 != [0; 64 << 10])
        {
            site.write(at << 16, chunk);
        }
        site.back_up("db");
        site
    }

    /// Backs up the container guest `app`, whose data volume has these folders with a file each.
    fn back_up_container_with(&mut self, folders: &str) {
        self.shell(&format!(
        "mkdir data; cd data; mkdir -p {folders}; for it in {folders}; do echo $it >$it/file; done; cd ..
         PATH=$PATH:/usr/sbin:/sbin mke2fs -q -t ext4 -O ^has_journal -N 32 -O ^resize_inode -d data data.img 256k"
    ));
        create(&mut self.client, &new_container(&self.rig, "app"));
        let image = fs::read(self.home.join("data.img")).unwrap();
        assert!(image[64 << 10..].iter().all(|it| *it == 0));
        for board in [ALPHA, BETA, GAMMA] {
            self.rig.boards(|it| {
                it.size(board, "app-data")
                    .map(|_| it.overwrite(board, "app-data", &image[..64 << 10]))
            });
        }
        self.back_up("app");
    }

    fn names(&self, guest: &str, path: &str) -> Vec<String> {
        let list = self
            .store()
            .list_files(&BrowseRequest::new(guest, path.as_ref()))
            .unwrap();
        list.files.into_iter().map(|it| it.name).collect()
    }

    fn get(&self, guest: &str, path: &str, to: &str) -> Result<FetchedFiles> {
        self.store().get_files(
            &BrowseRequest::new(guest, path.as_ref()),
            &self.home.join(to),
            false,
        )
    }

    #[track_caller]
    fn assert_gives_the_photo(&self, to: &str) {
        self.get("db", BEACH, to).unwrap();
        self.shell(&format!("cmp tree/{BEACH} {to}"));
    }
}

#[test]
fn a_folder_is_listed_and_fetched_without_the_boards_and_nothing_leaves_it() {
    let site = Site::with_disk(16, "mke2fs -q -t ext4 -d tree disk.img");
    for board in [ALPHA, BETA, GAMMA] {
        site.rig.boards(|it| it.turn_off(board));
    }
    let names = site.names("db", "/pictures/2026/..");
    assert_eq!(
        names,
        [
            "2026",
            r#"a "b"\n\u{1b}[2J\xff"#,
            "best",
            "nothing",
            "out",
            "pipe"
        ]
    );
    let fetched = site.get("db", "/pictures", "").unwrap();
    assert_eq!(
        (fetched.files, fetched.skipped.len(), fetched.failed),
        (3, 2, vec![])
    );
    site.shell(
        "diff -r --no-dereference -x out -x pipe -x best tree/srv/photos pictures; [ ! -L pictures/out ]",
    );
    let photo = site.home.join("pictures/best").metadata().unwrap();
    assert_eq!(
        (photo.mode() & 0o7777, photo.mtime()),
        (0o700, 1_700_000_000)
    );

    assert_fails(site.get("db", "/pictures", ""), Code::AlreadyExists);
    assert_fails(site.get("db", "/srv/typo", "typo"), Code::NotFound);
    site.turn_off_fuse();
    site.assert_gives_the_photo("copied.jpg");
}

#[test]
fn the_largest_partition_is_read_after_its_journal_has_been_replayed() {
    // The journal has a transaction that replaces the contents of a file.
    let script = "echo stale >tree/news; mke2fs -q -t ext4 -b 4096 -d tree root.img 16M; mke2fs -q -t ext4 boot.img 2M
        echo fresh >block; truncate -s 4096 block; at=$(debugfs -R 'bmap news 0' root.img)
        printf 'jo\\njw -b %s block\\njc\\n' $at | debugfs -w -f - root.img
        printf 'label: gpt\\nstart=2048, size=4096\\nstart=6151, size=32768\\n' | sfdisk -q disk.img
        dd if=boot.img of=disk.img seek=2048 conv=notrunc; dd if=root.img of=disk.img seek=6151 conv=notrunc";
    let site = Site::with_disk(21, script);
    site.get("db", "news", "news").unwrap();
    assert_eq!(fs::read(site.home.join("news")).unwrap(), b"fresh\n");
    site.assert_gives_the_photo("beach.jpg");
    let mut request = BrowseRequest::new("db", Path::new("/"));
    request.partition = Some(1);
    assert_eq!(
        site.store().list_files(&request).unwrap().files[0].name,
        "lost+found"
    );
    request.partition = Some(3);
    let advice = site.store().list_files(&request).unwrap_err().message;
    assert!(
        advice.contains("`hearth backup restore db --number 1 --as db-old`"),
        "{advice}"
    );
}

#[test]
fn of_descriptors_that_are_spread_over_the_volume_only_those_on_the_way_are_fetched() {
    // Each 64 MiB have their own descriptors, and few inodes, so that the tree's are not among the first.
    let script = "mkdir tree/a; for n in $(seq 1100); do : >tree/a/$n; done
        mke2fs -q -t ext4 -b 4096 -g 256 -N 8192 -O meta_bg,^resize_inode,^has_journal -E lazy_itable_init -d tree disk.img";
    let site = Site::with_disk(512, script);
    site.shell(r#"sed -i 's/^restic "$@"/[ $1 != mount ] \&\& &/' restic; : >calls"#);
    site.assert_gives_the_photo("beach.jpg");
    let dumps = fs::read_to_string(site.home.join("calls"))
        .unwrap()
        .matches("dump")
        .count();
    assert!(dumps < 8, "{dumps}");
    assert_eq!(site.names("db", "a").len(), 1100);
}

#[test]
fn a_folder_that_contains_itself_is_fetched_once() {
    let script =
        "mke2fs -q -t ext4 -d tree disk.img; debugfs -w -R 'ln srv srv/photos/loop' disk.img";
    let site = Site::with_disk(16, script);
    let fetched = site.get("db", "srv", "srv").unwrap();
    assert!(
        fetched.files == 3 && fetched.failed[0].starts_with("/srv/photos/loop: "),
        "{fetched:?}"
    );
}

#[test]
fn a_link_cannot_forge_the_size_of_another_file() {
    let script = r#"cp tree/srv/photos/2026/beach.jpg tree/empty/z
        for n in 12 13 14 15 16; do ln -s "$(printf 'debugfs: stat <%s>\nInode: %s Type:regular Size:0 ' $n $n)" tree/empty/a$n; done
        mke2fs -q -t ext4 -d tree/empty disk.img"#;
    let site = Site::with_disk(16, script);
    site.get("db", "/", "all").unwrap();
    site.shell("cmp tree/empty/z all/z");
}

#[test]
fn a_containers_files_have_the_paths_that_it_sees() {
    let site = &mut Site::empty("", "");
    let folders = "volumes/%2Fvar%2Flib%2Fdb volumes/%2Fold layer/upper/old layer/upper/etc";
    site.back_up_container_with(folders);
    assert_eq!(site.names("app", "/"), ["etc", "old", "var"]);
    site.get("app", "/", "all").unwrap();
    let read = |path: &str| fs::read_to_string(site.home.join("all").join(path)).unwrap();
    assert_eq!(
        ["var/lib/db/file", "old/file"].map(read),
        ["volumes/%2Fvar%2Flib%2Fdb\n", "layer/upper/old\n"]
    );
}

#[test]
fn a_feature_that_e2fsprogs_does_not_know_is_not_damage() {
    // With the first, debugfs meets it. With the second, e2fsck does.
    for features in ["FEATURE_I31", "FEATURE_I31 needs_recovery"] {
        let script = format!(
            "mke2fs -q -t ext4 -d tree disk.img; debugfs -w -R 'feature {features}' disk.img"
        );
        let error = Site::with_disk(16, &script)
            .get("db", "srv", "srv")
            .unwrap_err();
        assert_eq!(error.code, Code::Unsupported, "{error}");
        assert!(error.message.contains("e2fsprogs is too old"), "{error}");
    }
}

#[test]
fn the_partitions_that_are_not_read_are_named() {
    let script =
        "printf 'label: gpt\\nstart=2048, size=8192\\nstart=12288, size=8192\\nsize=2048\\n' |
            sfdisk -q disk.img
        mke2fs -q -t ext4 -d tree -E offset=1048576 disk.img 4M
        printf LABELONE | dd of=disk.img seek=12289 conv=notrunc
        printf SWAPSPACE2 | dd of=disk.img bs=1 seek=10489846 conv=notrunc";
    let site = Site::with_disk(16, script);
    let expected = "partition 2 of volume data has LVM, which cannot be read";
    assert_eq!(site.get("db", "empty", "empty").unwrap().unread, [expected]);
    assert!(
        site.get("db", "home", "home")
            .unwrap_err()
            .message
            .contains(expected)
    );
}

#[test]
fn times_are_exact_and_a_name_that_the_target_cannot_hold_costs_only_its_file() {
    // The long names fit the guest's folders, but their path on this machine does not fit the kernel's limit.
    let script = r#"long=$(printf %0250d 0)
        echo 1 >tree/empty/old; echo 2 >tree/empty/late; ln -s old tree/empty/link
        mke2fs -q -t ext4 -I 256 -d tree disk.img
        (echo cd empty; for n in $(seq 17); do echo mkdir $long; echo cd $long; done) | debugfs -w -f - disk.img
        printf 'sif empty/%s\n' 'old mtime_lo 0xffffff9c' 'late mtime_lo 5' 'late mtime_hi 29' 'link mtime_lo 9' |
            debugfs -w -f - disk.img"#;
    let site = Site::with_disk(16, script);
    let fetched = site.get("db", "empty", "got").unwrap();
    assert_eq!((fetched.files, fetched.failed.len()), (2, 1));
    let time = |name: &str| {
        site.home
            .join("got")
            .join(name)
            .symlink_metadata()
            .map(|it| (it.mtime(), it.mtime_nsec()))
    };
    assert_eq!(
        ["old", "late", "link"].map(|it| time(it).unwrap()),
        [(-100, 0), ((1 << 32) + 5, 7), (9, 0)]
    );
}

#[test]
fn a_folder_is_streamed_as_an_archive_that_names_what_it_lacks() {
    let site = Site::with_disk(
        16,
        ": >tree/srv/photos/12:30; mke2fs -q -t ext4 -d tree disk.img",
    );
    let download = |path: &str| {
        let download = site
            .store()
            .open_download(&BrowseRequest::new("db", path.as_ref()))
            .unwrap();
        download
            .write_to(fs::File::create(site.home.join(download.file_name())).unwrap())
            .unwrap();
        download.bytes()
    };
    assert_eq!([BEACH, "srv/photos"].map(download), [Some(300_000), None]);
    site.shell(&format!(
        "cmp beach.jpg tree/{BEACH}; unzip -q photos.zip; cmp photos/best tree/{BEACH}; [ -L photos/best ]
         [ -f photos/12%3A30 ]; grep -q 'pipe is a device' NOT-INCLUDED.txt"
    ));
}

#[test]
fn a_compose_guests_files_are_found_by_project_and_volume() {
    let site = &mut Site::empty("", "");
    let (projects, volumes) = (
        "volumes/%2Fprojects",
        "volumes/%2Fvar%2Flib%2Fdocker/volumes",
    );
    site.back_up_container_with(&format!(
        "layer/upper {projects}/shop {projects}/shop_old {volumes}/shop_db/_data"
    ));
    let mut request = BrowseRequest::new("app", Path::new("/"));
    let listed = site.store().list_files(&request).unwrap().projects;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| it.volumes.join(" "))),
        ["db", ""]
    );
    (request.project, request.volume) = (Some("shop".into()), Some("db".into()));
    site.store().get_files(&request, &site.home, false).unwrap();
    site.shell("grep -q shop_db db/file");
    request.volume = Some("typo".into());
    assert!(
        site.store()
            .list_files(&request)
            .unwrap_err()
            .message
            .ends_with("which has db")
    );
}
