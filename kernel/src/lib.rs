//! What a board does with its guests, devices and cluster. The image (`kernel/image`) supplies the hardware.
#![cfg_attr(not(test), no_std)]

extern crate alloc;
