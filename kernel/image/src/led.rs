//! Shows the [`StatusLed`]'s pattern on the board's GPIO LED.

use kernel::led::StatusLed;
use kernel::time::{self, Ticks};
use platform::bcm2835::gpio::Light;
use platform::device::BoardHost;
use platform::tree::Tree;
use spin::Once;

use crate::devices;
use crate::net::{Network, network};

pub static STATUS: StatusLed = StatusLed::new();
static LIGHT: Once<Light<BoardHost>> = Once::new();

/// Takes over the LED that the device tree names, if any.
pub fn initialise(tree: &Tree) {
    if let Some(led) = tree.led
        && let Some(light) = Light::new(devices::driver_host(led.region, true), led)
    {
        LIGHT.call_once(|| light);
    }
}

/// Switches the LED on or off, and returns when to do so next.
pub fn poll() -> Ticks {
    let Some(light) = LIGHT.get() else {
        return Ticks::NEVER;
    };
    let phase = STATUS.phase(
        time::now_micros(),
        network().is_some_and(Network::has_carrier),
    );
    light.shine(phase.is_on);
    time::ticks_at(phase.until)
}
