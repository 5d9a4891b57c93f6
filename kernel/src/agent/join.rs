//! Booting the cluster agent from the boot package and, if the board has a disk, from its journal.

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::initial_state::{InitialStateError, initial_state};
use cluster_proto::journal_area::JournalOwner;
use cluster_proto::node::{FrameKey, Setup};
use cluster_proto::package::Package;
use cluster_proto::state::types::{Capacity, Class};
use el2_hyp::arch::timer;
use el2_hyp::guest::Hardware;
use el2_hyp::machine::Version;
use el2_hyp::record::header::VERSIONS;

use super::host::{BoardInfo as _, MemberHost};
use super::journal_recovery::{self, JournalState};
use crate::limits::BoardAgent;
use crate::net::datagram;
use crate::{alert, cores, memory, random, time, warn};

/// The memory that is free at boot, divided by this, is not offered to guests. It is left for page tables, devices
/// and images that are about to be dropped.
const RESERVE_DIVISOR: usize = 8;

/// Whether a package is for a member of a cluster, rather than for a standalone board.
pub fn is_for_member(package: &Package<'_>) -> bool {
    !package.manifest().is_standalone()
}

/// Returns the settings that the agent was booted with, or logs why the package is unusable.
pub(super) fn boot_agent(
    agent: &mut BoardAgent,
    host: &impl MemberHost,
    package: &Package<'static>,
) -> Option<Setup> {
    let Some(key) = package.key() else {
        warn!("the boot package has no key of its cluster: this board runs no guests");
        return None;
    };
    let settings = package.settings();
    let frame_key = |key| FrameKey::new(key, package.cluster().as_str());
    let mut setup = Setup {
        former_key: settings.former_key.map(frame_key),
        capacity: capacity(host.guests().hardware().cores),
        edition: settings.edition,
        is_random: host.info().has_entropy(),
        journal: true,
        pace: settings.pace,
        former_pace: settings.former_pace,
        ..Setup::new(
            BoardId(package.board_number().0),
            frame_key(key),
            (Incarnation(0), 0),
        )
    };
    if let Err(error) = start_incarnation(agent, &mut setup, package) {
        warn!("the boot package makes no cluster: {error}");
        return None;
    }
    if !setup.is_random {
        let (effect, way_out) = match settings.encrypt {
            true => (
                ", so it cannot join",
                ", or pack all boards with `encrypt = false`",
            ),
            false => ("", ""),
        };
        alert!(
            Random,
            "cluster: this board has no vote and encrypts nothing{effect}: it has no source of random numbers. Give it a \
             random seed in its device tree (/chosen, rng-seed){way_out}"
        );
    }
    let owner = JournalOwner::of(package, host.net().mac())?;
    let (journal, is_writable) = journal_recovery::recover(agent, host, package, owner);
    if journal != JournalState::Recovered {
        // A replay that failed half way may have changed the agent.
        setup.journal = is_writable;
        start_incarnation(agent, &mut setup, package).ok()?;
    }
    if journal == JournalState::Preserved {
        agent.node_mut().stand_aside();
    } else if journal == JournalState::Lost || host.media().is_some_and(|it| it.is_disk_missing()) {
        agent.node_mut().report_lost_journal();
    }
    agent.enable_encryption(&setup, host.keyring(), random::draw(), settings.encrypt);
    agent.expect(package.manifest(), datagram::PORT);
    agent.expect_links(settings.links);
    agent.node_mut().report_settings(package.settings_digest());
    Some(setup)
}

/// Resets the agent to the package's initial cluster state, under a new random incarnation.
fn start_incarnation(
    agent: &mut BoardAgent,
    setup: &mut Setup,
    package: &Package<'static>,
) -> Result<(), InitialStateError> {
    let draw = || u64::from_le_bytes(random::draw());
    // Zero means that there is no incarnation.
    (setup.incarnation, setup.seed) = (Incarnation(draw() | 1), draw());
    let mut result = Ok(());
    agent.boot(setup, time::now_micros(), |state| {
        result = initial_state(package.manifest(), state).map(drop)
    });
    result
}

/// What this board offers to the cluster's placement.
fn capacity(hardware: Hardware) -> Capacity {
    let free = memory::free_frames();
    let identity = hardware.identity(Version::V2);
    Capacity {
        memory_mib: ((free - free / RESERVE_DIVISOR) / memory::FRAMES_PER_MIB) as u32,
        cores: cores::online() as u16,
        // An incoming migration checks these same properties. Publishing them avoids attempts that must fail.
        class: Class {
            // The upper half of MIDR_EL1 is zero.
            processor: identity.midr as u32,
            features: identity.features(),
            gic: hardware.gic_version().number(),
            priorities: hardware.interface.active_priority_registers() as u8,
            frequency: timer::frequency() as u32,
            format: VERSIONS,
        },
    }
}
