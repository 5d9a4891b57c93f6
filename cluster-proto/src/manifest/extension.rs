//! What version 8 of the manifest adds: NICs' addresses, soft anti-affinity, volumes' options, groups and services.
//!
//! These go into the cluster state as they are, so they have its encoding: one [`GuestExtension`] for each guest, a
//! count (u8) and so many [`Group`]s, then a count and so many [`ServiceSpec`]s.

use super::{Guest, MAX_DISKS, MachineOptions, NicAddress, addresses_of};
use crate::ids::{GuestId, GuestSet};
use crate::limits::{BASE_GUESTS, GROUPS, SERVICES};
use crate::state::start_order::{dependency_list, dependency_set};
use crate::state::types::{
    Backends, DependencyList, GroupSpec, NicAddresses, Protection, ServiceSpec, VolumeOptionList,
    VolumeOptions,
};
use crate::wire::codec::{Full, Reader, Wire, Writer, record};

/// An upper bound on the encoding, in bytes. No record's encoding is half as long again as its value.
pub(super) const EXTENSION_BYTES: usize = 3
    * (super::MAX_GUESTS * size_of::<GuestExtension>()
        + GROUPS * size_of::<Group>()
        + SERVICES * size_of::<ServiceSpec>())
    / 2;

record! {
    /// A group of copies of one guest.
    Group {
        /// Its name, size and addresses.
        spec: GroupSpec,
        /// The position in the manifest's list of the guest that is copied. That guest never runs.
        template: GuestId,
    }
}

record! {
    /// The fields of a [`Guest`] that its record lacks.
    GuestExtension {
        /// See [`Guest::prefer_apart`].
        prefer_apart: u8,
        /// Its NICs' addresses; empty if none has one.
        addresses: NicAddresses,
        /// See [`Guest::stay`].
        stay: bool,
        /// See [`Guest::protect`].
        protect: Protection,
        /// See [`Workload::volume_options`].
        volumes: VolumeOptionList,
        /// See [`Guest::machine`].
        machine: MachineOptions,
        /// See [`Workload::after`].
        after: DependencyList,
    }
}

/// Everything that a cluster runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Workload<'a> {
    /// The guests, groups' templates among them.
    pub guests: &'a [Guest],
    /// The options of each guest's volumes. Guests beyond the end have the defaults.
    pub volume_options: &'a [VolumeOptionList],
    /// The guests that each guest starts after, by position. Guests beyond the end start after none.
    pub after: &'a [GuestSet],
    /// Up to [`GROUPS`] groups.
    pub groups: &'a [Group],
    /// Up to [`SERVICES`] services. Their back ends are positions in the other two lists.
    pub services: &'a [ServiceSpec],
}

impl Workload<'_> {
    /// Whether an earlier version of the manifest cannot hold it.
    pub(super) fn needs_extension(&self) -> bool {
        let is_extended = |it: &Guest| {
            it.prefer_apart != 0
                || it.disks.len() > MAX_DISKS
                || it.machine != MachineOptions::KERNEL
                || !addresses_of(&it.nics).is_empty()
        };
        !self.groups.is_empty()
            || !self.services.is_empty()
            || self.guests.iter().any(is_extended)
            || self.guests.len() > BASE_GUESTS
            || self.volume_options.iter().any(|it| !it.is_empty())
            || self.after.iter().any(|it| !it.is_empty())
    }

    pub(super) fn put_extension(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        for (at, guest) in self.guests.iter().enumerate() {
            let extension = GuestExtension {
                prefer_apart: guest.prefer_apart,
                addresses: addresses_of(&guest.nics),
                stay: guest.stay,
                protect: guest.protect,
                volumes: self.volume_options.get(at).cloned().unwrap_or_default(),
                machine: guest.machine,
                after: dependency_list(self.after.get(at).copied().unwrap_or_default())
                    .ok_or(Full)?,
            };
            extension.put(to)?;
        }
        put_list(self.groups, to)?;
        put_list(self.services, to)
    }
}

fn put_list(items: &[impl Wire], to: &mut Writer<'_>) -> Result<(), Full> {
    u8::try_from(items.len()).map_err(|_| Full)?.put(to)?;
    items.iter().try_for_each(|item| item.put(to))
}

/// The checked records of each list; all empty for an earlier version.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extension<'a> {
    pub guests: &'a [u8],
    pub groups: &'a [u8],
    pub services: &'a [u8],
}

impl<'a> Extension<'a> {
    /// Checks and takes the extension of a manifest with so many guests.
    #[inline(never)] // Its records would add to the stack of every caller.
    pub fn take(from: &mut Reader<'a>, guest_count: u8) -> Option<Self> {
        let count =
            |from: &mut Reader<'_>, most| u8::get(from).ok().filter(|it| usize::from(*it) <= most);
        let exists = |guest: GuestId| guest.0 < guest_count.into();
        let guests = take_list(from, guest_count, |it: &GuestExtension| {
            it.addresses.iter().flatten().all(NicAddress::is_valid)
                && VolumeOptions::are_valid(&it.volumes)
                && dependency_set(&it.after).iter().all(exists)
        })?;
        let group_count = count(from, GROUPS)?;
        let groups = take_list(from, group_count, |it: &Group| {
            it.spec.is_valid() && exists(it.template)
        })?;
        let service_count = count(from, SERVICES)?;
        let services = take_list(from, service_count, |it: &ServiceSpec| {
            it.is_valid()
                && match it.backends {
                    Backends::Guests { guests } => guests.iter().all(exists),
                    Backends::Group { group } => group.0 < group_count,
                }
        })?;
        Some(Self {
            guests,
            groups,
            services,
        })
    }
}

/// The bytes of the next `count` records, if all of them are valid.
pub(super) fn take_list<'a, T: Wire>(
    from: &mut Reader<'a>,
    count: u8,
    is_valid: impl Fn(&T) -> bool,
) -> Option<&'a [u8]> {
    let mut ahead = from.clone();
    for _ in 0..count {
        T::get(&mut ahead).ok().filter(&is_valid)?;
    }
    from.take(from.left() - ahead.left()).ok()
}

/// Decodes one of an [`Extension`]'s lists.
pub(super) fn decode<T: Wire>(bytes: &[u8]) -> impl Iterator<Item = T> {
    let mut from = Reader::new(bytes);
    core::iter::from_fn(move || T::get(&mut from).ok())
}

/// Completes `guest` with the next [`GuestExtension`], if there is one.
#[inline(never)] // As for `Extension::take`.
pub(super) fn extend(guest: &mut Guest, from: &mut Reader<'_>) {
    if let Ok(extension) = GuestExtension::get(from) {
        guest.prefer_apart = extension.prefer_apart;
        guest.machine = extension.machine;
        (guest.stay, guest.protect) = (extension.stay, extension.protect);
        for (nic, address) in guest.nics.iter_mut().zip(extension.addresses) {
            nic.address = address;
        }
    }
}
