//! Step-by-step pages: their commands are typed into one shell, and judged by what the page says that one sees.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::programs::outside_cargo;
use crate::{paths, saw, slots};

/// The chapter whose commands are not run here: who runs this test has done that.
const INSTALL: &str = "## 1. Install";
/// What stands in the output before that of each block.
const MARK: &str = "== next block";
/// What the page's lab is called.
const LAB: &str = "home";
const BOARDS: [&str; 3] = ["alpha", "beta", "gamma"];

/// Commands, and what one sees then: nothing, if the page does not say.
#[derive(Default)]
struct Block {
    commands: String,
    seen: String,
}

/// The page's blocks, in their order, without those of [`INSTALL`] and those marked `text`.
fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut chapter = "";
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("## ") {
            chapter = line;
        }
        let Some(kind) = line.strip_prefix("```") else {
            continue;
        };
        let inside = lines.by_ref().take_while(|line| *line != "```");
        let text: String = inside.flat_map(|line| [line, "\n"]).collect();
        match (chapter, kind) {
            (INSTALL, _) | (_, "text") => {}
            (_, "sh") => blocks.push(Block {
                commands: text,
                seen: String::new(),
            }),
            (_, "") => blocks.last_mut().expect("commands before it").seen = text,
            _ => panic!("what is a block of {kind:?}?"),
        }
    }
    blocks
}

/// How often each word is there that is the same in every run: not the numbers, but for those behind a `#`, and any
/// board for any other.
fn words(text: &str) -> HashMap<&str, usize> {
    let mut words = HashMap::new();
    for word in text.split_whitespace() {
        let varies = word.contains(|c: char| c.is_ascii_digit()) && !word.starts_with('#');
        if varies || !word.contains(|c: char| c.is_ascii_alphanumeric()) {
            continue;
        }
        let name = word.trim_end_matches([':', '.', ',', ';']);
        let word = if BOARDS.contains(&name) {
            "BOARD"
        } else {
            word
        };
        *words.entry(word).or_default() += 1;
    }
    words
}

/// A newcomer's home, and the lab that is started from it; dropping ends that.
struct Newcomer {
    home: PathBuf,
    lab: String,
}

impl Newcomer {
    fn new(test: &str) -> Self {
        let home = paths::results().join(test);
        let _ = fs::remove_dir_all(&home);
        fs::create_dir_all(&home).expect("a home");
        symlink(paths::project(), home.join("hearth")).expect("the checkout in it");
        // Other tests have labs, too.
        let lab = format!("{test}-{}", std::process::id());
        Self { home, lab }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = outside_cargo(program);
        command
            .current_dir(&self.home)
            .env("HOME", &self.home)
            .env("HEARTH_LAB", &self.lab)
            .env("HEARTH_LAB_OWNER", std::process::id().to_string())
            .env_remove("HEARTH_CLUSTER")
            .env_remove("XDG_STATE_HOME")
            .stdin(Stdio::null());
        command
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        let tool = paths::tool();
        let tool = tool.to_str().expect("a path of text");
        let _ = self.command(tool).args(["lab", "down"]).output();
    }
}

/// Types `prelude`, and then the page's commands.
pub fn follow(test: &str, page: &str, prelude: &str) {
    let page = fs::read_to_string(paths::project().join(page)).expect("the page");
    let blocks = blocks(&page);
    // A terminal shows both streams.
    let mut script = format!("exec 2>&1\n{prelude}\n");
    for block in &blocks {
        script += &format!("echo '{MARK}'\n{}", block.commands);
    }
    let _slots = slots::take(slots::HALF);
    let newcomer = Newcomer::new(test);
    let typed = newcomer.home.join("typed");
    fs::write(&typed, script).expect("the commands written");
    let output = newcomer.command("bash").arg("-e").arg(&typed).output();
    let output = output.expect("a shell");
    let said = String::from_utf8_lossy(&output.stdout).replace(&newcomer.lab, LAB);
    fs::write(newcomer.home.with_extension("log"), &said).expect("the output written");
    assert!(output.status.success(), "{said}");

    let seen: Vec<&str> = said.split(MARK).skip(1).collect();
    assert_eq!(seen.len(), blocks.len(), "{said}");
    for (block, seen) in blocks.iter().zip(seen) {
        let found = words(seen);
        for (word, count) in words(&block.seen) {
            assert!(
                found.get(word).is_some_and(|found| *found >= count),
                "no {word:?} behind\n{}but\n{seen}",
                block.commands
            );
        }
    }
    saw!(
        test,
        "{} blocks of commands, and what they say",
        blocks.len()
    );
    fs::remove_dir_all(&newcomer.home).expect("its home removed");
}
