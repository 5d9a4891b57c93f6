//! Replaces the values of secrets in a stream of bytes.

use std::sync::Arc;

/// Shorter values would match inside all kinds of words, so they are masked only where they stand alone.
pub const MIN_SECRET_BYTES: usize = 4;
/// A longer number is more likely an account or a code than a port, a user or a limit.
const MAX_SETTING_DIGITS: usize = 6;
const MASK: &[u8] = b"***";

/// Values that are settings rather than secrets.
const SWITCHES: [&str; 13] = [
    "0", "1", "yes", "no", "on", "off", "true", "false", "none", "null", "auto", "enabled",
    "disabled",
];
/// Parts of the names of variables whose values are always masked.
const SECRET_NAMES: [&str; 6] = ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "PIN"];
/// Endings of names that say that the value itself is the secret, unlike `PASSWORD_MIN_LENGTH`.
const SECRET_ENDINGS: [&str; 10] = [
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "PASS",
    "PWD",
    "SECRET",
    "TOKEN",
    "KEY",
    "PIN",
    "PASSCODE",
];
/// Endings of the names of numbers that are settings.
const SETTING_ENDINGS: [&str; 14] = [
    "PORT", "UID", "GID", "USER_ID", "GROUP_ID", "UMASK", "SIZE", "LIMIT", "TIMEOUT", "INTERVAL",
    "TTL", "SECONDS", "_MS", "_MB",
];

/// Whether the name of a variable says that it is a secret.
pub fn is_secret_name(name: &str) -> bool {
    SECRET_NAMES
        .iter()
        .any(|it| name.to_ascii_uppercase().contains(it))
}

/// Whether a variable of an environment file is masked. A number may be a code, unless its name says otherwise.
pub fn is_secret(name: &str, value: &str) -> bool {
    let is_switch = SWITCHES.iter().any(|it| value.eq_ignore_ascii_case(it));
    let is_number =
        value.len() <= MAX_SETTING_DIGITS && value.bytes().all(|it| it.is_ascii_digit());
    let name = name.to_ascii_uppercase();
    let ends_with = |endings: &[&str]| endings.iter().any(|it| name.ends_with(it));
    if value.len() < MIN_SECRET_BYTES {
        return !is_switch && ends_with(&SECRET_ENDINGS);
    }
    let is_setting = is_number && (ends_with(&SETTING_ENDINGS) || name.contains("MAX_"));
    !is_switch && (!is_setting || is_secret_name(&name))
}

/// Masks one stream. Its output does not depend on how the input is divided.
#[derive(Clone)]
pub struct Masker {
    secrets: Arc<[Vec<u8>]>,
    /// The secrets under [`MIN_SECRET_BYTES`].
    short: Arc<[Vec<u8>]>,
    /// The byte before `pending` is a letter or a digit.
    is_in_word: bool,
    /// Whether any secret begins with that byte.
    is_initial: [bool; 256],
    /// Input that may turn out to be the start of a secret.
    pending: Vec<u8>,
    /// How many bytes of that belong to a secret whose mask has been written.
    covered: usize,
}

impl Masker {
    pub fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let values = values.into_iter().map(|it| it.as_ref().to_vec());
        let (secrets, short): (Vec<_>, Vec<_>) = values
            .filter(|it| !it.is_empty())
            .partition(|it| it.len() >= MIN_SECRET_BYTES);
        let mut is_initial = [false; 256];
        for secret in secrets.iter().chain(&short) {
            is_initial[usize::from(secret[0])] = true;
        }
        Self {
            secrets: secrets.into(),
            short: short.into(),
            is_in_word: false,
            is_initial,
            pending: Vec::new(),
            covered: 0,
        }
    }

    /// Takes more input, and returns the output that is certain by now.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(bytes);
        self.drain(false)
    }

    /// Returns the rest. A secret that the end of the stream has cut short is masked too.
    pub fn finish(mut self) -> Vec<u8> {
        self.drain(true)
    }

    /// Masks a whole text.
    pub fn mask_text(&self, bytes: &[u8]) -> String {
        let whole = Self {
            pending: bytes.to_vec(),
            covered: 0,
            is_in_word: false,
            ..self.clone()
        };
        String::from_utf8_lossy(&whole.finish()).into_owned()
    }

    fn drain(&mut self, has_ended: bool) -> Vec<u8> {
        let mut output = Vec::with_capacity(self.pending.len());
        let mut rest = self.pending.as_slice();
        while let [byte, following @ ..] = rest {
            let length = self.longest_candidate(rest);
            let word = self.short_candidates(rest).max().unwrap_or(0);
            // Only the byte after a short secret shows whether it stands alone.
            if (length > rest.len() || word >= rest.len()) && !has_ended {
                break;
            }
            let length = match length.min(rest.len()) >= MIN_SECRET_BYTES {
                true => length,
                false => self
                    .short_candidates(rest)
                    .filter(|it| *it <= rest.len())
                    .max()
                    .unwrap_or(0),
            };
            if length > 0 {
                if self.covered == 0 {
                    output.extend_from_slice(MASK);
                }
                self.covered = self.covered.max(length);
            }
            match self.covered {
                0 => output.push(*byte),
                _ => self.covered -= 1,
            }
            self.is_in_word = byte.is_ascii_alphanumeric();
            rest = following;
        }
        self.pending = rest.to_vec();
        output
    }

    /// The lengths of the short secrets that may stand alone at the start of `bytes`.
    fn short_candidates(&self, bytes: &[u8]) -> impl Iterator<Item = usize> {
        let agrees = move |secret: &&Vec<u8>| {
            !self.is_in_word
                && secret.iter().zip(bytes).all(|(a, b)| a == b)
                && !bytes
                    .get(secret.len())
                    .is_some_and(u8::is_ascii_alphanumeric)
        };
        self.short.iter().filter(agrees).map(Vec::len)
    }

    /// The length of the longest secret that agrees with `bytes` as far as both go, or 0.
    fn longest_candidate(&self, bytes: &[u8]) -> usize {
        if !self.is_initial[usize::from(bytes[0])] {
            return 0;
        }
        let candidates = self
            .secrets
            .iter()
            .filter(|it| it.iter().zip(bytes).all(|(a, b)| a == b));
        candidates.map(Vec::len).max().unwrap_or(0)
    }
}
