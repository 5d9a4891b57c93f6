//! The alerts that follow from what the agent knows, and end with their cause. Tools get them before the host's.

use super::{Agent, AgentHost};
use crate::ids::Micros;
use crate::service::alerts::{Alert, Kind};
use crate::wire::auth::Authenticator;
use crate::wire::frame::VERSION;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// The board's alert with that index.
    #[cold]
    pub(super) fn alert<H: AgentHost<B, G, D>>(&self, index: u8, host: &mut H) -> Option<Alert> {
        let mut index = index;
        for own in [
            Self::twin_alert,
            Self::version_alert,
            Self::lost_journal_alert,
        ] {
            match own(self) {
                Some(alert) if index == 0 => return Some(alert),
                Some(_) => index -= 1,
                None => {}
            }
        }
        host.alert(index)
    }

    fn twin_alert(&self) -> Option<Alert> {
        self.twin.alert(self.now)
    }

    fn version_alert(&self) -> Option<Alert> {
        let mut boards = self.node.cluster_state().boards();
        let (name, version) =
            boards.find_map(|(id, board)| Some((&board.name, self.node.other_version(id)?)))?;
        let outdated = if version < VERSION {
            name
        } else {
            "this board"
        };
        Some(Alert::new(
            Kind::OtherVersion,
            Micros(0),
            format_args!(
                "{name} runs another release: it speaks protocol version {version}, and this board {VERSION}. \
                 Upgrade {outdated} with `hearth flash --update`"
            ),
        ))
    }

    fn lost_journal_alert(&self) -> Option<Alert> {
        self.node.awaits_lost_cluster().then(|| {
            Alert::new(
                Kind::LostJournal,
                Micros(0),
                format_args!(
                    "this board's journal is damaged or missing, so it waits for a board that remembers the cluster. \
                     If none does, `hearth reform` starts again from the configuration, without later changes"
                ),
            )
        })
    }
}
