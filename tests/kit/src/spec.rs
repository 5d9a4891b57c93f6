//! What a board boots from: a real boot package, or the built-in example.

use std::collections::BTreeMap;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::ids::{BoardId, BoardSet, Incarnation};
use cluster_proto::initial_state::initial_state;
use cluster_proto::node::{FrameKey, Setup};
use cluster_proto::package::Package;
use cluster_proto::state::types::{Board, Capacity, ClusterSettings, Digest, Image, NewGuest};
use sha2::Digest as _;

use crate::FullState;
use crate::network::board_endpoint;

/// The name of the example cluster.
pub const NAME: &str = "example";
/// The key of the example cluster.
pub const KEY: [u8; 32] = [9; 32];
const EXAMPLE_BOARDS: [&str; 3] = ["one", "two", "three"];
const BOARD_MEMORY_MIB: u32 = 512;
/// Stands in for a board's incarnation and seed until it boots.
const NOT_BOOTED: (Incarnation, u64) = (Incarnation(0), 0);

/// An image of `length` bytes whose contents depend on `seed`, and its digest.
#[must_use]
pub fn image_of(seed: u8, length: usize) -> (Digest, Vec<u8>) {
    let bytes: Vec<u8> = (0..length)
        .map(|at| (at as u8).wrapping_mul(seed) ^ seed)
        .collect();
    (sha2::Sha256::digest(&bytes).into(), bytes)
}

/// The kernel of the example cluster's guest, and its digest.
#[must_use]
pub fn example_kernel() -> (Digest, Vec<u8>) {
    image_of(3, 50_000)
}

/// A guest with one vCPU and 64 MiB.
#[must_use]
pub fn new_guest(name: &str, kernel: Digest) -> NewGuest {
    let mut guest = NewGuest::new(name.try_into().expect("a short name"), 64);
    (guest.settings.priority, guest.definition.kernel) = (100, kernel);
    guest
}

/// Everything that a board has when it is switched on.
pub struct BoardSpec {
    /// Where it is on the network.
    pub endpoint: Endpoint,
    /// Its node's settings. Each boot replaces the incarnation and the seed.
    pub setup: Setup,
    /// Its `encrypt` setting.
    pub encrypt: bool,
    /// The cluster state before the first log entry.
    pub initial_state: Box<FullState>,
    /// The images of its package.
    pub images: BTreeMap<Digest, Vec<u8>>,
}

impl BoardSpec {
    /// A board with 512 MiB and four cores that boots a package made by `hearth pack`. It has its configured address,
    /// or else that of [`board_endpoint`].
    #[must_use]
    pub fn from_package(archive: &[u8]) -> Self {
        let package = Package::parse(archive).expect("a valid package");
        let board = BoardId(package.board_number().0);
        let settings = package.settings();
        let frame_key = |key| FrameKey::new(key, package.cluster().as_str());
        let key = frame_key(package.key().expect("every package has the key"));
        let mut spec = Self {
            endpoint: board_endpoint(board.at()),
            setup: Setup {
                former_key: settings.former_key.map(frame_key),
                capacity: Capacity::new(BOARD_MEMORY_MIB, 4),
                pace: settings.pace,
                former_pace: settings.former_pace,
                ..Setup::new(board, key, NOT_BOOTED)
            },
            encrypt: settings.encrypt,
            initial_state: Box::default(),
            images: BTreeMap::new(),
        };
        if let Some(configured) = package.board().address {
            spec.endpoint.address = configured.address().octets();
        }
        spec.initial_state.settings = ClusterSettings::first(settings.pace);
        initial_state(package.manifest(), &mut spec.initial_state).expect("a valid manifest");
        for guest in package.guests() {
            for image in guest.expect("a valid guest").images() {
                spec.images
                    .insert(image.image.digest.0, image.bytes.to_vec());
            }
        }
        spec
    }

    /// The boards `one`, `two` and `three`, with 512 MiB and two cores each, and the guest `web`. Only the boards in
    /// `holders` have its kernel. If board 0 is not among them, `web` is pinned there, so the kernel must be fetched.
    #[must_use]
    pub fn example(holders: &[usize]) -> Vec<Self> {
        let (digest, kernel) = example_kernel();
        let held: BoardSet = holders.iter().map(|&board| BoardId(board as u8)).collect();
        let capacity = Capacity::new(BOARD_MEMORY_MIB, 2);
        let mut state = Box::<FullState>::default();
        for (board, name) in (0..).map(BoardId).zip(EXAMPLE_BOARDS) {
            state.boards[board.at()] = Some(Board {
                capacity: capacity.clone(),
                ..Board::new(name.try_into().expect("a short name"), true, false)
            });
            assert!(state.membership.add(board));
        }
        let size = kernel.len() as u64;
        state
            .images
            .push(Image { digest, size, held })
            .expect("a free slot");
        let mut web = new_guest("web", digest);
        if !held.has(BoardId(0)) {
            web.settings.allowed = BoardSet::of(BoardId(0));
        }
        state.create_guest(&web).expect("a free slot");
        let spec = |board: BoardId| Self {
            endpoint: board_endpoint(board.at()),
            setup: Setup {
                capacity: capacity.clone(),
                ..Setup::new(board, FrameKey::new(KEY, NAME), NOT_BOOTED)
            },
            encrypt: false,
            initial_state: state.clone(),
            images: BTreeMap::from_iter(held.has(board).then(|| (digest, kernel.clone()))),
        };
        state.board_set().iter().map(spec).collect()
    }
}
