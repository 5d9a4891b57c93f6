//! What the tool needs of this machine to unpack an image.

use std::io::Write as _;

use super::*;

/// Runs a shell script in which `hearth` may allocate 128 MiB. Returns its errors if it fails.
fn shell(shell: &[&str], folder: &Path, script: &str) -> Result<(), String> {
    let script = format!(r#"hearth() (ulimit -d 131072; exec "$0" "$@"); {script}"#);
    let mut command = Command::new(shell[0]);
    command
        .args(&shell[1..])
        .args(["-ec", &script, env!("CARGO_BIN_EXE_hearth")]);
    let output = command
        .current_dir(folder)
        .env_remove("HEARTH_SCRATCH")
        .output()
        .unwrap();
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into())
}

#[test]
fn the_largest_windows_fit_the_memory_limit() {
    let folder = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&["sh"], folder.path(), script);
    let mut raw = File::create(folder.path().join("raw")).unwrap();
    raw.write_all(&pattern(9999)).unwrap();
    raw.write_all_at(b"end", 136 * MIB - 3).unwrap();
    for pack in [
        "xz --lzma2=preset=0,dict=64M <raw >image",
        "zstd -1 --long=26 <raw >image",
        r"printf '\125\252' | dd of=raw bs=1 seek=510 conv=notrunc; tar -Sc raw | xz --lzma2=preset=0,dict=64M >image",
    ] {
        run(&format!(
            "{pack}; rm -f disk back; hearth volume init disk --size 512M; hearth volume create disk root --from image
             hearth volume export disk root back; cmp raw back"
        )).expect(pack);
    }
    // The header declares a block map of 1 GiB.
    let hostile = r"qemu-img create -f vdi image 1M; printf '\0\0\0\20' | dd of=image bs=1 seek=384 conv=notrunc";
    let error = run(&format!("{hostile}; hearth volume import disk root image")).unwrap_err();
    assert!(
        error.contains("is a VDI disk that cannot be converted"),
        "{error}"
    );
}

#[test]
fn a_small_tmpfs_is_avoided_and_never_filled() {
    let folder = ready();
    let run = |script: &str| {
        let script = format!(
            "mkdir -p small; mount -t tmpfs -o size=129M none small; yes | head -c 4M | gzip >image; {script}"
        );
        shell(
            &["unshare", "--map-root-user", "--mount", "sh"],
            folder.path(),
            &script,
        )
    };
    run("export TMPDIR=$PWD/small; hearth volume create disk.img root --from image").unwrap();
    let error =
        run("export HEARTH_SCRATCH=small; hearth volume import disk.img root image").unwrap_err();
    assert!(error.contains("that are available in small"), "{error}");
}

#[test]
fn an_export_comes_back_unchanged_whatever_its_guest_wrote() {
    for data in [
        "seq 999 | gzip",
        "seq 9 >a.img; tar -c a.img",
        "qemu-img create -qf qcow2 a.qcow2 1M; tar -c a.qcow2",
        "echo '<?xml'",
    ] {
        let script = format!(
            "({data}) >data; hearth volume create disk.img data --from data --raw
             hearth volume export disk.img data first; truncate -s 1M data; cmp data first
             hearth volume import disk.img data first --yes; hearth volume export disk.img data second; cmp first second"
        );
        shell(&["sh"], ready().path(), &script).expect(data);
    }
}
