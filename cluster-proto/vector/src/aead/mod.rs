//! ChaCha20-Poly1305 (RFC 8439), from one buffer into another.
//!
//! No branch and no address depends on the key or the plaintext.

#[cfg(any(test, target_os = "none"))]
pub(crate) mod construction;
#[cfg(any(test, target_os = "none"))]
mod poly1305;
#[cfg(test)]
mod tests;

/// A secret key.
pub type Key = [u8; 32];
/// A number that must be used only once with its key.
pub type Nonce = [u8; 12];
/// An authentication tag.
pub type Tag = [u8; 16];

/// The ciphertext or the associated data is not what was encrypted with this key and nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAuthentic;

/// Encrypts `plaintext` into `to`, and returns the tag of the ciphertext and the `associated` data.
///
/// # Panics
/// If `to` and `plaintext` differ in length.
pub fn seal(key: &Key, nonce: &Nonce, associated: &[u8], plaintext: &[u8], to: &mut [u8]) -> Tag {
    #[cfg(target_os = "none")]
    return construction::seal::<crate::board::Neon>(key, nonce, associated, plaintext, to);
    #[cfg(not(target_os = "none"))]
    library::seal(key, nonce, associated, plaintext, to)
}

/// Verifies `tag`, and then decrypts `ciphertext` into `to`.
///
/// # Errors
/// The tag is wrong. Nothing is decrypted then.
///
/// # Panics
/// If `to` and `ciphertext` differ in length.
pub fn open(
    key: &Key,
    nonce: &Nonce,
    associated: &[u8],
    ciphertext: &[u8],
    tag: &Tag,
    to: &mut [u8],
) -> Result<(), NotAuthentic> {
    #[cfg(target_os = "none")]
    return construction::open::<crate::board::Neon>(key, nonce, associated, ciphertext, tag, to);
    #[cfg(not(target_os = "none"))]
    library::open(key, nonce, associated, ciphertext, tag, to)
}

#[cfg(not(target_os = "none"))]
mod library {
    use chacha20poly1305::aead::inout::InOutBuf;
    use chacha20poly1305::{AeadInOut as _, ChaCha20Poly1305, KeyInit as _};

    use super::{Key, Nonce, NotAuthentic, Tag};

    pub fn seal(key: &Key, nonce: &Nonce, associated: &[u8], from: &[u8], to: &mut [u8]) -> Tag {
        let buffers = InOutBuf::new(from, to).expect("the buffers are equally long");
        ChaCha20Poly1305::new(key.into())
            .encrypt_inout_detached(nonce.into(), associated, buffers)
            .expect("no message is as long as 256 GiB")
            .into()
    }

    pub fn open(
        key: &Key,
        nonce: &Nonce,
        associated: &[u8],
        from: &[u8],
        tag: &Tag,
        to: &mut [u8],
    ) -> Result<(), NotAuthentic> {
        let buffers = InOutBuf::new(from, to).expect("the buffers are equally long");
        ChaCha20Poly1305::new(key.into())
            .decrypt_inout_detached(nonce.into(), associated, buffers, tag.into())
            .map_err(|_| NotAuthentic)
    }
}
