//! Checks that a guest with firmware can boot from the volumes that it is about to get.

use std::path::Path;

use cluster_proto::state::types::BootMethod;
use hearth_pack::boot::{self, Loader};

use super::missing::Origin;
use super::planner::Planner;
use super::types::Configured;
use crate::plan::executor::refusal;
use crate::{Code, Error, Result};

impl Planner<'_> {
    /// Refuses a guest if it is certain that none of its images boots. An image that depends on a boot entry
    /// gets one in the guest's new variables. `volumes` are those of one guest.
    pub fn check_boot(&mut self, volumes: &[Configured]) -> Result<()> {
        let Some(first) = volumes.first().filter(|it| it.boot != BootMethod::Kernel) else {
            return Ok(());
        };
        let (mut may_boot, mut obstacle, mut entry) = (first.has_ephemeral_disk, None, None);
        for volume in volumes.iter().filter(|it| !it.is_variables) {
            match self
                .plan
                .new
                .iter()
                .find(|it| it.name == volume.name)
                .map(|it| &it.origin)
            {
                Some(Origin::Zeros) => {}
                Some(Origin::Image(source)) => {
                    let inspection = boot::inspect(&mut self.client.open_image(source, None)?);
                    match (inspection.refusal(), inspection.loader) {
                        (Some(why), loader) => {
                            // U-Boot, which has no ACPI, also boots from `extlinux.conf` or a script.
                            may_boot |= loader == Loader::Missing
                                && first.boot == BootMethod::UefiDeviceTree;
                            obstacle.get_or_insert(Error::from(
                                why.into_failure(Path::new(&source.to_string())),
                            ));
                        }
                        (None, Loader::NeedsEntry(path)) if !may_boot => {
                            (may_boot, entry) = (true, Some(path))
                        }
                        (None, _) => may_boot = true,
                    }
                }
                _ => may_boot = true,
            }
        }
        if let Some(obstacle) = obstacle.filter(|_| !may_boot) {
            return Err(refusal(
                Code::InvalidRequest,
                text!("guest {} would not boot: {obstacle}", first.guest),
            ));
        }
        let Some(loader) = entry else { return Ok(()) };
        let name = volumes.iter().find(|it| it.is_variables).map(|it| &it.name);
        match self
            .plan
            .new
            .iter_mut()
            .find(|it| Some(&it.name) == name && it.origin == Origin::Zeros)
        {
            Some(variables) => variables.origin = Origin::BootEntry(loader),
            None => self.plan.notes.push(text!(
                "guest {}: {}",
                first.guest,
                boot::entry_advice(&loader)
            )),
        }
        Ok(())
    }
}
