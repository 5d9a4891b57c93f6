use std::path::PathBuf;
use std::process::Command;

use super::*;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// The files that `git add -A` takes in a folder.
fn taken_by_git(folder: &Path) -> Vec<String> {
    let script = "git init -q && git -c core.excludesFile= add -A && git ls-files";
    let output = Command::new("sh")
        .args(["-c", script])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines()
        .filter(|it| !it.ends_with(".gitignore"))
        .map(String::from)
        .collect()
}

#[test]
fn neither_git_nor_another_user_gets_a_private_file() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    let own_rules = "*.bin\n!*.bin\n!/wanted\nno-newline";
    fs::write(path(".gitignore"), own_rules).unwrap();
    fs::write(path("cluster.toml"), "").unwrap();
    fs::create_dir(path("user's")).unwrap();
    fs::write(path("old"), "").unwrap();
    for name in [
        "old",
        "a.bin",
        "user's/out",
        "#a [b]*? ",
        "!\\",
        "two\nlines",
        "wanted",
    ] {
        write(&path(name), "secret").unwrap();
        write(&path(name), "again").unwrap();
        assert_eq!(mode(&path(name)), 0o600, "{name}");
    }
    create_new(&path("new")).unwrap();
    PartialFile::create(&path("whole"))
        .unwrap()
        .finish()
        .unwrap();
    PartialFile::with_access(&path("cluster.lock"), Access::Public)
        .unwrap()
        .finish()
        .unwrap();
    let mut unfinished = PartialFile::create(&path("unfinished")).unwrap();
    create_folder(&path("own")).unwrap();
    let temporary = temporary_folder_named(root.path(), "scratch-").unwrap();
    for folder in [&path("own"), temporary.path()] {
        fs::write(folder.join("inside"), "").unwrap();
        assert_eq!(mode(folder), 0o700);
    }
    for file in [&path("new"), &path("whole"), unfinished.file().unwrap().1] {
        assert_eq!(mode(file), 0o600);
    }
    assert_eq!(
        taken_by_git(root.path()),
        ["cluster.lock", "cluster.toml", "wanted"]
    );
    let rules = fs::read_to_string(path(".gitignore")).unwrap();
    assert!(rules.starts_with(&format!("{own_rules}\n")), "{rules}");
    assert_eq!(rules.matches("/old\n").count(), 1);
}

#[test]
fn a_folder_of_an_earlier_release_is_protected_once() {
    let root = tempfile::tempdir().unwrap();
    for name in [
        "site.toml",
        "web.img",
        "cluster.key",
        "cluster.key.former",
        "alpha.cpio",
        "db.img",
        "db.hearth",
    ] {
        fs::write(root.path().join(name), "").unwrap();
    }
    let protect = || {
        git::protect_configuration(&root.path().join("site.toml")).unwrap();
        fs::read(root.path().join(".gitignore")).unwrap()
    };
    let first = protect();
    create(&root.path().join("beta.cpio")).unwrap();
    assert_eq!(protect(), first);
    create(&root.path().join("export")).unwrap();
    assert_eq!(taken_by_git(root.path()), ["site.toml"]);
}

#[test]
fn a_file_is_replaced_only_when_the_new_one_is_complete() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("web.hearth");
    let written = |bytes: &[u8]| {
        let mut file = PartialFile::create(&path).unwrap();
        file.write(bytes).unwrap();
        file
    };
    let file = written(b"one");
    assert!(!path.exists());
    assert!(file.finish_new().unwrap());
    drop(written(b"two"));
    assert!(!written(b"three").finish_new().unwrap());
    assert_eq!(fs::read(&path).unwrap(), b"one");
    written(b"four").finish().unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"four");
    // Nothing is left behind, and a folder that Git will not see gets no `.gitignore`.
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

/// Calls that create something with the permissions that the umask leaves.
const PUBLIC_CALLS: [&str; 10] = [
    "File::create",
    "fs::write(",
    "fs::copy(",
    "fs::create_dir",
    "DirBuilder",
    ".create(true)",
    ".create_new(true)",
    "tempdir(",
    "tempdir_in(",
    "TempDir::new",
];

/// The files that may have such calls, and why.
const EXEMPT: [(&str, &str); 11] = [
    ("backup/src/damage.rs", "restic's own folders"),
    ("backup/src/reserve.rs", "random bytes in a repository"),
    (
        "backup/src/stage.rs",
        "a tree in a private folder, whose modes restic records",
    ),
    (
        "client/src/workflows/kept_config/folder.rs",
        "the folders of a configuration",
    ),
    (
        "pack/src/formats/container_runtime.rs",
        "the public kernel and init",
    ),
    ("pack/src/formats/debian.rs", "Debian's packages"),
    ("src/commands/new/mod.rs", "the folder of a configuration"),
    ("src/commands/quick.rs", "the example configuration"),
    ("src/commands/upgrade.rs", "the hypervisor's image"),
    ("src/flash/firmware.rs", "the Raspberry Pi's firmware"),
    ("src/manual.rs", "manual pages"),
];

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_str().unwrap();
        if stem.ends_with("tests") || stem == "private" {
            continue;
        }
        match path.is_dir() {
            true => sources(&path, found),
            false => found.extend(
                path.extension()
                    .is_some_and(|it| it == "rs")
                    .then_some(path),
            ),
        }
    }
}

#[test]
fn the_tool_creates_files_only_through_this_module() {
    let (ctl, mut files) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap(),
        Vec::new(),
    );
    for folder in [
        "src",
        "backup/src",
        "client/src",
        "common/src",
        "lab/src",
        "pack/src",
        "server/src",
    ] {
        sources(&ctl.join(folder), &mut files);
    }
    files.retain(|path| {
        let text = fs::read_to_string(path)
            .unwrap()
            .replace("PartialFile::", "")
            .replace("ExportFile::", "");
        let code = text.split("\nmod tests {").next().unwrap();
        let statements = code
            .split(';')
            .filter(|it| !it.contains("private::options()"));
        statements
            .into_iter()
            .any(|it| PUBLIC_CALLS.iter().any(|call| it.contains(call)))
    });
    let mut found = Vec::from_iter(
        files
            .iter()
            .map(|it| it.strip_prefix(ctl).unwrap().to_str().unwrap()),
    );
    found.sort_unstable();
    assert_eq!(
        found,
        EXEMPT.map(|it| it.0),
        "use `hearth_common::private`, or exempt a file that has no secrets"
    );
}
