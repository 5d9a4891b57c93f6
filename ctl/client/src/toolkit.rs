//! The steps from which another crate, such as `hearth-backup`, builds workflows of its own.
//!
//! Unlike a [`Plan`](crate::Plan), they do not ask what would be lost. Whoever changes something with them does so in
//! the `run` of a [`Request`](crate::executor::Request).

/// Finding, stopping and waiting for guests.
pub mod guests {
    pub use crate::cluster::standalone::find_guest;
    pub use crate::operations::guests::stopping::{record_timeouts, stop as stop_guest};
}

/// Entering a new guest into the cluster state, with an identity of its own.
pub mod creation {
    pub use crate::cluster::images::{Recipient, upload_images};
    pub use crate::operations::guests::addresses::refuse_if_in_use;
    pub use crate::workflows::clone::addresses::{random_mac, replace as replace_addresses};
    pub use crate::workflows::clone::definition::{detach, new_identity};
    pub use crate::workflows::create::entry::{
        GuestEntry, assume_image, check_addresses, check_new_name, create_guest, fixed_addresses,
        rehearse_guest,
    };
}

/// The boards' disks, and the volumes on them.
pub mod volumes {
    pub use crate::operations::volumes::block_repair::repair_from_copies;
    pub use crate::operations::volumes::board_choice::{Candidate, rank};
    pub use crate::operations::volumes::catalog::{check_not_paused, disk_report};
    pub use crate::operations::volumes::cleanup::{clean_up, remove_when_released};
    pub use crate::operations::volumes::disks::{
        VolumeCopy, disk, disk_of, disks, expected_boards, hosts, is_to_run, mib, name_list,
        no_disk, no_volume,
    };
    pub use crate::operations::volumes::identity::{NewCopies, adopt, adopt_as_new};
    pub use crate::operations::volumes::provision::{ChosenBoards, VolumeChoices};
    pub use crate::operations::volumes::source::users;
    pub use crate::operations::volumes::task::{exchange, run_when_released, wire_name};
    pub use crate::operations::volumes::template_copy::find as find_template;
}

/// Moving volumes and images between the boards and this machine.
pub mod transfers {
    pub use crate::operations::firmware::download::download_to;
    pub use crate::operations::output_file::replaced_file;
    pub use crate::operations::volumes::download::{Dataset, Download};
    pub use crate::operations::volumes::import::{Change, Changes, Import, ImportMode, Patch};
    pub use crate::operations::volumes::temporary::to_temporary;
}

/// The copies of a guest's volumes, and their snapshots.
pub mod snapshots {
    pub use crate::operations::snapshots::copies::{
        BACKUP_PREFIX, CurrentCopies, GuestVolumes, RESTORE_PREFIX,
    };
    pub use crate::operations::snapshots::rollback::roll_back_stopped;
    pub use crate::operations::snapshots::take::{
        change_catalogs, discard, new_snapshot, take as take_snapshot,
    };
}
