//! Guests that boot their own disk images by UEFI, and the rest of guest machine 4.

mod cloud;
mod installer;
mod small_disk;
