//! The state of the devices outside the virtio slots that came with guest machine 4. They share one section.

use super::codec::{Decoder, Encoder, Malformed};
use crate::machine::Profile;

/// The contents of the platform section. Parts that a guest does not have keep their defaults.
#[derive(Default)]
pub struct PlatformState {}

impl PlatformState {
    /// Writes the parts that a guest with `profile` has.
    pub fn to_record(&self, _to: &mut Encoder<'_>, _profile: Profile) {}

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If a device cannot be in that state.
    pub fn from_record(_from: &mut Decoder<'_>, _profile: Profile) -> Result<Self, Malformed> {
        Ok(Self {})
    }
}
