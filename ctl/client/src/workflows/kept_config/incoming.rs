//! What the kept configuration has that a folder lacks, and how the folder gets it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use hearth_common::private::Access;
use hearth_common::source::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::{DocumentMut, Item};

use super::folder::{self, Folder, is_inside, mirrored};
use super::merge::{Changes, merge};
use super::pull::has_digest;
use super::{Bundle, Kept, KeptFile, parse, references};
use crate::workflows::create::configuration;
use crate::{Code, Error, Result};

/// A folder that has been brought up to date with its cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Merged {
    /// The keys and files that it has taken from the cluster.
    pub taken: Vec<String>,
    /// Those that both have changed. The folder keeps its own version, unless it is the server guest's.
    pub conflicts: Vec<String>,
    /// Copies of the files that were replaced, and of the cluster's new secret files that were not taken.
    pub saved: Vec<PathBuf>,
    /// The files that the configuration names and no board has.
    pub missing: Vec<String>,
}

/// Whose folder it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// A person's, whose edits win a conflict and are never discarded.
    Operator,
    /// The server guest's, which gives way to the cluster.
    Server,
}

/// A merge that is worked out, but not written.
pub struct Incoming<'a> {
    folder: Folder<'a>,
    kept: &'a Kept,
    owner: Owner,
    /// Without one, the folder's own edits cannot be told from what it lacks, and the cluster's version is taken.
    ancestor: Option<Bundle>,
    document: DocumentMut,
    /// By their paths here. An image is `None`: it is removed, so that it is fetched again.
    files: BTreeMap<String, Option<&'a str>>,
    pub lock: String,
    pub changes: Changes,
}

impl<'a> Incoming<'a> {
    pub fn new(folder: Folder<'a>, kept: &'a Kept, owner: Owner) -> Result<Self> {
        let theirs = &kept.bundle;
        let ancestor = match folder.ancestor_digest()? {
            Some(digest) if digest == kept.digest => Some(theirs.clone()),
            _ => folder.ancestor()?.map(|it| it.bundle),
        };
        let (ours, places) = match folder.0.exists() {
            true => (folder.read()?, folder.places()?),
            false => (theirs.clone(), BTreeMap::new()),
        };
        let base = ancestor.as_ref().unwrap_or(&ours);
        let (document, mut changes) = merge_texts([base, &ours, theirs], owner)?;
        let lock = merge_locks([base, &ours, theirs], &mut changes)?;
        let mut incoming = Self {
            folder,
            kept,
            owner,
            ancestor,
            document,
            files: BTreeMap::new(),
            lock,
            changes,
        };
        let place = |name: &str| places.get(name).cloned().unwrap_or_else(|| mirrored(name));
        for name in references::all(&incoming.document).into_keys() {
            incoming.compare_file(&name, place(&name), places.contains_key(&name));
        }
        references::rewrite(&mut incoming.document, place);
        Ok(incoming)
    }

    /// An operator's file is replaced only if it is inside the folder, and their configuration `has_named` it before.
    fn compare_file(&mut self, name: &str, place: String, has_named: bool) {
        let (path, theirs, base) = (
            self.folder.path(&place),
            &self.kept.bundle,
            self.ancestor.as_ref(),
        );
        let text = theirs.text(name);
        if !path.exists() {
            if text.is_some() && is_inside(&place) {
                self.files.insert(place, text);
            }
            return;
        }
        let (own, old) = (
            || fs::read_to_string(&path).ok(),
            base.and_then(|it| it.text(name)),
        );
        let (has_changed, is_edited) = match theirs.files.get(name) {
            Some(new @ KeptFile::Image(sha256)) => {
                let old = base.and_then(|it| it.files.get(name));
                (
                    old.is_some_and(|it| it != new) && !has_digest(&path, sha256),
                    false,
                )
            }
            _ if text.is_none() || text == old => return,
            _ => (
                own().as_deref() != text,
                base.is_some() && own().as_deref() != old,
            ),
        };
        let may_replace = self.owner == Owner::Server || has_named && !is_edited;
        if has_changed && may_replace && is_inside(&place) {
            self.changes.taken.push(format!("the file {name}"));
            self.files.insert(place, text);
        } else if has_changed {
            self.changes.conflicts.push(format!("the file {name}"));
        }
    }

    /// Writes the files, then the configuration, then the lock. After a crash, the same merge completes it.
    pub fn write(self) -> Result<Merged> {
        let (folder, is_server) = (self.folder, self.owner == Owner::Server);
        let source = Source {
            path: folder.0.into(),
            text: self.document.to_string(),
        };
        if is_server && let Err(problems) = hearth_pack::outline(&source) {
            let first = problems.first().map_or("", |it| &it.message);
            return Err(Code::Configuration.error(text!(
                "the server cannot read the cluster's configuration ({first}): `hearth upgrade` gives it your release"
            )));
        }
        folder.create_private_folder()?;
        let mut saved = Vec::new();
        for (place, text) in &self.files {
            let path = folder.prepare(place)?;
            // Even the server keeps a former password, which may be the only one for older backups.
            if path.exists() && (text.is_some() || !is_server) {
                saved.push(folder.save_copy(&path)?);
            }
            match text {
                Some(text) => folder::write(&path, text.as_bytes(), self.access(place))?,
                None => {
                    fs::remove_file(&path).map_err(|error| Error::file("remove", &path, error))?
                }
            }
        }
        if folder.0.exists() {
            let old = Source::read(folder.0)?;
            let new = configuration::with_text(&old, source.text);
            if new.text != old.text {
                saved.extend(
                    self.ancestor
                        .is_none()
                        .then(|| folder.save_copy(folder.0))
                        .transpose()?,
                );
                configuration::write(&new)?;
            }
        } else {
            folder::write(folder.0, source.text.as_bytes(), Access::Versioned)?;
        }
        if is_server {
            self.remove_unused_files();
        } else {
            saved.extend(self.save_unused_secrets()?);
        }
        let is_shared = is_server || self.kept.bundle.secrets.is_some();
        folder.commit(&self.lock, is_shared.then_some(self.kept))?;
        Ok(Merged {
            taken: self.changes.taken,
            conflicts: self.changes.conflicts,
            saved,
            missing: Vec::new(),
        })
    }

    /// Keys and user data for cloud-init belong to the configuration. Every other file that it brings is a secret.
    fn access(&self, place: &str) -> Access {
        match self.kept.bundle.files.contains_key(place) {
            true => Access::Versioned,
            false => Access::Private,
        }
    }

    /// A password that has lost a conflict may be the only one for some backups, and the next `apply` drops it.
    fn save_unused_secrets(&self) -> Result<Vec<PathBuf>> {
        let (own, mut saved) = (self.folder.read()?, Vec::new());
        for (name, text) in self.kept.bundle.secrets.iter().flatten() {
            let mut known = self.ancestor.iter().chain([&own]);
            if known.all(|it| it.text(name) != Some(text.as_str())) {
                let path = self.folder.unused_path("unused", name.as_ref())?;
                folder::write(&path, text.as_bytes(), Access::Private)?;
                saved.push(path);
            }
        }
        Ok(saved)
    }

    fn remove_unused_files(&self) {
        let used = references::all(&self.document);
        let former = self.ancestor.iter().flat_map(|it| it.files.keys());
        for place in former
            .map(|it| mirrored(it))
            .filter(|it| !used.contains_key(it))
        {
            // It may never have been fetched.
            let _ = fs::remove_file(self.folder.path(&place));
        }
    }
}

fn merge_texts(sides: [&Bundle; 3], owner: Owner) -> Result<(DocumentMut, Changes)> {
    let [base, ours, theirs] = sides.map(|it| parse(&it.configuration));
    let (base, ours, mut theirs) = (base?, ours?, theirs?);
    let mut merged = ours.clone();
    let changes = merge(&base, &mut merged, &theirs);
    // Starting from the cluster's text brings its comments along.
    if owner == Owner::Server || sides[0].configuration == sides[1].configuration {
        merge(&base, &mut theirs, &ours);
        merged = theirs;
    }
    Ok((merged, changes))
}

/// The cluster's lock wins a conflict. Only the boards' numbers count as a change, since pins follow the guests anyway.
fn merge_locks(sides: [&Bundle; 3], changes: &mut Changes) -> Result<String> {
    let text = |it: &Bundle| {
        parse(
            it.lock
                .as_deref()
                .or(sides[1].lock.as_deref())
                .unwrap_or_default(),
        )
    };
    let [base, ours, theirs] = sides.map(text);
    let (base, ours, mut merged) = (base?, ours?, theirs?);
    merge(&base, &mut merged, &ours);
    let [own, new] = [&ours, &merged].map(|it| it.get("edition").and_then(Item::as_integer));
    if let Some(edition) = own.max(new) {
        merged["edition"] = toml_edit::value(edition);
    }
    let [own, new] = [&ours, &merged].map(|it| it.get("boards").map(Item::to_string));
    if own.is_some() && own != new {
        changes.taken.push("the boards' numbers".into());
    }
    Ok(merged.to_string())
}
