//! Finds the damaged files of a repository and the backups that need them, and takes those files out.
//!
//! restic trusts its index: while that lists a damaged pack, every backup with the same data reuses the pack.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use hearth_client::words::listed;
use hearth_client::{Code, Error, Result};

use super::catalog::{Backup, Catalog};
use super::restic::{ID_BATCH, Restic, SHORT_ID_DIGITS, is_damaged, is_id};
use super::salvage::{Salvage, lost_trees};
use super::scratch::Scratch;

/// The folder of a repository into which its damaged files are moved. restic ignores it.
const QUARANTINE: &str = "damaged";
/// The folder in that one where a pack waits until its sound blobs are stored again.
const UNSALVAGED: &str = "unsalvaged";
/// The first version of restic that saves what is sound in a damaged pack.
const SALVAGES_SINCE: (u32, u32) = (0, 17);
/// What `restic check` says of packs that are sound, or that it may yet read.
const HINTS: [&str; 4] = [
    "not referenced",
    "several indexes",
    "mix of tree and data",
    "retrying after",
];

/// What is wrong with one repository.
pub struct Damage {
    /// It does not use the cache.
    pub restic: Restic,
    /// The files that exist and are damaged, by ID.
    packs: Vec<String>,
    snapshots: Vec<String>,
    /// True if there are damaged packs, and this restic cannot repair them.
    must_move_packs: bool,
    /// True if restic could not get as far as reading the packs.
    pub is_unread: bool,
    /// The backups of all clusters that need a damaged or missing pack, or lack data already.
    pub backups: Vec<Backup>,
    /// The same for the passes of unfinished backups.
    pub passes: Vec<Backup>,
}

impl Damage {
    /// Reads the whole repository. Returns `None` if it is sound.
    pub fn find(restic: &Restic) -> Result<Option<Self>> {
        let (restic, mut catalog) = (restic.without_cache(), Catalog::default());
        undo_interrupted_salvage(&restic)?;
        catalog.read(&restic)?;
        let checked = restic.run_in(None, &["check", "--read-data"]);
        if !is_damaged(checked.output)? && catalog.unreadable.is_empty() {
            return Ok(None);
        }
        let is_hint = |line: &&str| HINTS.iter().any(|it| line.contains(it));
        let complaints = Vec::from_iter(checked.errors.lines().filter(|it| !is_hint(it)));
        let packs = damaged_files(&restic, Kind::Pack, &complaints.join("\n"))?;
        let mut damage = Self {
            must_move_packs: !packs.is_empty() && !can_salvage(&restic)?,
            packs,
            snapshots: damaged_files(&restic, Kind::Snapshot, &catalog.unreadable.join("\n"))?,
            is_unread: checked.errors.contains("loading index"),
            backups: Vec::new(),
            passes: Vec::new(),
            restic,
        };
        // Rebuilding the index may restore all of them, and nothing can be known before.
        if damage.is_unread {
            return Ok(Some(damage));
        }
        let missing = complaints.iter().filter_map(|it| {
            let id = it.strip_prefix("pack ")?.strip_suffix(": does not exist");
            id.filter(|it| is_id(it))
        });
        let packs = Vec::from_iter(damage.packs.iter().map(String::as_str).chain(missing));
        let users = users_of(&damage.restic, &["--pack"], &packs)?;
        let trees = match damage.must_move_packs {
            true => lost_trees(&damage.restic, &damage.packs)?,
            false => Vec::new(),
        };
        for (all, affected) in [
            (catalog.complete, &mut damage.backups),
            (catalog.partial, &mut damage.passes),
        ] {
            for backup in all {
                if users.contains(&backup.id)
                    || lacks_data(&damage.restic, &backup)?
                    || shares_trees(&damage.restic, &backup, &trees)?
                {
                    affected.push(backup);
                }
            }
        }
        Ok(Some(damage))
    }

    /// The plan's line for [`Self::remove`].
    ///
    /// # Errors
    /// The repository is on another machine, and has files that restic cannot remove.
    pub fn describe(&self) -> Result<String> {
        let location = &self.restic.config.location;
        let moved = self.files_to_move();
        if self.restic.folder().is_none() && !moved.is_empty() {
            let paths = Vec::from_iter(moved.iter().map(|it| it.display().to_string()));
            return Err(Code::Unsupported.error(text!(
                "restic cannot remove the damaged files of {location}. Move {} out of it, and repeat `hearth backup repair`{}",
                listed(&paths, "and"),
                match self.must_move_packs {
                    true => ". Better, repeat it with restic 0.17 or later, which saves the sound part of a pack",
                    false => "",
                }
            )));
        }
        let mut text = format!("the index of {location} is rebuilt");
        if let count @ 1.. = self.packs.len() + self.snapshots.len() {
            text += &format!(", without its damaged files ({count})");
        }
        if !moved.is_empty() {
            text += &format!("; they are kept in {location}/{QUARANTINE} until you delete them");
        }
        if let count @ 1.. = self.snapshots.len() {
            text += &format!("; the backups in the unreadable snapshot files ({count}) are lost");
        }
        Ok(text)
    }

    /// The files that restic cannot take out by itself, relative to the repository.
    fn files_to_move(&self) -> Vec<PathBuf> {
        let packs = self.packs.iter().filter(|_| self.must_move_packs);
        let packs = packs.map(|it| Kind::Pack.path(it));
        let snapshots = self.snapshots.iter().map(|it| Kind::Snapshot.path(it));
        packs.chain(snapshots).collect()
    }

    /// Takes the damaged files out of the repository and its index.
    pub fn remove(&self) -> Result<()> {
        if let Some(folder) = self.restic.folder() {
            let quarantine = folder.join(QUARANTINE);
            for file in self.snapshots.iter().map(|it| Kind::Snapshot.path(it)) {
                move_file(&folder.join(&file), &quarantine.join(&file))?;
            }
            if self.must_move_packs {
                let salvage = Salvage::read(&self.restic, &self.packs)?;
                let waiting = |id: &str| quarantine.join(UNSALVAGED).join(id);
                for id in &self.packs {
                    move_file(&folder.join(Kind::Pack.path(id)), &waiting(id))?;
                }
                self.restic.run(&["rebuild-index"])?;
                salvage.store(&self.restic)?;
                let mut packs = self.packs.iter();
                return packs.try_for_each(|id| {
                    move_file(&waiting(id), &quarantine.join(Kind::Pack.path(id)))
                });
            }
        }
        if !self.must_move_packs {
            for batch in self.packs.chunks(ID_BATCH) {
                // restic leaves a copy of each pack in its working directory.
                let scratch = Scratch::new()?;
                let ids = batch.iter().map(String::as_str);
                let arguments = Vec::from_iter(["repair", "packs"].into_iter().chain(ids));
                self.restic
                    .run_in(Some(scratch.path()), &arguments)
                    .output?;
            }
        }
        self.restic.run(&["rebuild-index"]).map(drop)
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Pack,
    Snapshot,
}

impl Kind {
    fn path(self, id: &str) -> PathBuf {
        match self {
            Self::Pack => ["data", &id[..2], id].iter().collect(),
            Self::Snapshot => ["snapshots", id].iter().collect(),
        }
    }
}

fn move_file(from: &Path, to: &Path) -> Result<()> {
    let moved = to
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::rename(from, to));
    moved.map_err(|error| Error::file("move", from, error))
}

/// Puts back the packs that a repair has taken out without storing their sound blobs.
fn undo_interrupted_salvage(restic: &Restic) -> Result<()> {
    let Some(folder) = restic.folder() else {
        return Ok(());
    };
    let waiting = folder.join(QUARANTINE).join(UNSALVAGED);
    let entries = fs::read_dir(&waiting).into_iter().flatten().flatten();
    let names = entries.filter_map(|it| it.file_name().into_string().ok());
    let ids = Vec::from_iter(names.filter(|it| is_id(it)));
    for id in &ids {
        move_file(&waiting.join(id), &folder.join(Kind::Pack.path(id)))?;
    }
    match ids.is_empty() {
        true => Ok(()),
        false => restic.run(&["rebuild-index"]).map(drop),
    }
}

/// True if the index lacks something of a backup.
pub fn lacks_data(restic: &Restic, backup: &Backup) -> Result<bool> {
    is_damaged(restic.run(&["stats", "--mode", "raw-data", "--no-lock", &backup.id]))
}

/// The files that restic's `complaints` name. Each is read again, and verified against its name, which is its digest:
/// restic also complains of a file that it may not read, or could not fetch.
fn damaged_files(restic: &Restic, kind: Kind, complaints: &str) -> Result<Vec<String>> {
    let all = match kind {
        _ if complaints.is_empty() => Vec::new(),
        Kind::Pack => restic.list("packs")?,
        Kind::Snapshot => restic.list("snapshots")?,
    };
    let words = complaints.split(|it: char| !it.is_ascii_hexdigit());
    let named = BTreeSet::from_iter(words.filter_map(|it| it.get(..SHORT_ID_DIGITS)));
    let mut damaged = Vec::new();
    let is_named = |id: &String| named.contains(&id[..SHORT_ID_DIGITS]);
    for id in all.into_iter().filter(is_named) {
        let is_sound = match restic.folder().map(|it| it.join(kind.path(&id))) {
            Some(path) => {
                has_digest(&path, &id).map_err(|error| Error::file("read", &path, error))?
            }
            None => is_sound_remotely(restic, kind, &id)?,
        };
        damaged.extend((!is_sound).then_some(id));
    }
    Ok(damaged)
}

fn is_sound_remotely(restic: &Restic, kind: Kind, id: &str) -> Result<bool> {
    let read = match kind {
        Kind::Pack => restic
            .run(&["cat", "pack", "--no-lock", id])
            .map(|it| hearth_pack::digest(&it).to_string() == id),
        // restic prints it decrypted, and has checked it.
        Kind::Snapshot => restic
            .run(&["cat", "snapshot", "--no-lock", id])
            .map(|_| true),
    };
    read.or_else(|error| is_damaged(Err::<(), _>(error)).map(|_| false))
}

fn has_digest(path: &Path, id: &str) -> io::Result<bool> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(error),
        read => Ok(read.is_ok_and(|it| hearth_pack::digest(&it).to_string() == id)),
    }
}

/// The IDs of the snapshots in which `restic find` with these options finds any of `ids`. Those with a damaged tree
/// may be missing.
fn users_of(restic: &Restic, options: &[&str], ids: &[&str]) -> Result<BTreeSet<String>> {
    let mut users = BTreeSet::new();
    for batch in ids.chunks(ID_BATCH) {
        match restic.run(&[&["find", "--json", "--no-lock"], options, batch].concat()) {
            // The output is not always JSON: restic puts its complaints of unreadable trees in between.
            Ok(output) => {
                let text = String::from_utf8_lossy(&output);
                let values = text.split(r#""snapshot":""#).skip(1);
                users.extend(values.filter_map(|it| Some(it.split_once('"')?.0.to_owned())));
            }
            // The repair then removes no backup that its plan has not named, and asks to be repeated.
            Err(error) if matches!(error.code, Code::Damaged | Code::Failed) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(users)
}

/// True if a backup needs any of these trees. restic stops after as many matches as it was given trees, so one search
/// of all snapshots would miss some.
fn shares_trees(restic: &Restic, backup: &Backup, trees: &[String]) -> Result<bool> {
    let trees = Vec::from_iter(trees.iter().map(String::as_str));
    Ok(!users_of(restic, &["--snapshot", &backup.id, "--tree"], &trees)?.is_empty())
}

fn can_salvage(restic: &Restic) -> Result<bool> {
    let output = restic.run(&["version"])?;
    let text = String::from_utf8_lossy(&output);
    let mut numbers = text
        .split([' ', '.'])
        .filter_map(|it| it.parse::<u32>().ok());
    Ok(numbers.next().zip(numbers.next()) >= Some(SALVAGES_SINCE))
}
