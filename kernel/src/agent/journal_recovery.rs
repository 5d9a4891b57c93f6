//! What a booting board makes of its journal, and how it takes part in its cluster as a result
//! (`docs/internals/conversion.md`).

use cluster_proto::journal_area::{Found, JournalOwner};
use cluster_proto::node::{JournalError, Recovered};
use cluster_proto::package::Package;

use super::host::MemberHost;
use crate::disk::DiskState;
use crate::limits::BoardAgent;
use crate::{alert, conversion, info, warn};

/// The result of reading the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JournalState {
    /// There is none of this board's.
    Blank,
    /// The agent has its cluster state.
    Recovered,
    /// It is damaged, or cannot be read.
    Lost,
    /// It may be the newest, and this boot must neither use nor replace it.
    Preserved,
}

/// Opens the journal, and gives its state to `agent`. Unless that succeeds, the agent has to be booted again. The
/// second result says whether a journal can be written.
pub(super) fn recover(
    agent: &mut BoardAgent,
    host: &impl MemberHost,
    package: &Package<'static>,
    owner: JournalOwner,
) -> (JournalState, bool) {
    let Some(disk) = host.board_disk().filter(|it| it.can_hold_journal()) else {
        return (state_without_journal(host), false);
    };
    // Only the pool's version says whether an earlier release can still use the disk, whatever the journal's format.
    if conversion::must_preserve_pool(host) {
        info!(
            "cluster: its disk is of an earlier release, and is converted once this image is kept"
        );
        return (JournalState::Preserved, false);
    }
    let mut state = JournalState::Lost;
    let opened = host.journal().open(Some(disk), owner, |found, has_moved| {
        state = read(agent, found, package);
        if has_moved && state == JournalState::Recovered {
            info!("cluster: the journal on the disk was written on other hardware");
            agent.node_mut().disown_journal();
        }
    });
    if let Err(error) = opened {
        alert!(
            Journal,
            "cluster: this board keeps no journal on its disk: {error}"
        );
    }
    let may_convert = opened.is_ok() && state != JournalState::Preserved;
    if may_convert && !conversion::exclude_earlier_releases(host) {
        state = JournalState::Preserved;
    }
    (state, opened.is_ok())
}

/// What a disk on which no journal can be kept means for the one that it may hold.
fn state_without_journal(host: &impl MemberHost) -> JournalState {
    let Some(media) = host.media() else {
        return JournalState::Blank;
    };
    match media.disk_state() {
        DiskState::Extents | DiskState::UnknownFormat => JournalState::Preserved,
        // This pool is on a disk that is write-protected.
        DiskState::Damaged | DiskState::Pool => JournalState::Lost,
        DiskState::Blank => JournalState::Blank,
    }
}

fn read(agent: &mut BoardAgent, found: Found<'_>, package: &Package<'static>) -> JournalState {
    let (outcome, is_converted) = match found {
        Found::Nothing => return JournalState::Blank,
        Found::Foreign => (Err(JournalError::Foreign), false),
        Found::Damaged => (Err(JournalError::Damaged), false),
        Found::Records(records) => (agent.node_mut().replay_journal(records), false),
        Found::OtherFormat { format, areas } => (
            conversion::convert_journal(agent, format, areas, package),
            true,
        ),
    };
    match outcome {
        Ok(Recovered::Remembered) if !is_converted => {
            info!("cluster: this board remembers what it promised");
            JournalState::Recovered
        }
        Err(JournalError::Unknown) => {
            alert!(
                Journal,
                "cluster: this release cannot read this board's journal, so the board takes no part in its \
                 cluster. Install the release that has written it with `hearth flash --update`"
            );
            JournalState::Preserved
        }
        Ok(Recovered::Remembered) => {
            info!(
                "cluster: its journal is of an earlier release; the cluster returns when all boards are here"
            );
            JournalState::Recovered
        }
        Ok(Recovered::Nothing) => JournalState::Blank,
        Err(JournalError::Foreign) => {
            info!(
                "cluster: the journal on the disk belongs to another board or cluster; starting a new one"
            );
            JournalState::Blank
        }
        Err(JournalError::Damaged | JournalError::Disorder) => {
            warn!(
                "cluster: this board's journal is damaged, so it joins its cluster as a newcomer"
            );
            JournalState::Lost
        }
    }
}
