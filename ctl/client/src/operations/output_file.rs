//! Checks whether an output file may be replaced.

use std::path::Path;

use hearth_pack::Size;

use crate::plan::loss::{Loss, LossKind};
use crate::{Code, Result};

/// Returns the loss of the file at `path` if there is one, or refuses unless `overwrite` is set.
pub fn replaced_file(path: &Path, overwrite: bool) -> Result<Vec<Loss>> {
    let Ok(metadata) = path.metadata() else {
        return Ok(Vec::new());
    };
    let name = path.display().to_string();
    if !overwrite {
        return Err(Code::AlreadyExists.error(format!("{name} exists; --force replaces it")));
    }
    let text = format!("the file {name} is replaced ({})", Size(metadata.len()));
    Ok(vec![Loss::new(LossKind::File, &name, text)])
}
