//! What the commands write is private: neither `git add -A` nor another user of the machine gets it.

use std::fs;
use std::path::Path;
use std::process::Command;

const CONFIGURATION: &str = "[cluster]\nname = 'home'\n[[guest]]\nname = 'web'\nmemory = 64\nkernel = 'kernel'\n\
                             [backup]\nrepository = '/nowhere'\npassword_file = 'password'\n";

/// Runs a script that can call `hearth`, and returns its lines.
fn shell(folder: &Path, script: &str) -> Vec<String> {
    let script = format!("umask 022; hearth() {{ \"$0\" \"$@\" >/dev/null; }}; {script}");
    let output = Command::new("sh")
        .args(["-ec", &script, env!("CARGO_BIN_EXE_hearth")])
        .current_dir(folder)
        .env_remove("HEARTH_CLUSTER")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(String::from)
        .collect()
}

fn site() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kernel"), [1; 64]).unwrap();
    fs::write(folder.path().join("cluster.toml"), CONFIGURATION).unwrap();
    folder
}

fn taken_by_git(folder: &Path) -> Vec<String> {
    shell(
        folder,
        "git init -q; git -c core.excludesFile= add -A; git ls-files | grep -v '.gitignore$'",
    )
}

#[test]
fn only_the_configuration_is_public() {
    let folder = site();
    let public = shell(
        folder.path(),
        "mkdir elsewhere
         hearth pack cluster.toml -o elsewhere/package
         hearth key renew
         hearth volume init disk --size 64M
         hearth volume create disk data --size 1M
         hearth volume export disk data export
         hearth token create anna --role viewer
         find . -mindepth 1 -perm /077 ! -name .gitignore ! -name cluster.toml ! -name kernel | sort",
    );
    assert_eq!(public, ["./cluster.lock", "./elsewhere"]);
    assert_eq!(
        taken_by_git(folder.path()),
        ["cluster.lock", "cluster.toml", "kernel"]
    );
}

#[test]
fn any_command_protects_a_folder_that_has_no_rules_yet() {
    let folder = site();
    let rules = shell(
        folder.path(),
        "hearth pack cluster.toml -o alpha.cpio
         touch password export.img db.hearth notes.txt
         echo notes.txt >.gitignore
         hearth key renew
         head -n 1 .gitignore",
    );
    assert_eq!(rules, ["notes.txt"]);
    assert_eq!(
        taken_by_git(folder.path()),
        ["cluster.lock", "cluster.toml", "kernel"]
    );
}
