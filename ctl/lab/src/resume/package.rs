//! Reads a package and a journal as a booting board would.

use std::fs;
use std::path::Path;

use cluster_proto::ids::{BoardId, Incarnation, Micros};
use cluster_proto::initial_state::initial_state;
use cluster_proto::journal_area::{self, Found};
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::manifest::{Board, ConsoleMode, Mac, Name};
use cluster_proto::node::{FrameKey, Node, Recovered, Setup};
use cluster_proto::package::{KEY_BYTES, Package, Settings};
use cluster_proto::state::types::ClusterSettings;
use cluster_proto::timing::Timing;
use cluster_proto::wire::auth::ClusterKey;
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
    /// True if a volume is thin, or the clone of a template.
    pub has_pool_volumes: bool,
}

impl PackageInfo {
    /// Returns `None` if the file is missing or damaged.
    pub fn read(path: &Path) -> Option<Self> {
        let bytes = fs::read(path).ok()?;
        let package = Package::parse(&bytes)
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
        let has_pool_volumes = package.manifest().volume_options().any(|it| !it.is_empty());
        Some(Self {
            setup,
            state,
            has_pool_volumes,
        })
    }

    fn frame_key(&self) -> FrameKey {
        FrameKey::new(self.setup.key, self.setup.cluster.as_str())
    }

    /// What a board with this package and this NIC marks its journal with.
    pub fn journal_owner(&self, nic: [u8; 6]) -> u64 {
        let BoardSetup { board, boards, .. } = &self.setup;
        let mac = boards
            .get(board.at())
            .and_then(|it| it.mac)
            .map_or(nic, Mac::octets);
        journal_area::owner(
            self.frame_key().cluster,
            *board,
            self.state.package_digest(),
            mac,
        )
    }
}

/// The journal on a board's disk.
pub struct Journal {
    areas: [Vec<u8>; 2],
    nic: [u8; 6],
}

impl Journal {
    /// Returns `None` if the areas hold no journal.
    pub fn new(areas: [Vec<u8>; 2], nic: [u8; 6]) -> Option<Self> {
        Some(Self { areas, nic }).filter(|it| it.find(0, |found| !matches!(found, Found::Nothing)))
    }

    fn find<T>(&self, owner: u64, read: impl FnOnce(Found<'_>) -> T) -> T {
        // The search rearranges the bytes.
        let [mut first, mut second] = self.areas.clone();
        read(journal_area::find([&mut first, &mut second], owner).0)
    }

    pub fn belongs_to(&self, package: &PackageInfo) -> bool {
        self.find(package.journal_owner(self.nic), |found| {
            matches!(found, Found::Records(_))
        })
    }

    /// The last cluster state that the board knew to be committed.
    pub fn replay(&self, package: &PackageInfo) -> Option<Box<FullClusterState>> {
        self.find(package.journal_owner(self.nic), |found| {
            let Found::Records(records) = found else {
                return None;
            };
            let mut node = Box::new(Node::<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>::new());
            let setup = Setup::new(
                package.setup.board,
                package.frame_key(),
                (Incarnation(1), 1),
            );
            node.boot(&setup, Micros(0), |state| state.clone_from(&package.state));
            (node.replay_journal(records) == Ok(Recovered::Remembered))
                .then(|| Box::new(node.cluster_state().clone()))
        })
    }
}
