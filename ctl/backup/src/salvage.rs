//! Saves the sound data in damaged packs, which restic does by itself only from version 0.17 on.
//!
//! Without this, removing a pack would also destroy the backups that need only its sound part. restic cuts a file that
//! holds one blob into that same blob, so backing such files up stores the blobs again under their IDs.

use hearth_client::{Code, Result};
use hearth_common::private;
use serde::Deserialize;

use super::prune::forget;
use super::restic::{Restic, is_id};
use super::scratch::{Scratch, scratch_error};
use super::stage::Summary;

/// What `restic cat index` prints.
#[derive(Deserialize)]
struct Index {
    packs: Vec<Pack>,
}

#[derive(Deserialize)]
struct Pack {
    id: String,
    blobs: Vec<Blob>,
}

#[derive(Deserialize)]
struct Blob {
    id: String,
    #[serde(rename = "type")]
    kind: String,
}

/// Sound blobs, a file each.
pub struct Salvage {
    scratch: Scratch,
    is_empty: bool,
}

impl Salvage {
    /// Reads what it can from these packs. They must still be in the repository and its index.
    pub fn read(restic: &Restic, packs: &[String]) -> Result<Self> {
        let (scratch, mut is_empty) = (Scratch::new()?, true);
        for id in blobs_in(restic, packs, "data")? {
            match restic.run(&["cat", "blob", "--no-lock", &id]) {
                Ok(bytes) => {
                    let path = scratch.path().join(&id);
                    private::write(&path, bytes).map_err(|error| scratch_error(&path, error))?;
                    is_empty = false;
                }
                Err(error) if matches!(error.code, Code::Damaged | Code::Failed) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self { scratch, is_empty })
    }

    /// Stores the blobs again. The index must no longer list their packs.
    pub fn store(self, restic: &Restic) -> Result<()> {
        if self.is_empty {
            return Ok(());
        }
        let arguments = ["backup", "--json", "--quiet", "."];
        let output = restic
            .run_in(Some(self.scratch.path()), &arguments)
            .output?;
        let summary = Summary::find(&output);
        let summary = summary.ok_or_else(|| Code::Failed.error("restic gave no summary"))?;
        forget(restic, &[&summary.snapshot_id])
    }
}

/// The IDs of the trees in these packs. A salvage loses them all, because no file can be stored as a tree.
pub fn lost_trees(restic: &Restic, packs: &[String]) -> Result<Vec<String>> {
    blobs_in(restic, packs, "tree")
}

fn blobs_in(restic: &Restic, packs: &[String], kind: &str) -> Result<Vec<String>> {
    let mut ids = Vec::new();
    for index in restic.list("index")? {
        let text = restic.run(&["cat", "index", "--no-lock", &index])?;
        let index: Index = serde_json::from_slice(&text)
            .map_err(|why| Code::Failed.error(format!("cannot read restic's index: {why}")))?;
        let wanted = index.packs.into_iter().filter(|it| packs.contains(&it.id));
        let blobs = wanted.flat_map(|it| it.blobs);
        let blobs = blobs.filter(|it| it.kind == kind && is_id(&it.id));
        ids.extend(blobs.map(|it| it.id));
    }
    Ok(ids)
}
