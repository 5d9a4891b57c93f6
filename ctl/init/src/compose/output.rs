//! Text that leaves the engine, with its secrets masked.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::Mutex;

use crate::log::mask::{MIN_SECRET_BYTES, Masker};
use crate::support::lock;

/// It masks line by line.
#[derive(Default)]
pub struct Output {
    secrets: Mutex<(BTreeSet<String>, Option<Masker>)>,
    is_silent: bool,
}

impl Output {
    /// One that reports nothing.
    pub fn silent() -> Self {
        Self {
            is_silent: true,
            ..Self::default()
        }
    }

    pub fn hide(&self, secrets: &[String]) {
        let (known, masker) = &mut *lock(&self.secrets);
        for secret in secrets {
            // A short line of a longer secret, such as a brace, gives nothing away.
            let lines = secret
                .lines()
                .filter(|it| it.len() >= MIN_SECRET_BYTES || *it == secret.trim_end());
            known.extend(lines.map(String::from));
        }
        *masker = Some(Masker::new(known.iter()));
    }

    pub fn mask(&self, text: &str) -> String {
        let Some(masker) = &lock(&self.secrets).1 else {
            return text.into();
        };
        // Without the line feed, a text that ends like the start of a secret would be masked.
        let mut masked = masker.mask_text(format!("{text}\n").as_bytes());
        masked.pop();
        masked
    }

    /// Reports progress. The reader may have gone, and the work goes on.
    pub fn say(&self, text: &str) {
        if !self.is_silent {
            let _ = writeln!(io::stderr(), "{}", self.mask(text));
        }
    }
}
