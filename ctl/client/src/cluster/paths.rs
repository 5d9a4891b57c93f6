//! Paths as the configuration writes them.

use std::path::{self, Path};

use crate::{Client, Code, Error, Result};

/// The path of an existing file: relative if it is in the configuration's folder, and otherwise absolute.
pub(crate) fn path_text(client: &Client, file: &Path) -> Result<String> {
    if !file.exists() {
        return Err(Code::NotFound.error(format!("there is no file {}", file.display())));
    }
    if file.is_dir() {
        return Err(
            Code::InvalidRequest.error(format!("{} is a folder: name a file", file.display()))
        );
    }
    let absolute = |it: &Path| path::absolute(it).map_err(|error| Error::file("find", it, error));
    let file = absolute(file)?;
    let folder = absolute(&client.config().path)?.with_file_name("");
    let shortest = file.strip_prefix(folder).unwrap_or(&file);
    Ok(shortest.display().to_string())
}
