//! Reads a package and a journal as a booting board would.

use std::fs;
use std::path::Path;

use cluster_proto::ids::{BoardId, Incarnation, Micros};
use cluster_proto::initial_state::initial_state;
use cluster_proto::journal_area::{self, Found, JournalOwner};
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::manifest::{Board, ConsoleMode, MAX_BOARDS, Mac, Name};
use cluster_proto::node::{FrameKey, Node, Recovered, Setup};
use cluster_proto::package::{KEY_BYTES, Settings};
use cluster_proto::state::types::ClusterSettings;
use cluster_proto::timing::Timing;
use cluster_proto::wire::auth::ClusterKey;
use hearth_convert::manifest::open_package;
use hearth_pack::FullClusterState;

/// What a board gets only from its package, and never from `hearth apply`.
#[derive(PartialEq)]
pub struct BoardSetup {
    cluster: Name,
    key: [u8; KEY_BYTES],
    board: BoardId,
    boards: Vec<Board>,
    console: ConsoleMode,
    settings: Settings,
}

/// A package without its images.
pub struct PackageInfo {
    pub setup: BoardSetup,
    /// The initial cluster state.
    pub state: Box<FullClusterState>,
    /// When the newest of its source files was written, in seconds since 1970.
    pub date: u32,
    /// What its board marks its journal with. A standalone board keeps none.
    pub owner: Option<JournalOwner>,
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
        state.terms = ClusterSettings::first(package.settings().pace);
        initial_state(package.manifest(), &mut state).ok()?;
        let setup = BoardSetup {
            cluster: package.cluster().clone(),
            key: package.key()?,
            board: BoardId(package.board_number().0),
            boards: package.manifest().boards().collect(),
            console: package.manifest().summary().console,
            // These three follow from the file's history, not from its contents.
            settings: Settings {
                edition: 0,
                date: 0,
                former_pace: Timing::DEFAULT,
                ..package.settings()
            },
        };
        let (digest, mac) = (
            state.package_digest(),
            package.board().mac.map_or(nic, Mac::octets),
        );
        let owner = JournalOwner::of(&package, digest, mac)?;
        Some(Self {
            setup,
            state,
            date: package.settings().date,
            owner: (!package.manifest().is_standalone()).then_some(owner),
        })
    }

    /// What a release that binds a journal to its package marks it with.
    #[cfg(test)]
    pub fn owner_of_earlier_release(&self, mac: [u8; 6]) -> JournalOwner {
        let tag = FrameKey::new(self.setup.key, self.setup.cluster.as_str()).cluster;
        let digest = self.state.package_digest();
        JournalOwner::of_one_package(journal_area::owner(tag, self.setup.board, digest, mac))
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
        read(journal_area::find_owned([&mut first, &mut second], owner).found)
    }

    pub fn belongs_to(&self, package: &PackageInfo) -> bool {
        let is_whole = |found: Found<'_>| matches!(found, Found::Records(_));
        package
            .owner
            .is_some_and(|it| self.find(Some(&it), is_whole))
    }

    /// The last cluster state that its board knew to be committed, whichever board that was.
    pub fn replay(&self) -> Option<Box<FullClusterState>> {
        self.find(None, |found| {
            let Found::Records(records) = found else {
                return None;
            };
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
        })
    }
}
