//! The disks of the [USB controller](crate::usb), as [`kernel::media`] takes them.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::future::poll_fn;

use kernel::media::{Task, UsbDevice, UsbPorts};
use platform::disk::any::AnyDisk;
use platform::usb::{DiskInfo, Options, Usb};

pub struct BoardPorts;

impl UsbPorts<AnyDisk> for BoardPorts {
    fn scan(&self) -> Task<Result<Vec<UsbDevice<AnyDisk>>, String>> {
        Box::pin(async {
            let usb = crate::usb::get().map_err(|it| it.to_string())?;
            let mut scan = usb.scan();
            let disks = poll_fn(|_| scan.poll())
                .await
                .map_err(|it| it.to_string())?;
            Ok(disks.into_iter().map(|it| describe(usb, it)).collect())
        })
    }
}

fn describe(usb: &'static Usb, disk: DiskInfo) -> UsbDevice<AnyDisk> {
    UsbDevice {
        name: format!("usb{}", disk.port),
        model: format!("{} {}", disk.vendor, disk.model)
            .trim_ascii()
            .into(),
        serial: disk.id.serial.as_str().into(),
        bytes: disk.bytes(),
        is_open: disk.is_in_use,
        error: disk.unusable.map(|it| it.to_string()),
        driver: Box::new(move |unmap| {
            let port = Some(disk.port);
            Box::new(AnyDisk::Usb(
                usb.open(disk.id.clone(), Options { port, unmap }),
            ))
        }),
    }
}
