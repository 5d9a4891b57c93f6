//! USB ports with [`FakeDisk`]s. Clones share their state.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use storage::Device as _;

use super::FakeDisk;
use crate::media::{Task, UsbDevice, UsbPorts};
use crate::time::{self, Ticks};

#[derive(Clone, Default)]
pub struct FakeUsb(Rc<RefCell<UsbState>>);

#[derive(Default)]
pub struct UsbState {
    /// Each port's disk, and what its drivers hold.
    ports: Vec<(FakeDisk, Rc<()>)>,
    /// The board's command line.
    pub bootargs: &'static str,
    /// No disk is seen before then.
    pub appears_at: Option<Ticks>,
    /// Why every scan fails.
    pub error: Option<&'static str>,
    /// Called for each new driver. Unlike the faults of a disk, it outlasts a power cut.
    pub on_open: Option<fn(&FakeDisk)>,
    pub scans: usize,
}

impl FakeUsb {
    pub fn state(&self) -> RefMut<'_, UsbState> {
        self.0.borrow_mut()
    }

    /// Leaves only these disks plugged in, from `usb1` on.
    pub fn plug(&self, disks: &[&FakeDisk]) {
        let ports = &mut self.state().ports;
        ports.resize_with(disks.len(), Default::default);
        for (port, disk) in ports.iter_mut().zip(disks) {
            port.0 = (*disk).clone();
        }
    }

    pub fn any(&self, test: impl Fn(&FakeDisk) -> bool) -> bool {
        self.state().ports.iter().any(|it| test(&it.0))
    }

    /// Forgets the drivers of the previous boot.
    pub fn reset(&self) {
        self.state()
            .ports
            .iter_mut()
            .for_each(|it| it.1 = Rc::default());
    }

    pub fn cut_power(&self) {
        self.state().ports.iter().for_each(|it| it.0.cut_power());
    }
}

impl UsbPorts<FakeDisk> for FakeUsb {
    fn scan(&self) -> Task<Result<Vec<UsbDevice<FakeDisk>>, String>> {
        let mut state = self.state();
        state.scans += 1;
        let on_open = state.on_open;
        let is_visible = state.appears_at.is_none_or(|it| it <= time::now());
        let ports = (1..)
            .zip(&state.ports)
            .filter(|(_, it)| is_visible && !it.0.state().is_gone);
        let devices = ports.map(|(port, (disk, claim))| {
            let (disk, claim) = (disk.clone(), Rc::downgrade(claim));
            UsbDevice {
                name: format!("usb{port}"),
                model: "Fake SSD".into(),
                serial: format!("S{port}"),
                bytes: disk.bytes(),
                is_open: claim.strong_count() > 1,
                error: None,
                driver: Box::new(move |discard| {
                    assert!(claim.strong_count() <= 1, "a disk has one driver");
                    disk.state().cannot_discard = !discard;
                    if let Some(hook) = on_open {
                        hook(&disk);
                    }
                    Box::new(disk.claimed(claim.upgrade().unwrap_or_default()))
                }),
            }
        });
        let result = state
            .error
            .map_or(Ok(devices.collect()), |it| Err(it.into()));
        Box::pin(std::future::ready(result))
    }
}
