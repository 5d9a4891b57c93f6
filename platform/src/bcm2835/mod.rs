//! What the Raspberry Pi's chips have besides devices of a standard's kind: [`power`], the manager that resets the
//! board, by itself if nobody tells it not to; [`firmware`], which runs on a processor of its own and answers
//! questions; [`mini_uart`], the line on its pins; and [`gpio`], the others, of which one has an LED. [`display`]
//! gets a framebuffer from the firmware.
//!
//! Sources: the drivers of Linux (`bcm2835_wdt`, `bcm2835-mailbox`, `raspberrypi-firmware`), which for these are what
//! there is of a manual.

pub mod display;
pub mod firmware;
pub mod gpio;
pub mod mini_uart;
pub mod power;
#[cfg(test)]
mod tests;
