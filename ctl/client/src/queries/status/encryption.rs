//! What crosses the network in the clear, and because of which boards.

use cluster_proto::encryption::Support;
use cluster_proto::ids::BoardId;
use cluster_proto::wire::note::Note;

use super::types::ClusterStatus;
use crate::base::ids::{EncryptionId, TroubleId};
use crate::cluster::connection::BoardReport;
use crate::cluster::words::missing_seed;
use crate::{ClusterView, Text};

const EVERYTHING: &str = "commands, consoles, the log, and guests' memory and disks";

/// What a board encrypts, by its own report or else by that of a board which hears it.
pub(crate) fn of_board(view: &ClusterView, board: BoardId) -> EncryptionId {
    let support = match view.report(board) {
        Some(report) => reported(report, board),
        None => (view.reports.iter().flatten()).find_map(|report| reported(report, board)),
    };
    support.map_or(EncryptionId::Unknown, Into::into)
}

/// Whether a board's boot package has the opposite of `encrypt = is_wanted`. The package's digest does not cover that
/// setting, so that boards with either can be in one cluster.
pub(crate) fn has_other_setting(view: &ClusterView, board: BoardId, is_wanted: bool) -> bool {
    match of_board(view, board) {
        EncryptionId::Messages => is_wanted,
        EncryptionId::Streams => !is_wanted,
        _ => false,
    }
}

fn reported(report: &BoardReport, board: BoardId) -> Option<Support> {
    let sets = report.notes.iter().find_map(|note| match *note {
        Note::Encryption {
            lacks_entropy,
            messages,
            streams,
            ..
        } => Some([
            (lacks_entropy, Support::LacksEntropy),
            (messages, Support::Messages),
            (streams, Support::Streams),
        ]),
        _ => None,
    })?;
    let mut sets = sets.into_iter();
    let (_, support) = sets.find(|(set, _)| u64::from(*set) & board.bit() != 0)?;
    Some(support)
}

impl ClusterStatus {
    /// Says what is in the clear. That is also a trouble unless the configuration has `encrypt = false`.
    pub(super) fn add_encryption(&mut self, is_wanted: bool) {
        self.in_the_clear = self.encryption_gaps(is_wanted);
        if is_wanted {
            for text in self.in_the_clear.clone() {
                self.add_trouble(TroubleId::Unencrypted.with(text));
            }
        }
    }

    fn encryption_gaps(&self, is_wanted: bool) -> Vec<Text> {
        let boards_with = |support| {
            let boards = self.boards.iter().filter(|it| it.encryption == support);
            // A witness has no streams.
            let boards = boards.filter(|it| !it.witness || support != EncryptionId::Messages);
            let names: Vec<_> = boards.map(|it| it.name.as_str()).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        let without_entropy = boards_with(EncryptionId::LacksEntropy).map(|names| match is_wanted {
            true => missing_seed(&names).into(),
            false => text!(
                "{names}: a board without a source of random numbers cannot encrypt, so {EVERYTHING} travel to and \
                 from it in the clear. Give it a random seed in its device tree (/chosen, rng-seed)"
            ),
        });
        let streams = boards_with(EncryptionId::Messages).map(|names| match is_wanted {
            true => text!(
                "{names}: packed without encryption, so guests' memory and disks can cross the network in the \
                 clear (`hearth upgrade` repacks them)"
            ),
            false => "guests' memory and disks cross the network in the clear, because [cluster] has \
                      `encrypt = false`"
                .into(),
        });
        without_entropy.into_iter().chain(streams).collect()
    }
}
