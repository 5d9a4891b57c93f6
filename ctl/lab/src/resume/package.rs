//! Reads a package and a journal as a booting board would.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_proto::ids::{BoardId, Incarnation, Micros};
use cluster_proto::initial_state::initial_state;
use cluster_proto::journal_area::{self, Found, JournalOwner, Records};
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::manifest::{MAX_BOARDS, Mac};
use cluster_proto::node::{FrameKey, JournalError, Node, Recovered, Setup};
use cluster_proto::package::KEY_BYTES;
use cluster_proto::state::types::ClusterSettings;
use cluster_proto::wire::auth::ClusterKey;
use hearth_convert::manifest::open_package;
use hearth_pack::FullClusterState;

/// A package without its images.
pub struct PackageInfo {
    /// The initial cluster state.
    pub state: Box<FullClusterState>,
    /// When the newest of its source files was written, in seconds since 1970.
    pub date: u32,
    /// What its board marks its journal with. A standalone board keeps none.
    pub owner: Option<JournalOwner>,
    /// Its file, by which the converter recognises a journal of an earlier release.
    path: PathBuf,
}

impl PackageInfo {
    /// Reads the package of a board with this NIC. Returns `None` if the file is missing or damaged.
    pub fn read(path: &Path, nic: [u8; 6]) -> Option<Self> {
        let bytes = fs::read(path).ok()?;
        let mut converted = Vec::new();
        let package = open_package(&bytes, &mut converted)
            .ok()
            .filter(|it| it.damage().is_none())?;
        let mut state = Box::new(FullClusterState::new());
        state.settings = ClusterSettings::first(package.settings().pace);
        initial_state(package.manifest(), &mut state).ok()?;
        let owner = JournalOwner::of(&package, package.board().mac.map_or(nic, Mac::octets))?;
        Some(Self {
            state,
            date: package.settings().date,
            owner: (!package.manifest().is_standalone()).then_some(owner),
            path: path.into(),
        })
    }

    /// The cluster state that its board would convert from a journal of an earlier release.
    fn convert(
        &self,
        areas: [&mut [u8]; 2],
    ) -> Result<Option<Box<FullClusterState>>, JournalError> {
        let (bytes, mut converted) = (fs::read(&self.path).unwrap_or_default(), Vec::new());
        let package = open_package(&bytes, &mut converted).map_err(|_| JournalError::Foreign)?;
        let mut state = Box::new(FullClusterState::new());
        let position = hearth_convert::journal::read_areas(areas, &package, &mut state)?;
        Ok(position.map(|_| state))
    }

    pub fn is_standalone(&self) -> bool {
        self.owner.is_none()
    }
}

/// The journal on a board's disk.
pub struct Journal {
    areas: [Vec<u8>; 2],
}

impl Journal {
    /// Returns `None` if the areas hold no journal.
    pub fn new(areas: [Vec<u8>; 2]) -> Option<Self> {
        Some(Self { areas }).filter(|it| it.find(None, |found| !matches!(found, Found::Nothing)))
    }

    fn find<T>(&self, owner: Option<&JournalOwner>, read: impl FnOnce(Found<'_>) -> T) -> T {
        // The search rearranges the bytes.
        let [mut first, mut second] = self.areas.clone();
        read(journal_area::find([&mut first, &mut second], owner).found)
    }

    /// True if the board of `package` keeps this journal, rather than start a new one.
    pub fn belongs_to(&self, package: &PackageInfo) -> bool {
        let is_kept = |found: Found<'_>| match found {
            Found::Records(_) => true,
            Found::OtherFormat { areas, .. } => {
                !matches!(package.convert(areas), Err(JournalError::Foreign))
            }
            Found::Nothing | Found::Foreign | Found::Damaged => false,
        };
        package
            .owner
            .is_some_and(|it| self.find(Some(&it), is_kept))
    }

    /// Its cluster state, whichever board has written it. One of an earlier release needs that board's `package`.
    pub fn replay(&self, package: Option<&PackageInfo>) -> Option<Box<FullClusterState>> {
        self.find(None, |found| match found {
            Found::Records(records) => replay(&records),
            Found::OtherFormat { areas, .. } => package?.convert(areas).ok()?,
            Found::Nothing | Found::Foreign | Found::Damaged => None,
        })
    }
}

fn replay(records: &Records<'_>) -> Option<Box<FullClusterState>> {
    let mut node = Box::new(Node::<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>::new());
    let key = FrameKey::new([0; KEY_BYTES], "");
    let has_state = (0..).map(BoardId).take(MAX_BOARDS).any(|board| {
        node.boot(
            &Setup::new(board, key, (Incarnation(1), 1)),
            Micros(0),
            |_| {},
        );
        node.replay_journal(records.clone()) == Ok(Recovered::Remembered)
    });
    has_state.then(|| Box::new(node.cluster_state().clone()))
}
