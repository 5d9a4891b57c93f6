//! Checks that references into and out of the documentation lead somewhere, and that the manual stays short.

use std::fs;
use std::path::{Path, PathBuf};

/// The top-level folders. A code span that starts with one of them is taken for a source path.
const FOLDERS: [&str; 8] = [
    "cluster-proto/",
    "ctl/",
    "docs/",
    "el2-hyp/",
    "kernel/",
    "platform/",
    "scripts/",
    "tests/",
];
/// Folders that builds and fuzzers fill.
const GENERATED: [&str; 5] = ["target", "corpus", "artifacts", "node_modules", "generated"];
/// A path in QEMU's documentation, which the qcow2 reader cites.
const FOREIGN: &str = "docs/interop/";
/// The most words that each part of the manual may have, as `wc -w` counts them.
const WORD_LIMITS: [(&[&str], usize); 2] = [
    (&["index.md", "tutorial.md", "how-to", "concepts"], 32_000),
    (&["internals"], 48_000),
];

/// A text file of the project.
struct File {
    path: PathBuf,
    text: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace")
}

/// The text files below `folder` with one of these extensions; `""` matches scripts, which have none.
fn files_below(folder: &Path, extensions: &[&str]) -> Vec<File> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let entry = entry.expect("an entry");
        let path = entry.path();
        if GENERATED.iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        let extension = path.extension().unwrap_or_default();
        if path.is_dir() {
            files.extend(files_below(&path, extensions));
        } else if extensions.iter().any(|wanted| extension == *wanted)
            && let Ok(text) = fs::read_to_string(&path)
        {
            files.push(File { path, text });
        }
    }
    files
}

fn pages() -> Vec<File> {
    let mut pages = files_below(&root().join("docs"), &["md"]);
    for name in [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "tests/releases/README.md",
    ] {
        let path = root().join(name);
        let text = fs::read_to_string(&path).expect("a page");
        pages.push(File { path, text });
    }
    pages
}

/// The parts of a page outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2)
}

/// The targets of a page's relative links.
fn links(page: &str) -> impl Iterator<Item = &str> {
    prose(page)
        .flat_map(|part| part.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next())
        .filter(|target| !target.contains("://"))
}

/// The anchor that GitHub derives from a heading line.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    title
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}

/// The file that a link on `page` points to.
fn linked_file(page: &Path, link: &str) -> PathBuf {
    match link.split('#').next() {
        None | Some("") => page.to_owned(),
        Some(path) => page.parent().expect("a folder").join(path),
    }
}

/// True if the link's file exists, and has the link's anchor if there is one.
fn resolves(page: &Path, link: &str) -> bool {
    let file = linked_file(page, link);
    let Some((_, wanted)) = link.split_once('#') else {
        return file.exists();
    };
    fs::read_to_string(file).is_ok_and(|text| {
        prose(&text)
            .flat_map(str::lines)
            .any(|line| line.starts_with('#') && anchor(line) == wanted)
    })
}

/// The path at the start of `text`, without a sentence's final stop.
fn leading_path(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c));
    text[..end.unwrap_or(text.len())].trim_end_matches('.')
}

/// Fails with every broken reference that `find` returns for `files`.
#[track_caller]
fn assert_none_broken(files: &[File], find: impl Fn(&File) -> Vec<&str>) {
    let mut broken = Vec::new();
    for file in files {
        for reference in find(file) {
            broken.push(format!("{}: {reference}", file.path.display()));
        }
    }
    assert!(
        broken.is_empty(),
        "broken references:\n{}",
        broken.join("\n")
    );
}

#[test]
fn missing_files_and_anchors_are_detected() {
    let page =
        "[a](#limits) [b](#nowhere) [c](none.md) [d](https://example.org)\n```\n[e](code)\n```\n";
    let readme = root().join("README.md");
    let broken: Vec<_> = links(page)
        .filter(|link| !resolves(&readme, link))
        .collect();
    assert_eq!(broken, ["#nowhere", "none.md"]);
    assert_eq!(
        anchor("## 3. A guest's `cluster.toml`"),
        "3-a-guests-clustertoml"
    );
}

#[test]
fn links_and_anchors_resolve() {
    assert_none_broken(&pages(), |page| {
        links(&page.text)
            .filter(|link| !resolves(&page.path, link))
            .collect()
    });
}

#[test]
fn source_paths_in_the_docs_exist() {
    assert_none_broken(&pages(), |page| {
        prose(&page.text)
            .flat_map(|part| part.split('`').skip(1).step_by(2))
            .filter(|span| FOLDERS.iter().any(|folder| span.starts_with(folder)))
            .map(leading_path)
            .filter(|path| !path.split('/').any(|name| GENERATED.contains(&name)))
            .filter(|path| !root().join(path).exists())
            .collect()
    });
}

#[test]
fn pages_named_in_code_and_scripts_exist() {
    let readme = root().join("README.md");
    let sources: Vec<_> = FOLDERS
        .iter()
        .flat_map(|folder| files_below(&root().join(folder), &["rs", "S", "toml", "txt", "sh", ""]))
        .collect();
    assert_none_broken(&sources, |file| {
        file.text
            .match_indices("docs/")
            .map(|(start, _)| leading_path(&file.text[start..]))
            .filter(|path| !path.starts_with(FOREIGN) && !resolves(&readme, path))
            .collect()
    });
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let summary = root().join("docs/SUMMARY.md");
    let contents = fs::read_to_string(&summary).unwrap();
    for page in files_below(&root().join("docs"), &["md"]) {
        let is_listed = links(&contents).any(|link| linked_file(&summary, link) == page.path);
        assert!(
            is_listed || page.path == summary,
            "add {} to SUMMARY.md",
            page.path.display()
        );
    }
}

/// The built manual has nothing but its own folder.
#[test]
fn links_stay_within_the_manual() {
    let manual = root().join("docs").canonicalize().unwrap();
    assert_none_broken(&files_below(&manual, &["md"]), |page| {
        let target = |link| linked_file(&page.path, link).canonicalize();
        links(&page.text)
            .filter(|link| target(link).is_ok_and(|it| !it.starts_with(&manual)))
            .collect()
    });
}

#[test]
fn the_manual_stays_within_its_word_limits() {
    let (manual, pages) = (root().join("docs"), pages());
    for (parts, limit) in WORD_LIMITS {
        let words: usize = pages
            .iter()
            .filter(|page| {
                parts
                    .iter()
                    .any(|it| page.path.starts_with(manual.join(it)))
            })
            .map(|page| page.text.split_whitespace().count())
            .sum();
        assert!(words <= limit, "{parts:?} have {words} words");
    }
}
