//! How two versions of a guest, or of a group's template, differ.

use cluster_proto::ids::{BoardId, GuestId, GuestSet, VolumeId};
use cluster_proto::manifest::MAX_NICS;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{
    CopyBoards, Definition, Guest, GuestSettings, NO_IMAGE, ReplicaRules, SEED_SERIAL,
    VARIABLES_SERIAL, Volume, VolumeKind, VolumeOptionList, VolumeOptions,
};
use hearth_pack::container::{DATA_SERIAL, IMAGE_SERIAL};
use hearth_pack::{FullClusterState, MachineKeys, address_text, written};

use crate::cluster::standalone::find_guest;
use crate::operations::firmware::{is_seed, seed_of};
use crate::operations::power::order;
use crate::operations::replicas::holds_image;
use crate::plan::difference;
use crate::{Code, Result};

/// What other disks mean for a container that keeps its data volume.
#[derive(PartialEq)]
pub enum ContainerDifference {
    Settings,
    Image,
}

/// A guest in the cluster's state, or in the one that the configuration would begin with.
pub struct Machine<'a> {
    pub state: &'a FullClusterState,
    pub id: GuestId,
    pub guest: &'a Guest,
    /// Its present definition, or its pending one.
    pub definition: &'a Definition,
}

impl<'a> Machine<'a> {
    /// A guest with its present definition.
    pub fn of(state: &'a FullClusterState, id: GuestId) -> Option<Self> {
        Some(Self {
            state,
            id,
            guest: state.guest(id)?,
            definition: state.definition(id),
        })
    }

    /// The same guest with its pending definition.
    pub fn pending(&self) -> Option<Self> {
        Some(Self {
            definition: self.state.pending(self.id)?,
            ..*self
        })
    }

    fn keys(&self) -> MachineKeys {
        self.definition.machine.into()
    }

    /// The differences in placement, `after` and `on_poweroff`, which can change while the guest runs.
    pub fn placement_differences(&self, wanted: &Self) -> Vec<String> {
        let (old, new) = (&self.guest.settings, &wanted.guest.settings);
        let boards = |spec: &GuestSettings| {
            if spec.allowed.is_empty() {
                return "everywhere".to_string();
            }
            let names = self.state.boards().filter(|it| spec.allowed.has(it.0));
            let names: Vec<_> = names.map(|it| it.1.name.to_string()).collect();
            let has_new = spec.allowed.len() > names.len();
            names.join(", ") + if has_new { " and new ones" } else { "" }
        };
        let on_poweroff = |it: &Self| it.keys().on_poweroff;
        let after = |it: &Self| match it.state.dependencies(it.id) {
            GuestSet::EMPTY => "none".into(),
            after => order::names(it.state, after),
        };
        let differences = [
            difference("priority", old.priority, new.priority),
            difference("apart", old.apart, new.apart),
            difference("prefer_apart", old.prefer_apart, new.prefer_apart),
            (old.allowed != new.allowed)
                .then(|| format!("may run on: {} -> {}", boards(old), boards(new))),
            difference("after", after(self), after(wanted)),
            difference("stay", old.stay, new.stay),
            difference("on_poweroff", on_poweroff(self), on_poweroff(wanted)),
        ];
        differences.into_iter().flatten().collect()
    }

    /// The differences in how boards create its volumes, which leave existing copies as they are.
    pub fn volume_option_differences(&self, wanted: &Self) -> Vec<String> {
        let options =
            configured_options(self.state, self.id, wanted.state, wanted.id).unwrap_or_default();
        let template = |it: &VolumeOptions| it.template.as_deref().unwrap_or("none").to_string();
        let mut all = Vec::new();
        // A clone or a restored guest may have its container's image without the template.
        let volumes = self.state.volumes_of(self.id).zip(options);
        for (volume, new) in volumes.filter(|it| !holds_image(self.state, it.0)) {
            let old = &volume.options;
            let differences = [
                difference("template", template(old), template(&new)),
                difference("thin", old.is_thin, new.is_thin),
                difference("size in MiB", old.size_mib, new.size_mib),
            ];
            for difference in differences.into_iter().flatten() {
                all.push(format!("for new copies of {}, {difference}", volume.name));
            }
        }
        let has_local_volumes = pinned_by_volume(self.state, self.id).is_some();
        let is_chosen = |it: &Self| it.definition.is_single_copy_chosen();
        if has_local_volumes && is_chosen(wanted) && !is_chosen(self) {
            all.push("one copy of its volumes is accepted".into());
        }
        all
    }

    /// The differences that need a restart. `home` maps a local volume's configured board to the one that has it now.
    pub fn device_differences(
        &self,
        wanted: &Self,
        home: &dyn Fn(BoardId) -> BoardId,
    ) -> Vec<String> {
        let (old, new) = (self.definition, wanted.definition);
        let mib = |it: &Self| format!("{} MiB", it.definition.ram_mib());
        let (old_keys, keys) = (self.keys(), wanted.keys());
        let seed = |it: &Self| seed_of(it.definition);
        let another = |differs: bool, what: &str| differs.then(|| what.to_string());
        let nics = self.macs() != wanted.macs();
        let disks = self.volumes(home) != wanted.volumes(home);
        // A guest's network and its mounts may depend on these, so the plan names them.
        let serials = |definition: &Definition| {
            let all = definition.volumes.iter().map(|it| it.serial.to_string());
            Vec::from_iter(all.filter(|it| ![SEED_SERIAL, VARIABLES_SERIAL].contains(&it.as_str())))
        };
        let vacant = |it: &Self| it.definition.machine.bus.vacant();
        let macs = match self.state.is_template(self.id) {
            true => String::new(),
            false => replaced("address", self.macs(), wanted.macs()),
        };
        let serials = replaced("serial", serials(old), serials(new));
        let kernel = another(old.kernel != new.kernel, &format!("another {}", keys.boot));
        let uuids = old_keys.uuid.zip(keys.uuid);
        let uuid = uuids.and_then(|(old, new)| difference("uuid", old, new));
        let differences = [
            difference("memory", mib(self), mib(wanted)),
            difference("vCPUs", old.vcpus, new.vcpus),
            difference("starts from", old_keys.boot, keys.boot).or(kernel),
            difference("acpi", old_keys.acpi, keys.acpi),
            difference("virtio", old_keys.virtio, keys.virtio),
            difference("agent", old_keys.agent, keys.agent),
            uuid.map(|it| it + " (to cloud-init a new instance, with new ssh host keys)"),
            another(
                seed(self) != seed(wanted),
                "other `cloud` settings (cloud-init applies most only once for each `uuid`)",
            ),
            another(old.initrd != new.initrd, "another initrd"),
            another(old.command_line != new.command_line, "another command line"),
            another(nics, &format!("other NICs{macs}")),
            another(
                !nics
                    && !old
                        .nics
                        .iter()
                        .map(|it| &it.rules)
                        .eq(new.nics.iter().map(|it| &it.rules)),
                "other rules for its NICs",
            ),
            disks.then(|| match self.container_difference(wanted, home) {
                None => format!("other disks{serials}"),
                Some(ContainerDifference::Settings) => "other container settings".into(),
                Some(ContainerDifference::Image) if self.state.is_template(self.id) => {
                    "another image".into()
                }
                Some(ContainerDifference::Image) => {
                    "another image, which discards the files outside its volumes".into()
                }
            }),
            another(
                vacant(self) != vacant(wanted) && !nics && !disks,
                "other PCI addresses",
            ),
            difference("virtio console", old.virtio_console, new.virtio_console),
            difference("entropy", old.entropy, new.entropy),
        ];
        let addresses =
            (0..MAX_NICS).map(|nic| difference("address", self.address(nic), wanted.address(nic)));
        differences.into_iter().chain(addresses).flatten().collect()
    }

    /// Returns `None` unless both are containers with the same data volume.
    pub fn container_difference(
        &self,
        wanted: &Self,
        home: &dyn Fn(BoardId) -> BoardId,
    ) -> Option<ContainerDifference> {
        let volume = |machine: &Self, serial: &str| {
            machine
                .volumes(home)
                .into_iter()
                .find(|it| it.serial == serial)
        };
        let keeps = |serial| volume(self, serial) == volume(wanted, serial);
        let are_containers = [self, wanted].iter().all(|it| it.definition.is_container());
        (are_containers && keeps(DATA_SERIAL)).then(|| match keeps(IMAGE_SERIAL) {
            true => ContainerDifference::Settings,
            false => ContainerDifference::Image,
        })
    }

    /// Its NICs' MAC addresses. A template's are blank: members get their own, so only their number matters.
    fn macs(&self) -> Vec<String> {
        let text = |mac| match self.state.is_template(self.id) {
            true => String::new(),
            false => written(&mac),
        };
        self.definition.macs().map(text).collect()
    }

    fn address(&self, nic: usize) -> String {
        let address = self
            .definition
            .nics
            .get(nic)
            .and_then(|it| it.address.as_ref());
        address.map_or("none".into(), address_text)
    }

    /// Its volumes, normalised for comparison.
    fn volumes(&self, home: &dyn Fn(BoardId) -> BoardId) -> Vec<Volume> {
        let comparable = |it: &Volume| Volume {
            guest: GuestId(0),
            // The cluster fills it in.
            id: VolumeId::NONE,
            // A local volume stays where it has moved to. The boards of a replicated one were settled when it was
            // created.
            board: match it.kind {
                VolumeKind::Local => home(it.board),
                VolumeKind::Ephemeral | VolumeKind::Replicated => BoardId(0),
            },
            // The plan names a seed separately.
            image: if is_seed(self.definition, it) {
                NO_IMAGE
            } else {
                it.image
            },
            // These change without a restart.
            size_mib: if it.is_stored() { 0 } else { it.size_mib },
            is_blank: false,
            is_upload: false,
            complete_on: CopyBoards::NONE,
            is_joining: false,
            options: VolumeOptions::default(),
            ..it.clone()
        };
        self.definition.volumes.iter().map(comparable).collect()
    }
}

/// How a guest will differ at its next start.
pub fn pending_changes(state: &FullClusterState, guest: GuestId) -> Vec<String> {
    let differences = |present: Machine<'_>| {
        Some(present.device_differences(&present.pending()?, &|board| {
            state.current_home(guest, board)
        }))
    };
    Machine::of(state, guest)
        .and_then(differences)
        .unwrap_or_default()
}

/// The options that the guest at `slot` of `goal` has for the present volumes of `guest`, if any of them differ.
pub fn configured_options(
    now: &FullClusterState,
    guest: GuestId,
    goal: &FullClusterState,
    slot: GuestId,
) -> Option<VolumeOptionList> {
    let configured = |volume: &Volume| {
        let same = goal.volumes_of(slot).find(|it| it.name == volume.name);
        same.unwrap_or(volume).options.clone()
    };
    let differs = now.volumes_of(guest).any(|it| configured(it) != it.options);
    differs.then(|| now.volumes_of(guest).map(configured).collect())
}

/// The guests of `now` that the guest called `name` in `goal` starts after.
///
/// # Errors
/// One of them is not in `now`.
pub fn configured_dependencies(
    now: &FullClusterState,
    goal: &FullClusterState,
    name: &str,
) -> Result<GuestSet> {
    let after = find_guest(goal, name).map_or(GuestSet::EMPTY, |it| goal.dependencies(it.0));
    let others = after.iter().filter_map(|it| goal.guest(it));
    let find = |other: &str| {
        let why = format!("it starts after {other}, which the cluster does not have");
        Ok(find_guest(now, other).ok_or(Code::NotFound.error(why))?.0)
    };
    others.map(|it| find(&it.name)).collect()
}

/// How two replication policies differ.
pub fn rule_differences(old: ReplicaRules, new: ReplicaRules) -> Vec<String> {
    let timeout = |it: ReplicaRules| format!("{}s", it.patience_s);
    let replace_after = |it: ReplicaRules| format!("{}s", it.replace_after_s);
    let differences = [
        difference("copies", old.copies, new.copies),
        difference("min_copies", old.min_copies, new.min_copies),
        difference("replica_timeout", timeout(old), timeout(new)),
        difference("replace_after", replace_after(old), replace_after(new)),
    ];
    differences.into_iter().flatten().collect()
}

/// Returns " (what a -> b)" for each position at which two lists of one length differ. For others it says what comes
/// and what goes.
fn replaced(what: &str, now: Vec<String>, wanted: Vec<String>) -> String {
    if now.len() != wanted.len() {
        let gone = now
            .iter()
            .filter(|it| !wanted.contains(it))
            .map(|it| format!(" (without {it})"));
        let new = wanted
            .iter()
            .filter(|it| !now.contains(it))
            .map(|it| format!(" (with {it})"));
        return gone.chain(new).collect();
    }
    let pairs = now.into_iter().zip(wanted);
    let differences = pairs.filter_map(|(now, wanted)| difference(what, now, wanted));
    differences.map(|it| format!(" ({it})")).collect()
}
