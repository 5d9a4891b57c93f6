//! The plugin's arguments: `-plugin FILE,reports=FOLDER[,KEY=VALUE]...`.

use std::path::PathBuf;

use crate::decode::Instruction;
use crate::devices::Device;
use crate::rules::instructions::Feature;

/// How a run is checked.
#[derive(Default)]
pub struct Options {
    /// `reports=FOLDER`: where the report goes. It is named after QEMU's process ID, so boards can share the folder.
    pub reports: PathBuf,
    /// `genet=ADDRESS`, `sdhci=ADDRESS`, `xhci=ADDRESS`, `mailbox=ADDRESS`: devices whose DMA is not coherent.
    pub devices: Vec<Device>,
    /// `ignore=dc-civac`, for a control run: instructions that count as not executed by EL2.
    pub ignored: Vec<&'static str>,
    /// `lacks=crc32`, for a control run: features that the board counts as lacking, besides those that a Pi 4 lacks.
    pub lacking: Vec<Feature>,
}

impl Options {
    /// Reads the arguments.
    ///
    /// # Errors
    /// If one is not understood, or `reports` is missing.
    pub fn parse<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut options = Self::default();
        for argument in arguments {
            let added = options.add(argument);
            added.ok_or_else(|| format!("the argument `{argument}` is not understood"))?;
        }
        if options.reports.as_os_str().is_empty() {
            return Err("the report has no folder. Add reports=FOLDER".into());
        }
        Ok(options)
    }

    fn add(&mut self, argument: &str) -> Option<()> {
        match argument.split_once('=')? {
            ("reports", folder) => self.reports = folder.into(),
            ("ignore", name) => self.ignored.push(Instruction::named(name)?.name),
            ("lacks", name) => self.lacking.push(Feature::named(name)?),
            (kind, base) => {
                let base = u64::from_str_radix(base.strip_prefix("0x")?, 16).ok()?;
                self.devices.push(Device::new(kind, base)?);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_argument_is_refused_and_does_not_switch_a_check_off() {
        let parse = |argument| Options::parse(["reports=out", argument]).is_ok();
        assert!(
            ["ignore=dc-cvac", "lacks=crc32", "sdhci=0x1000"]
                .into_iter()
                .all(parse)
        );
        assert!(
            ![
                "ignore=dc",
                "lacks=fp",
                "sdhc=0x1000",
                "sdhci=1000",
                "genet"
            ]
            .into_iter()
            .any(parse)
        );
        assert!(Options::parse(["lacks=crc32"]).is_err());
    }
}
