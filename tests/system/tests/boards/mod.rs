//! Booting boards: the image, boot packages, SD cards, the console, and faults of EL2.

mod console;
mod diagnostics;
mod fault;
mod flash;
mod image;
mod package;
mod screen;
mod silicon;
