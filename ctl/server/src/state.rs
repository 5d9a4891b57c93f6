//! The folder in which a server keeps its tokens, history, notifications and images.

use std::fs::{self, File, TryLockError};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use hearth_client::{Code, Error, Result};
use hearth_common::private;

/// A server's state folder, which only its user can enter.
#[derive(Clone, Debug)]
pub struct StateFolder(PathBuf);

impl StateFolder {
    /// The default location for a configuration: `cluster.server` beside `cluster.toml`.
    pub fn beside(configuration: &Path) -> PathBuf {
        configuration.with_extension("server")
    }

    /// Opens the folder, and creates it if need be.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn open(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path).map_err(|error| Error::file("create", path, error))?;
        create_private_folder(&path)?;
        Ok(Self(path))
    }

    /// The address of the page of the server that has this folder, if one runs.
    pub fn running_server(&self) -> Option<String> {
        let file = File::open(self.lock_path()).ok()?;
        let is_held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        let url = fs::read_to_string(self.lock_path()).ok()?;
        (is_held && !url.is_empty()).then_some(url)
    }

    /// Writes a page that redirects a browser to a sign-in `link`, and returns its path. Every user of this machine can
    /// read a browser's arguments, but only this one that page.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn redirect_page(&self, link: &str) -> Result<PathBuf> {
        let link = link.replace('&', "&amp;").replace('"', "&quot;");
        let page = format!(
            "<!doctype html>\n<meta http-equiv=\"refresh\" content=\"0; url={link}\">\n<title>Hearth</title>\n\
             <a href=\"{link}\">Sign in to Hearth</a>\n"
        );
        let path = self.0.join("sign-in.html");
        private::write(&path, page).map_err(|error| Error::file("write", &path, error))?;
        Ok(path)
    }

    pub(crate) fn lock(&self) -> Result<ServerLock> {
        let path = self.lock_path();
        let file = private::options().create(true).append(true).open(&path);
        let file = file.map_err(|error| Error::file("write", &path, error))?;
        match file.try_lock() {
            Ok(()) => Ok(ServerLock { file, path }),
            Err(TryLockError::WouldBlock) => Err(Code::Busy.error(format!(
                "a server for this cluster runs already, at {}: `hearth web` opens its page",
                self.running_server().as_deref().unwrap_or("some address")
            ))),
            Err(TryLockError::Error(error)) => Err(Error::file("lock", &path, error)),
        }
    }

    fn lock_path(&self) -> PathBuf {
        self.0.join("lock")
    }

    pub(crate) fn tokens_path(&self) -> PathBuf {
        self.0.join("tokens.db")
    }

    pub(crate) fn history_path(&self) -> PathBuf {
        self.0.join("history.db")
    }

    pub(crate) fn notifications_path(&self) -> PathBuf {
        self.0.join("notifications.db")
    }

    pub(crate) fn images_path(&self) -> PathBuf {
        self.0.join("images")
    }
}

/// Creates a folder that only this user can enter, unless it exists.
pub(crate) fn create_private_folder(path: &Path) -> Result<()> {
    private::create_folder(path).map_err(|error| Error::file("create", path, error))
}

/// Proof that no other server uses the folder.
pub(crate) struct ServerLock {
    file: File,
    path: PathBuf,
}

impl ServerLock {
    /// Publishes the server's address, for [`StateFolder::running_server`].
    pub fn announce(&mut self, url: &str) -> Result<()> {
        let written = (self.file.set_len(0)).and_then(|()| self.file.write_all(url.as_bytes()));
        written.map_err(|error| Error::file("write", &self.path, error))
    }
}
