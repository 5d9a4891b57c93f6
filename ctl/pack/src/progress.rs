//! Progress and notes while a configuration's images are read and written.

use std::cell::Cell;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use hearth_common::size::Size;

/// Receives what an operator may want to see while images are processed.
pub trait Observer: Send + Sync {
    /// The current activity, which replaces the previous one. It is called for every buffer, so it must be cheap.
    fn status(&self, text: fmt::Arguments<'_>);
    /// A remark about the files for which the result has no place.
    fn note(&self, text: &str);
    /// True if a download or the unpacking of an image should stop.
    fn is_cancelled(&self) -> bool {
        false
    }
}

/// Discards everything.
impl Observer for () {
    fn status(&self, _: fmt::Arguments<'_>) {}
    fn note(&self, _: &str) {}
}

/// Counts the bytes of the current activity for an [`Observer`]. The default reports to nobody.
#[derive(Default)]
pub struct Progress {
    observer: Option<Arc<dyn Observer>>,
    bytes: Cell<u64>,
    activity: Cell<&'static str>,
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Progress").finish_non_exhaustive()
    }
}

impl Progress {
    pub fn new(observer: &Arc<dyn Observer>) -> Self {
        Self {
            observer: Some(Arc::clone(observer)),
            ..Self::default()
        }
    }

    pub fn observer(&self) -> &dyn Observer {
        self.observer.as_deref().unwrap_or(&())
    }

    /// Reports that `activity` has processed another `bytes` of `path`.
    pub fn more(&self, activity: &'static str, path: &Path, bytes: usize) {
        if self.activity.replace(activity) != activity {
            self.bytes.set(0);
        }
        self.bytes.update(|sum| sum + bytes as u64);
        if let Some(observer) = &self.observer {
            let name = path.file_name().unwrap_or(path.as_os_str()).display();
            observer.status(format_args!(
                "{activity} {name}: {} so far",
                Size(self.bytes.get())
            ));
        }
    }
}
