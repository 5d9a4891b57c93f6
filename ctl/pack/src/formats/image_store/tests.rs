//! The images are made by the programs that publishers use, and served from a loopback port.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, fs, thread};

use super::*;

const DISK_BYTES: usize = 3 << 20;

/// A folder with the raw image `disk`.
pub struct Rig {
    pub folder: tempfile::TempDir,
    pub disk: Vec<u8>,
}

/// Counts progress reports, and cancels after `limit` of them.
#[derive(Default)]
pub struct Counter {
    pub reports: AtomicUsize,
    pub limit: Option<usize>,
}

impl Observer for Counter {
    fn status(&self, _: fmt::Arguments<'_>) {
        self.reports.fetch_add(1, Ordering::Relaxed);
    }

    fn note(&self, _: &str) {}

    fn is_cancelled(&self) -> bool {
        self.limit
            .is_some_and(|it| self.reports.load(Ordering::Relaxed) >= it)
    }
}

impl Rig {
    pub fn new() -> Self {
        let mut disk = vec![0; DISK_BYTES];
        for at in (0..20_000).chain(2_090_000..2_100_000) {
            disk[at] = (at * at / 77) as u8;
        }
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("disk"), &disk).unwrap();
        Self { folder, disk }
    }

    pub fn store(&self) -> ImageStore {
        ImageStore::in_folder(&self.folder.path().join("store"))
    }

    pub fn stored_files(&self) -> usize {
        fs::read_dir(self.folder.path().join("store"))
            .unwrap()
            .count()
    }

    /// The file `out` that a shell script writes.
    pub fn make(&self, script: &str) -> ImageSource {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(&self.folder)
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        ImageSource::File(self.folder.path().join("out"))
    }

    pub fn read(&self, source: &ImageSource) -> Result<Vec<u8>, String> {
        let mut image = self
            .store()
            .open(source, Some(DISK_BYTES as u64), &())
            .map_err(|it| format!("{it:?}"))?;
        let mut bytes = vec![0; image.length() as usize];
        image.read_at(&mut bytes, 0).unwrap();
        Ok(bytes)
    }

    pub fn assert_refused(&self, source: &ImageSource, expected: &str) {
        let refusal = self.read(source).map(|it| it.len()).expect_err(expected);
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

const COMPRESSORS: [&str; 4] = ["xz", "gzip", "zstd", "bzip2"];

#[test]
fn every_format_yields_the_same_disk() {
    let rig = Rig::new();
    let members = COMPRESSORS
        .map(|it| format!("(head -c 9999 disk | {it}; : | {it}; tail -c +10000 disk | {it}) >out"));
    let formats = [
        "qcow2 -c",
        "qcow2 -c -o compression_type=zstd",
        "vmdk",
        "vmdk -o subformat=streamOptimized",
        "vpc -o force_size",
        "vhdx",
        "vdi",
    ];
    let converted = formats.map(|it| format!("qemu-img convert -O {it} disk out"));
    let others = [
        "xz -T2 --block-size=1M -C sha256 <disk >out",
        "pzstd -q <disk >out",
        "(gzip <disk; printf '{}FWx0123456789abc') >out",
        "qemu-img convert -O qcow2 -o preallocation=full disk inner; xz <inner >out",
        "qemu-img convert -O vmdk disk inner; gzip <inner >out",
    ];
    for script in members
        .iter()
        .chain(&converted)
        .map(String::as_str)
        .chain(others)
    {
        assert!(
            rig.read(&rig.make(script)).expect(script) == rig.disk,
            "{script}"
        );
    }
    assert_eq!(rig.stored_files(), 0);
}

#[test]
fn damage_never_yields_another_disk() {
    let mut rig = Rig::new();
    rig.disk.truncate(600);
    for compressor in COMPRESSORS {
        let source = rig.make(&format!(
            "(head -c 300 disk | {compressor}; head -c 600 disk | tail -c 300 | {compressor}) >out"
        ));
        let path = source.to_string();
        let intact = fs::read(&path).unwrap();
        for at in 6..intact.len() {
            let mut bytes = intact.clone();
            bytes[at] ^= 4;
            fs::write(&path, bytes).unwrap();
            assert!(
                rig.read(&source).ok().is_none_or(|it| it == rig.disk),
                "{compressor}, byte {at}"
            );
        }
        for missing in [1, 5, 40] {
            fs::write(&path, &intact[..intact.len() - missing]).unwrap();
            rig.assert_refused(&source, "cut short");
        }
    }
}

#[test]
fn what_is_not_a_disk_is_named() {
    let rig = Rig::new();
    for (script, expected) in [
        ("cp disk disk.raw; tar -cJf out disk.raw", "a tar archive"),
        (": >vm.ovf; tar -cf out vm.ovf disk", "an OVA archive"),
        (r"printf 'PK\3\4%22s\5\0\0\0a.img' '' >out", "a zip archive"),
        (r"printf '\n<!DOCTYPE HTML>404' >out", "a web page"),
        (
            "xz <disk >out; truncate -s 1M out",
            "like an exported volume",
        ),
    ] {
        let data = rig.make(script);
        assert!(rig.read(&data).unwrap() == fs::read(data.to_string()).unwrap());
        let mut image = rig.store().open(&data, None, &()).unwrap();
        assert!(image.note().unwrap().contains(expected));
        assert!(
            format!("{:?}", crate::formats::boot::inspect(&mut image).refusal()).contains(expected)
        );
    }
    for (script, expected) in [
        ("xz <disk | gzip >out", "compressed twice"),
        (": | xz >out", "is empty"),
        (
            "echo | xz --lzma2=dict=96M,mf=hc3 >out",
            "a window of more than 64 MiB",
        ),
        (
            r"printf '\50\265\57\375\0\210' >out",
            "a window of more than 64 MiB",
        ),
    ] {
        rig.assert_refused(&rig.make(script), expected);
    }
}

#[test]
fn an_image_cannot_pull_in_other_files() {
    let rig = Rig::new();
    for (script, expected) in [
        (
            "qemu-img convert -O vmdk disk base; qemu-img create -f vmdk -F vmdk -b $PWD/base out",
            "over another file",
        ),
        (
            "qemu-img create -f qcow2 -F raw -b $PWD/disk top; xz <top >out",
            "over another file",
        ),
        (
            r"qemu-img convert -O vpc disk out; printf '\4' | dd of=out bs=1 seek=63 conv=notrunc",
            "over another file",
        ),
        (
            "qemu-img convert -O vmdk -o subformat=monolithicFlat disk out",
            "does not read",
        ),
        (
            "qemu-img convert -O vmdk disk out; dd if=/dev/zero of=out bs=1 seek=12 count=8 conv=notrunc",
            "does not read",
        ),
    ] {
        rig.assert_refused(&rig.make(script), expected);
    }
    let nested = rig
        .read(&rig.make("qemu-img convert -f raw -O vdi top out"))
        .unwrap();
    assert!(
        nested.starts_with(b"QFI"),
        "a converted disk is not interpreted again"
    );
}

#[test]
fn unpacking_stops_as_soon_as_the_disk_is_too_large() {
    let rig = Rig::new();
    for (script, mib_unpacked) in [
        ("xz <disk >out", 0),
        ("zstd -f disk -o out", 0),
        ("qemu-img create -f qcow2 inner 1T; gzip <inner >out", 0),
        (
            "qemu-img create -f qcow2 inner 1M; truncate -s 70M inner; zstd -f inner -o out",
            0,
        ),
        ("gzip <disk >out", 1),
    ] {
        let counter = Counter::default();
        let opened = rig.store().open(&rig.make(script), Some(1 << 20), &counter);
        assert!(matches!(opened, Err(ImageError::NoSpace(_))), "{script}");
        assert_eq!(counter.reports.into_inner(), mib_unpacked, "{script}");
    }
    rig.assert_refused(
        &rig.make("qemu-img create -f vmdk out 1G"),
        "unpacks to at least",
    );
}

#[test]
fn a_file_is_unpacked_once_unless_cancelled_or_changed() {
    let rig = Rig::new();
    let (store, source) = (rig.store(), rig.make("gzip <disk >out"));
    let impatient = Counter {
        limit: Some(1),
        ..Counter::default()
    };
    assert!(matches!(
        store.open(&source, None, &impatient),
        Err(ImageError::Cancelled)
    ));
    assert_eq!(rig.stored_files(), 0);
    store.open(&source, None, &()).unwrap();
    assert_eq!(
        store.open(&source, None, &impatient).unwrap().length(),
        DISK_BYTES as u64
    );
    assert_eq!(
        store
            .open(&rig.make("echo | gzip >out"), None, &())
            .unwrap()
            .length(),
        1
    );
}

/// Serves each response to one request, and returns the URL.
fn serve(responses: Vec<Vec<u8>>) -> PathBuf {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "http://{}/images/disk.xz?a=[1]",
        listener.local_addr().unwrap()
    );
    thread::spawn(move || {
        for response in responses {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            let _ = stream.write_all(&response);
        }
    });
    url.into()
}

#[test]
fn a_url_is_fetched_once_and_verified() {
    let rig = Rig::new();
    let body = fs::read(rig.make("xz <disk >out; sha256sum out >sum").to_string()).unwrap();
    let sum = fs::read_to_string(rig.folder.path().join("sum"))
        .unwrap()
        .to_uppercase();
    let source = |responses| ImageSource::new(&serve(responses), Some(&sum)).unwrap();
    let to_file = format!(
        "302 Found\r\nLocation: file://{}/out\r\n\r\n",
        rig.folder.path().display()
    );
    for (response, expected) in [
        ("404 Not Found\r\n\r\n", "404"),
        ("200 OK\r\n\r\n<html>Sign in", "a web page"),
        ("200 OK\r\n\r\nanother file", "has the SHA-256 digest"),
        (
            "200 OK\r\nContent-Length: 99\r\n\r\nshort",
            "cannot be fetched",
        ),
        (
            "200 OK\r\nContent-Length: 999999999999999999\r\n\r\n",
            "that are available in",
        ),
        (&to_file, "cannot be fetched"),
    ] {
        rig.assert_refused(
            &source(vec![format!("HTTP/1.0 {response}").into()]),
            expected,
        );
        assert_eq!(rig.stored_files(), 0);
    }

    let file = [b"HTTP/1.0 200 OK\r\n\r\n", &body[..]].concat();
    let url = source(vec![
        b"HTTP/1.0 302 Found\r\nLocation: /mirror\r\n\r\n".into(),
        file.clone(),
        file,
    ]);
    for _ in 0..3 {
        assert!(rig.read(&url).unwrap() == rig.disk);
    }
    let cached = rig.store().fetch(&url, &()).unwrap();
    assert!(cached.ends_with("disk.xz"));
    fs::write(cached, "rotten").unwrap();
    assert!(rig.read(&url).unwrap() == rig.disk);
}

#[test]
fn a_url_and_a_digest_go_together() {
    let error = |location: &str, sha256| ImageSource::new(location.as_ref(), sha256).unwrap_err();
    assert!(error("HTTPS://example.invalid/a", None).contains("needs the SHA-256"));
    assert!(error("http://example.invalid/a", Some("../..")).contains("not a SHA-256"));
    assert!(error("a.img", Some("00")).contains("is a file"));
}

#[test]
fn a_foreign_disk_that_is_cut_short_anywhere_is_refused() {
    let rig = Rig::new();
    rig.make(&format!(
        "head -c {DISK_BYTES} /dev/urandom >full; cp full out"
    ));
    let formats = [
        "vdi",
        "vmdk",
        "vmdk -o subformat=streamOptimized",
        "vpc -o force_size",
        "vhdx -o block_size=1M",
    ];
    for format in formats {
        let whole = rig.make(&format!("qemu-img convert -f raw -O {format} full out"));
        let expected = rig.read(&whole).unwrap();
        for percent in [98, 67, 20] {
            let cut = rig.make(&format!(
                "truncate -s $(($(wc -c <out) * {percent} / 100)) out"
            ));
            // Some formats end with padding.
            assert!(
                rig.read(&cut).ok().is_none_or(|it| it == expected),
                "{format} at {percent} %"
            );
        }
    }
}

#[test]
fn the_disk_of_a_running_machine_is_refused_and_one_that_it_only_reads_is_not() {
    let rig = Rig::new();
    let source = rig.make("cp disk out");
    for (options, is_refused) in [(&["-f", "raw"][..], true), (&["-r", "-f", "raw"], false)] {
        let mut machine = Command::new("qemu-io");
        machine.args(options).arg(rig.folder.path().join("out"));
        let mut machine = machine
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // It prompts once it has opened the file.
        machine
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        assert_eq!(
            rig.read(&source).is_err_and(|it| it.contains("in use")),
            is_refused
        );
        machine.wait_with_output().unwrap();
    }
    rig.assert_refused(&rig.make("mkdir out.lck"), "in use");
}
