//! What each release with a site has stored opens without a board, and its published schemas still hold.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::NAMES;
use crate::boards::{command, hearth};

/// A release that has left a whole site in `tests/releases`.
pub struct Release {
    commit: &'static str,
    /// The files that hold the boards' pools.
    pools: [&'static str; 3],
    /// An event of the guest `rom` in the server's history, if the site has one.
    pub event: Option<&'static str>,
    /// When the viewer's token was created, in Unix milliseconds.
    pub token_created: &'static str,
}

const RELEASES: [Release; 3] = [
    Release {
        commit: "9d2b74e",
        pools: ["alpha.img", "beta.img", "gamma.img"],
        event: Some("rom was given to gamma"),
        token_created: "1798624682634",
    },
    Release {
        commit: "657d8d4",
        pools: ["alpha.img", "beta.img", "gamma.ssd.img"],
        event: Some("rom was assigned to gamma"),
        token_created: "1798922941272",
    },
    Release {
        commit: "384702d",
        pools: ["alpha.img", "beta.img", "gamma.img"],
        event: None,
        token_created: "1799148814964",
    },
];

/// Each release in turn. It prints their commits, so that a failed test's output ends with the release at fault.
pub fn releases() -> impl Iterator<Item = Release> {
    RELEASES
        .into_iter()
        .inspect(|it| println!("release {}", it.commit))
}

impl Release {
    fn file(&self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../tests/releases")
            .join(self.commit)
            .join(name)
    }

    /// The release's folder as its operator left it.
    pub fn unpacked(&self) -> TempDir {
        let site = TempDir::new().unwrap();
        let archives = ["site.tar.xz", "crds.tar.xz"].map(|name| self.file(name));
        for archive in archives.iter().filter(|it| it.exists()) {
            output_of(
                Command::new("tar")
                    .arg("-xf")
                    .arg(archive)
                    .current_dir(&site),
            );
        }
        fs::copy(self.file("cluster.toml"), site.path().join("cluster.toml")).unwrap();
        site
    }

    #[track_caller]
    fn assert_checksum(&self, site: &TempDir, file: &str) {
        let line = String::from_utf8(output_of(
            Command::new("sha256sum").arg(file).current_dir(site),
        ))
        .unwrap();
        let sums = fs::read_to_string(self.file("SHA256SUMS")).unwrap();
        assert!(sums.contains(&line), "{line}");
    }
}

#[track_caller]
fn output_of(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

#[track_caller]
fn answer(site: &TempDir, line: &str) -> Value {
    let words: Vec<_> = line.split(' ').chain(["--json"]).collect();
    let mut tool = command(site.path(), &words);
    serde_json::from_slice(&output_of(
        tool.env("XDG_CACHE_HOME", site.path().join("cache")),
    ))
    .unwrap()
}

#[test]
fn its_packages_open_and_its_configuration_packs_without_a_new_edition() {
    for release in releases() {
        let site = release.unpacked();
        let lock = || fs::read_to_string(site.path().join("cluster.lock")).unwrap();
        let before = lock();
        for board in NAMES {
            let released = answer(&site, &format!("show {board}.cpio"));
            assert_eq!(released["board"], board);
            assert_eq!(released["guests"][0]["name"], "count");
            answer(
                &site,
                &format!("pack cluster.toml --board {board} -o new.cpio"),
            );
            assert_eq!(answer(&site, "show new.cpio")["guests"], released["guests"]);
        }
        assert_eq!(lock(), before);
    }
}

#[test]
fn its_pools_are_intact() {
    for release in releases() {
        let site = release.unpacked();
        for pool in release.pools {
            answer(&site, &format!("volume check {pool}"));
        }
        for board in ["alpha", "beta"] {
            let listed = answer(&site, &format!("volume list {board}.img")).to_string();
            assert!(
                listed.contains("\"monday\"") && listed.contains("\"base\""),
                "{listed}"
            );
            answer(
                &site,
                &format!("volume export {board}.img twin-data twin-data.img --force"),
            );
            release.assert_checksum(&site, "twin-data.img");
        }
        let listed = answer(&site, &format!("volume list {}", release.pools[2])).to_string();
        assert!(listed.contains("\"logs\""), "{listed}");
    }
}

#[test]
fn a_card_whose_pool_has_moved_to_an_ssd_says_so() {
    for release in releases() {
        let cards = NAMES.map(|board| format!("{board}.img"));
        for card in cards
            .iter()
            .filter(|it| !release.pools.contains(&it.as_str()))
        {
            let site = release.unpacked();
            let refusal = hearth(site.path(), &["volume", "list", card]);
            let said = String::from_utf8_lossy(&refusal.stderr);
            assert!(
                !refusal.status.success() && said.contains("have moved"),
                "{refusal:?}"
            );
        }
    }
}

#[test]
fn its_pools_grow() {
    for release in releases() {
        let site = release.unpacked();
        let before = answer(&site, "volume list alpha.img");
        let disk = fs::File::options()
            .write(true)
            .open(site.path().join("alpha.img"));
        disk.unwrap().set_len(4 << 30).unwrap();
        answer(&site, "volume check alpha.img");
        let after = answer(&site, "board grow --disk alpha.img --size 8G --yes");
        assert!(after["free_bytes"].as_u64().unwrap() > 7 << 30, "{after}");
        assert_eq!(after["images"], before["images"]);
        answer(&site, "volume check alpha.img");
        answer(
            &site,
            "volume export alpha.img twin-data twin-data.img --force",
        );
        release.assert_checksum(&site, "twin-data.img");
    }
}

#[test]
fn its_backups_are_restored() {
    for release in releases() {
        let site = release.unpacked();
        for number in [1, 2] {
            let file = format!("backup-{number}.img");
            answer(
                &site,
                &format!("backup restore count --repository backups --number {number} --to {file}"),
            );
            release.assert_checksum(&site, &file);
        }
    }
}

/// Values of answers that only boards of earlier releases could cause.
const RETIRED_VALUES: [&str; 2] = ["older_release", "too_few_cores"];

/// The first place at which the schema `new` takes back something of `old`. Inputs must not get required keys either.
fn breach(old: &Value, new: &Value, is_input: bool) -> Option<String> {
    match old {
        Value::Object(fields) => {
            let is_input = is_input || old["additionalProperties"] == false;
            let required = |it: &Value| it["required"].as_array().map_or(0, Vec::len);
            if is_input && required(new) > required(old) {
                return Some(format!(" requires {}", new["required"]));
            }
            fields.iter().find_map(|(key, value)| match key.as_str() {
                "description" | "summary" | "version" if value.is_string() => None,
                // An answer may cease to be null.
                "type" if !is_input && *value == json!([new[key], "null"]) => None,
                _ => Some(format!(
                    "/{key}{}",
                    breach(value, &new[key], is_input || key == "spec")?
                )),
            })
        }
        Value::Array(items) => {
            let candidates = new.as_array().map_or(&[][..], Vec::as_slice);
            let is_kept = |item: &Value| {
                !is_input && RETIRED_VALUES.iter().any(|it| item["const"] == *it)
                    || candidates
                        .iter()
                        .any(|it| breach(item, it, is_input).is_none())
            };
            let at = items.iter().position(|it| !is_kept(it))?;
            Some(format!(
                "/{at}{}",
                breach(&items[at], &new[at], is_input).unwrap_or_default()
            ))
        }
        _ => (old != new).then(|| format!(" was {old}, and is {new}")),
    }
}

#[test]
fn a_schema_may_only_grow() {
    let old = json!({ "enum": ["a"], "description": "x" });
    assert_eq!(
        breach(
            &old,
            &json!({ "enum": ["b", "a"], "required": ["c"] }),
            false
        ),
        None
    );
    assert!(breach(&old, &json!({ "enum": ["a"], "required": ["c"] }), true).is_some());
    assert!(breach(&old, &json!({ "enum": ["b"] }), false).is_some());
    let (optional, present) = (
        json!({ "type": ["integer", "null"] }),
        json!({ "type": "integer" }),
    );
    assert_eq!(breach(&optional, &present, false), None);
    assert!(breach(&optional, &present, true).is_some());
    assert!(breach(&present, &optional, false).is_some());
}

#[test]
fn its_http_api_stays() {
    for release in releases() {
        let text = output_of(
            Command::new("xz")
                .arg("-dc")
                .arg(release.file("answers/openapi.json.xz")),
        );
        let released = serde_json::from_slice(&text).unwrap();
        assert_eq!(breach(&released, &hearth_server::openapi(), false), None);
    }
}

#[test]
fn its_kubernetes_resources_stay() {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes/chart");
    for release in releases() {
        let site = release.unpacked();
        for kind in ["guests", "guestservices", "placements", "sites"] {
            let [old, new] = [site.path(), &chart].map(|folder| {
                serde_json::from_slice(&fs::read(folder.join(format!("crds/{kind}.json"))).unwrap())
                    .unwrap()
            });
            assert_eq!(breach(&old, &new, false), None, "{kind}");
        }
    }
}
