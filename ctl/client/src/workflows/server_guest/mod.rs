//! The server as a guest of its own cluster, seen from outside (`docs/internals/server-guest.md`).
//!
//! `install` creates or repairs it at the address that `network` has checked, and `remove` deletes it. `status` says
//! whether it works. `upkeep` and `rotation` take it along when the cluster changes, and `remote` runs commands in it.

mod install;
mod network;
mod remote;
mod remove;
mod rotation;
mod status;
mod upkeep;

use cluster_proto::ids::GuestId;

use crate::cluster::key_guard::server_guest;
use crate::{ClusterView, Code, Phrase, Result};

pub use install::{InstallPlan, InstallRequest, Installed, plan_install};
pub use remove::{RemoveServerPlan, plan_remove};
pub use rotation::{RotationEndPlan, plan_rotation_end};
pub use status::{ServerStatus, sign_in, status};
pub(crate) use upkeep::refuse_unencrypted_upgrade;
pub use upkeep::{plan_image_update, refresh};

/// The remedy for most of what can be wrong with a server guest.
static REPAIR: Phrase = Phrase::new(|| text!("`hearth server install` repairs that"));
/// The remedy for a missing archive.
pub static BUILD_ARCHIVE: Phrase = Phrase::new(|| {
    text!(
        "Download it from this version's release. In a checkout, `scripts/setup server-image` \
     and `scripts/package server` build it. Then give its path to `hearth server install` with --archive"
    )
});

fn find(view: &ClusterView) -> Result<GuestId> {
    server_guest(&view.state).ok_or_else(|| {
        Code::NotFound.error(
            text!("the cluster has no server guest. `hearth server install` with a free --address creates one"),
        )
    })
}
