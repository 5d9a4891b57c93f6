//! PCI host bridges, as QEMU and a Raspberry Pi 4 describe them.

use super::*;

/// A host bridge on a bus with these `dma-ranges`, which has the addresses from 0x7c00_0000 at 0xfc00_0000.
fn board(gic_address_cells: u32, outer: &[u32], own: Vec<(&str, Value<'_>)>) -> Vec<u8> {
    tree(1, |fdt| {
        let gic = [
            ("compatible", Texts(&["arm,gic-400"])),
            ("phandle", Cells(&[GIC])),
            ("#address-cells", Cells(&[gic_address_cells])),
        ];
        leaf(fdt, "gic", &gic);
        let ranges = [
            [0, 0x7c00_0000, 0, 0xfc00_0000, 0, 0x380_0000],
            [6, 0, 6, 0, 1, 0],
        ];
        let bus = [
            ("#address-cells", Cells(&[2])),
            ("#size-cells", Cells(&[2])),
            ("ranges", Cells(ranges.as_flattened())),
            ("dma-ranges", Cells(outer)),
        ];
        let ranges = [
            [0x100_0000, 0, 0, 6, 0x8000_0000, 0, 0x1_0000],
            [0x300_0000, 0x80, 0, 0x80, 0, 0x80, 0],
            [0x200_0000, 0, 0xf800_0000, 6, 0, 0, 0x400_0000],
        ];
        let mut host = vec![
            ("reg", Cells(&[0, 0x7d50_0000, 0, 0x9310])),
            ("#address-cells", Cells(&[3])),
            ("#size-cells", Cells(&[2])),
            ("ranges", Cells(ranges.as_flattened())),
        ];
        host.extend(own);
        node(fdt, "bus", &bus, |fdt| leaf(fdt, "pcie", &host));
    })
}

fn pi_400(outer: &[u32]) -> Vec<u8> {
    let own = vec![
        ("compatible", Texts(&["brcm,bcm2711-pcie"])),
        ("dma-ranges", Cells(&[0x200_0000, 4, 0, 0, 0, 1, 0])),
        ("interrupt-map-mask", Cells(&[0, 0, 0, 7])),
        ("interrupt-map", Cells(&[0, 0, 0, 1, GIC, 0, 143, 4])),
    ];
    board(0, outer, own)
}

fn host(bytes: &[u8]) -> Result<PciHost, Fault> {
    PciHost::read(bytes).next().unwrap()
}

fn window(base: u64, size: u64, bus: u64) -> DmaWindow {
    let memory = region(base, size);
    DmaWindow { memory, bus }
}

fn spis(host: &PciHost, device: usize) -> [Option<u32>; 4] {
    host.interrupts[device].map(|it| Some(it?.id.get() - 32))
}

#[test]
fn a_pi_has_its_windows_translated() {
    let host = host(&pi_400(&[])).unwrap();
    assert_eq!((host.kind, host.coherent), (PciKind::Bcm2711, false));
    assert_eq!(host.registers, region(0xfd50_0000, 0x9310));
    assert_eq!(host.outbound, window(6 << 32, 0x400_0000, 0xf800_0000));
    assert_eq!(host.inbound, window(0, 1 << 32, 4 << 32));
    assert_eq!(host.inbound.bus64(0xffff_f000, 0x1000), Some(0x4_ffff_f000));
    assert_eq!(host.inbound.bus64(0xffff_f000, 0x1001), None);
    assert_eq!(spis(&host, 0), [Some(143), None, None, None]);
}

#[test]
fn nested_dma_ranges_narrow_and_move_the_window() {
    let outer = [
        [0, 0, 0, 0xfc00_0000, 0, 0x1000],
        [0, 0xc000_0000, 1, 0, 2, 0],
    ];
    let inbound = host(&pi_400(outer.as_flattened())).unwrap().inbound;
    assert_eq!(inbound, window(1 << 32, 1 << 30, 0x4_c000_0000));
    assert_eq!(
        host(&pi_400(&[1, 0, 0, 0, 1, 0])),
        Err(Fault::OutsideRanges)
    );
}

#[test]
fn interrupts_are_looked_up_by_masked_device_and_pin() {
    let map = [
        [0, 0, 0, 1, GIC, 0, 0, 0, 3, 4],
        [0x800, 0, 0, 2, GIC, 0, 0, 0, 5, 4],
    ];
    let own = vec![
        ("compatible", Texts(&["pci-host-ecam-generic"])),
        ("bus-range", Cells(&[0, 15])),
        ("dma-coherent", Empty),
        ("interrupt-map-mask", Cells(&[0x1800, 0, 0, 7])),
        ("interrupt-map", Cells(map.as_flattened())),
    ];
    let host = host(&board(2, &[], own)).unwrap();
    assert_eq!(
        (host.kind, host.buses, host.coherent),
        (PciKind::Ecam, [0, 15], true)
    );
    assert_eq!(host.inbound, DmaWindow::IDENTITY);
    assert_eq!(spis(&host, 4), [Some(3), None, None, None]);
    assert_eq!(spis(&host, 5), [None, Some(5), None, None]);
}

#[test]
fn a_damaged_byte_never_makes_a_window_that_a_bridge_cannot_forward() {
    let sound = pi_400(&[0, 0, 0, 0, 4, 0]);
    for (at, value) in (0..sound.len()).flat_map(|at| [(at, 0), (at, 0xff)]) {
        let mut bytes = sound.clone();
        bytes[at] = value;
        for host in PciHost::read(&bytes).flatten() {
            assert!(host.outbound.bus + host.outbound.memory.size() <= 1 << 32);
        }
    }
}
