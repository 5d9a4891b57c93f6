//! One pass over the device data that is too large for a device's state section: first the changed blocks of ephemeral
//! disks, then the changed pages of the flash, then the connections that the load balancer tracks for each NIC.

use super::{Migratable, disks};
use crate::record::{Kind, NoRoom, Writer};

/// The position of a pass. `slot` is a virtio slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    Disks(disks::Pass),
    Flash { page: u8 },
    Connections { slot: u8, position: usize },
}

impl Pass {
    pub const START: Self = Self::Disks(disks::Pass::from(0));

    /// Writes at most one section to `buffer`. Returns its length and the next position, or `None` at the end.
    pub fn step(
        self,
        guest_slot: &impl Migratable,
        writer: &mut Writer,
        buffer: &mut [u8],
    ) -> Result<(usize, Option<Self>), NoRoom> {
        match self {
            Self::Disks(pass) => {
                let (length, next) = pass.step(guest_slot.guest(), writer, buffer)?;
                Ok((
                    length,
                    next.map(Self::Disks).or_else(|| {
                        Self::flash_or_nic(
                            guest_slot,
                            guest_slot.guest().flash().and_then(|it| it.next_unsent(0)),
                        )
                    }),
                ))
            }
            Self::Flash { page } => {
                let mut next = None;
                let length = writer.section(buffer, Kind::Flash, 0, |to| {
                    next = guest_slot
                        .guest()
                        .flash()
                        .and_then(|mut it| it.write_pages(page, to));
                })?;
                Ok((length, Self::flash_or_nic(guest_slot, next)))
            }
            Self::Connections { slot, position } => {
                let nic = guest_slot.balancer().zip(guest_slot.guest().nic_port(slot));
                let (balancer, port) = nic.expect("the pass has found connections there");
                let mut next = None;
                let length = writer.section(buffer, Kind::Connections, slot.into(), |to| {
                    next = balancer.export(port, position, to);
                })?;
                let next = next.map(|position| Self::Connections { slot, position });
                Ok((
                    length,
                    next.or_else(|| Self::next_nic(guest_slot, slot + 1)),
                ))
            }
        }
    }

    /// Continues at a page of the flash, or with the NICs if none is left.
    fn flash_or_nic(guest_slot: &impl Migratable, page: Option<u8>) -> Option<Self> {
        page.map(|page| Self::Flash { page })
            .or_else(|| Self::next_nic(guest_slot, 0))
    }

    /// Begins with the first NIC from slot `from` on that has connections to send.
    fn next_nic(guest_slot: &impl Migratable, from: u8) -> Option<Self> {
        let (guest, balancer) = (guest_slot.guest(), guest_slot.balancer()?);
        let has_changes = |slot: &u8| {
            guest
                .nic_port(*slot)
                .is_some_and(|port| balancer.begin_export(port))
        };
        let slot = (from..guest.slots()).find(has_changes)?;
        Some(Self::Connections { slot, position: 0 })
    }
}

/// Forgets which flash pages and connections a receiver has, so that the next pass sends all of them.
pub fn forget_sent(guest_slot: &impl Migratable) {
    let guest = guest_slot.guest();
    if let Some(mut flash) = guest.flash() {
        flash.forget_sent();
    }
    if let Some(balancer) = guest_slot.balancer() {
        let ports = (0..guest.slots()).filter_map(|slot| guest.nic_port(slot));
        ports.for_each(|port| balancer.end_export(port));
    }
}
