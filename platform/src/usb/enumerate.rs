//! Gives a new device its address, finds out what it is, and configures it if it is a hub or a disk (USB 2.0,
//! section 9.1.2).

use super::descriptor::{self, Configuration, DeviceDescriptor, Function};
use super::hub::Hub;
use super::transport::Transport;
use super::xhci::{BUFFER_BYTES, Device, Request, Route};
use super::{DiskId, Error, Speed};
use crate::device::Host;
use crate::pci::sleep;

const GET_DESCRIPTOR: Request = Request(0x80, 6);
const SET_CONFIGURATION: Request = Request(0x00, 9);
const SET_INTERFACE: Request = Request(0x01, 11);

/// The standard asks for 2 ms, which is too little for some devices.
const ADDRESS_RECOVERY_US: u64 = 10_000;
/// Some bridges hang if their first command comes sooner after their configuration. Linux waits as long.
const SETTLE_US: u64 = 1_000_000;
const SMALLEST_PACKET_BYTES: usize = 8;
const MAX_STRING_BYTES: usize = 255;
const US_ENGLISH: u16 = 0x0409;

/// What a device has turned out to be.
pub enum Role<H> {
    Hub(Hub<H>),
    Disk(Transport<H>),
    /// A disk that cannot be driven.
    Refused(Error),
    Other,
}

/// Fills in `id` as far as it gets.
pub async fn enumerate<H: Host + Clone>(
    device: &Device<H>,
    route: Route,
    id: &mut DiskId,
) -> Result<Role<H>, Error> {
    let mut buffer = [0; BUFFER_BYTES];
    device.set_address().await?;
    sleep(device.host(), ADDRESS_RECOVERY_US).await;
    if route.speed == Speed::Full {
        let bytes = read(
            device,
            descriptor::DEVICE,
            &mut buffer[..SMALLEST_PACKET_BYTES],
        )
        .await?;
        let packet_bytes = descriptor::control_packet_bytes(bytes).ok_or(Error::Descriptor)?;
        device.set_control_packet_bytes(packet_bytes).await?;
    }
    let bytes = read(
        device,
        descriptor::DEVICE,
        &mut buffer[..DeviceDescriptor::BYTES],
    )
    .await?;
    let identity = DeviceDescriptor::parse(bytes).ok_or(Error::Descriptor)?;
    (id.vendor, id.product) = (identity.vendor, identity.product);

    let bytes = read(
        device,
        descriptor::CONFIGURATION,
        &mut buffer[..Configuration::HEADER_BYTES],
    )
    .await?;
    let length = Configuration::total_bytes(bytes).ok_or(Error::Descriptor)?;
    let bytes = read(
        device,
        descriptor::CONFIGURATION,
        &mut buffer[..length.min(BUFFER_BYTES)],
    )
    .await?;
    let Configuration { value, function } =
        Configuration::parse(bytes, route.speed).ok_or(Error::Descriptor)?;

    if matches!(function, Function::Storage(_) | Function::OtherStorage)
        && identity.serial_index != 0
    {
        let buffer = &mut buffer[..MAX_STRING_BYTES];
        let language = descriptor::string_units(read_string(device, 0, 0, buffer).await?).next();
        let bytes = read_string(
            device,
            identity.serial_index,
            language.unwrap_or(US_ENGLISH),
            buffer,
        )
        .await?;
        id.serial = descriptor::serial(bytes);
    }
    Ok(match function {
        Function::Hub(status) => {
            device.order(SET_CONFIGURATION, value.into(), 0).await?;
            Role::Hub(Hub::start(device.clone(), route, status).await?)
        }
        Function::Storage(_)
            if route.translator.is_some() && device.controller.quirks.mishandles_splits =>
        {
            Role::Refused(Error::OldFirmware)
        }
        Function::Storage(it) => {
            device.configure_bulk(it.input, it.output).await?;
            device.order(SET_CONFIGURATION, value.into(), 0).await?;
            if it.alternate != 0 {
                device
                    .order(SET_INTERFACE, it.alternate.into(), it.interface.into())
                    .await?;
            }
            sleep(device.host(), SETTLE_US).await;
            Role::Disk(Transport::new(device.clone(), it.interface))
        }
        Function::OtherStorage => Role::Refused(Error::Unsupported),
        Function::Other => Role::Other,
    })
}

/// Reads the first descriptor of a kind.
async fn read<'a>(
    device: &Device<impl Host>,
    kind: u8,
    buffer: &'a mut [u8],
) -> Result<&'a [u8], Error> {
    device
        .ask(GET_DESCRIPTOR, u16::from(kind) << 8, 0, buffer)
        .await
}

/// A string that the device refuses is empty.
async fn read_string<'a>(
    device: &Device<impl Host>,
    index: u8,
    language: u16,
    buffer: &'a mut [u8],
) -> Result<&'a [u8], Error> {
    let value = u16::from_le_bytes([index, descriptor::STRING]);
    match device.ask(GET_DESCRIPTOR, value, language, buffer).await {
        Err(Error::Stall) => Ok(&[]),
        outcome => outcome,
    }
}
