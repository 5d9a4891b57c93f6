//! Text that leaves the engine, with its secrets masked.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::Mutex;

use crate::log::mask::Masker;
use crate::support::lock;

/// It masks line by line.
#[derive(Default)]
pub struct Output(Mutex<(BTreeSet<String>, Option<Masker>)>);

impl Output {
    pub fn hide(&self, secrets: &[String]) {
        let (known, masker) = &mut *lock(&self.0);
        known.extend(secrets.iter().flat_map(|it| it.lines().map(String::from)));
        *masker = Some(Masker::new(known.iter()));
    }

    pub fn mask(&self, text: &str) -> String {
        let Some(masker) = &lock(&self.0).1 else {
            return text.into();
        };
        // Without the line feed, a text that ends like the start of a secret would be masked.
        let mut masked = masker.mask_text(format!("{text}\n").as_bytes());
        masked.pop();
        masked
    }

    /// Reports progress. The reader may have gone, and the work goes on.
    pub fn say(&self, text: &str) {
        let _ = writeln!(io::stderr(), "{}", self.mask(text));
    }
}
