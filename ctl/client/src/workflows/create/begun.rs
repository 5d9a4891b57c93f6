//! The volumes that a request creates, so that it can remove them again if it fails.

use cluster_proto::ids::BoardSet;
use storage::VolumeName;

use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::{expected_boards, volume_name};
use crate::operations::volumes::provision::{Missing, create_missing};
use crate::{Client, Code, Result};

/// The volumes that a request has begun to create, and their boards.
#[derive(Default)]
pub struct BegunVolumes(Vec<(VolumeName, BoardSet)>);

impl BegunVolumes {
    /// Creates volumes one after another.
    pub fn create(&mut self, client: &mut Client, volumes: Vec<Missing>) -> Result<()> {
        for missing in volumes {
            let volume = (volume_name(missing.name())?, missing.boards());
            let is_left_to_boards = missing.is_blank() || missing.is_resynced();
            let created = create_missing(client, vec![missing]);
            // If the name was taken meanwhile, the volume is somebody else's.
            let is_taken =
                matches!(&created, Err(it) if matches!(it.code, Code::AlreadyExists | Code::Busy));
            if !is_left_to_boards && !is_taken {
                self.0.push(volume);
            }
            created?;
        }
        Ok(())
    }

    /// Removes them. After a timeout their guest may have them, and then it keeps them.
    pub fn remove_unused(&self, client: &mut Client) {
        client.uncancellable(|client| {
            let view = client.view();
            for (name, boards) in &self.0 {
                match &view {
                    Ok(view) if expected_boards(&view.state, name.as_str()).is_empty() => {
                        boards.iter().for_each(|board| {
                            clean_up(client, view, std::slice::from_ref(name), board)
                        });
                    }
                    _ => client.note(text!("volume {name} is left: see `hearth volume list`")),
                }
            }
        });
    }
}
