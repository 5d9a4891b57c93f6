//! The firmware's framebuffer and the cause of the reset, as a Raspberry Pi's firmware describes them.

use super::*;
use crate::framebuffer::Framebuffer;

fn handover(base: u32, format: &str, status: &str) -> Handover {
    Handover::read(&tree(1, |fdt| {
        let chosen = [
            ("#address-cells", Cells(&[2])),
            ("#size-cells", Cells(&[1])),
            ("ranges", Empty),
        ];
        node(fdt, "chosen", &chosen, |fdt| {
            let framebuffer = [
                ("compatible", Texts(&["simple-framebuffer"])),
                ("reg", Cells(&[0, base, 0x80_0000])),
                ("width", Cells(&[1920])),
                ("height", Cells(&[1080])),
                ("stride", Cells(&[7680])),
                ("format", Texts(&[format])),
                ("status", Texts(&[status])),
            ];
            leaf(fdt, "framebuffer@3e402000", &framebuffer);
        });
    }))
}

#[test]
fn a_simple_framebuffer_is_found_unless_it_is_unusable() {
    let found = handover(0x3e40_2000, "a8r8g8b8", "okay").framebuffer;
    let expected = Framebuffer::new(region(0x3e40_2000, 0x80_0000), [1920, 1080], 7680, 32);
    assert!(found.is_some() && found == expected);
    for unusable in [
        // Some firmware leaves this when no monitor is connected.
        handover(0, "a8r8g8b8", "okay"),
        handover(0x3e40_2000, "r8g8b8", "okay"),
        handover(0x3e40_2000, "a8r8g8b8", "disabled"),
        Handover::read(&virt(true)),
        Handover::read(b"no tree"),
    ] {
        assert_eq!(unusable.framebuffer, None);
    }
}

#[test]
fn a_trial_outweighs_the_watchdog_bit_and_that_an_earlier_power_on() {
    for (status, tryboot, expected) in [
        (0x1000, 0, Some(ResetCause::PowerOn)),
        (0x20, 0, Some(ResetCause::Watchdog)),
        (0x1020, 0, Some(ResetCause::Watchdog)),
        (0x1020, 1, Some(ResetCause::Trial)),
        (0, 0, None),
    ] {
        let bytes = tree(1, |fdt| {
            node(fdt, "chosen", &[], |fdt| {
                leaf(
                    fdt,
                    "bootloader",
                    &[("rsts", Cells(&[status])), ("tryboot", Cells(&[tryboot]))],
                );
            });
        });
        assert_eq!(Handover::read(&bytes).reset_cause, expected);
    }
}
