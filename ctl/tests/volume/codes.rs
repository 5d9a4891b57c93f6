//! The error codes of commands that need no cluster.

use super::*;

#[test]
fn errors_have_the_code_of_their_cause() {
    let folder = ready();
    let path = folder.path();
    done(path, &["create", "disk.img", "data", "--size", "8M"]);
    let disk = fs::read(path.join("disk.img")).unwrap();
    fs::write(path.join("short.img"), &disk[..disk.len() / 4]).unwrap();
    for (line, code) in [
        ("volume list none.img", "not_found"),
        ("volume remove disk.img none", "not_found"),
        ("volume init disk.img", "already_exists"),
        ("volume create disk.img data --size 1M", "already_exists"),
        ("volume export disk.img data short.img", "already_exists"),
        ("volume create disk.img more --size 30M", "no_space"),
        ("volume list short.img", "damaged"),
        ("flash cluster.toml -o disk.img", "already_exists"),
        ("flash cluster.toml -o none/card.img", "not_found"),
        ("witness --package short.img", "damaged"),
        ("lab links --name never-started", "not_found"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_hearth"))
            .args(line.split(' '))
            .arg("--json")
            .current_dir(path)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(3), "{line}");
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(answer["code"], code, "{line}: {answer}");
    }
}
