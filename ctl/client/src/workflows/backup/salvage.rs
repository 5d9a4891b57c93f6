//! Saves the sound data in damaged packs, which restic does by itself only from version 0.17 on.
//!
//! Without this, removing a pack would also destroy the backups that need only its sound part. restic cuts a file that
//! holds one blob into that same blob, so backing such files up stores the blobs again under their IDs.

use std::fs;

use serde::Deserialize;

use super::prune::forget;
use super::restic::{Restic, is_id};
use super::scratch::{Scratch, scratch_error};
use super::stage::Summary;
use crate::{Code, Result};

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
        for index in restic.list("index")? {
            let text = restic.run(&["cat", "index", "--no-lock", &index])?;
            let index: Index = serde_json::from_slice(&text)
                .map_err(|why| Code::Failed.error(format!("cannot read restic's index: {why}")))?;
            let damaged = index.packs.iter().filter(|it| packs.contains(&it.id));
            let blobs = damaged.flat_map(|it| &it.blobs);
            for blob in blobs.filter(|it| it.kind == "data" && is_id(&it.id)) {
                match restic.run(&["cat", "blob", "--no-lock", &blob.id]) {
                    Ok(bytes) => {
                        let path = scratch.path().join(&blob.id);
                        fs::write(&path, bytes).map_err(|error| scratch_error(&path, error))?;
                        is_empty = false;
                    }
                    Err(error) if matches!(error.code, Code::Damaged | Code::Failed) => {}
                    Err(error) => return Err(error),
                }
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
