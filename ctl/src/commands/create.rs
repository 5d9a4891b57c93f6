//! `hearth guest create`.

use std::fmt::Write as _;
use std::path::PathBuf;

use hearth_client::create::CreateGuestRequest;
use hearth_client::{Planned, Result};
use hearth_common::report::EXIT_CODES;
use hearth_common::source::Source;
use hearth_pack as pack;

use super::execute::run_plan;
use super::output::Output;
use super::target::Target;
use super::waiting::WaitOptions;

const ABOUT: &str = "\
FILE has a [[guest]] table as in cluster.toml (`hearth pack --help`); or the options describe the guest. Its images \
are uploaded to one board. A second board fetches a copy, and others do when they have to start the guest. With \
--wait the command returns when the guest runs.

The guest lasts as long as the cluster state: add it to cluster.toml too if it should exist after all boards were \
off at once. While a board of an older release is in the cluster, the guest has at most one NIC, an entropy device, \
no virtio console, and only writable disks.";

/// Create a guest in a running cluster.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// A file with the guest's table.
    #[arg(required_unless_present = "name", conflicts_with_all = ["name", "kernel", "memory"])]
    file: Option<PathBuf>,
    /// Its name.
    #[arg(long, requires_all = ["kernel", "memory"])]
    name: Option<String>,
    /// Its kernel: an arm64 Image, which may be compressed, an ELF file or a flat binary.
    #[arg(long, value_name = "FILE")]
    kernel: Option<String>,
    /// Its initrd.
    #[arg(long, value_name = "FILE")]
    initrd: Option<String>,
    /// Its memory.
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Its vCPUs.
    #[arg(long, value_name = "N", default_value_t = 1)]
    vcpus: u8,
    /// Its kernel's command line.
    #[arg(long, value_name = "TEXT", default_value = "")]
    command_line: String,
    /// When not every guest fits, those with a higher priority run first.
    #[arg(long, value_name = "0..255", default_value_t = 100)]
    priority: u8,
    /// A disk over an image, fresh at every start; may be given several times.
    #[arg(long = "disk", value_name = "FILE")]
    disks: Vec<String>,
    /// A NIC, with an address derived from the cluster's and the guest's name.
    #[arg(long)]
    nic: bool,
    /// A NIC whose DHCP requests the board answers with this address, and with the cluster's gateway and dns.
    #[arg(long, value_name = "ADDRESS/PREFIX", conflicts_with = "file")]
    address: Option<String>,
    /// How its memory is protected against the loss of its board (`hearth protect --help`).
    #[arg(long, value_name = "KIND", conflicts_with = "file", num_args = 0..=1, default_missing_value = "memory")]
    #[arg(value_parser = pack::protect::KINDS.map(pack::protect::name))]
    protect: Option<String>,
    /// Do not start it yet.
    #[arg(long)]
    stopped: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

impl Arguments {
    /// The guest's table.
    fn source(&self) -> Result<Source> {
        if let Some(path) = &self.file {
            return Ok(Source::read(path)?);
        }
        // A JSON string is also a valid TOML string.
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let mut text = String::from("[[guest]]\n");
        let mut line = |key: &str, value: String| {
            let _ = writeln!(text, "{key} = {value}"); // Writing to a string cannot fail.
        };
        line("name", quoted(self.name.as_deref().unwrap_or_default()));
        line("kernel", quoted(self.kernel.as_deref().unwrap_or_default()));
        line("memory", self.memory.unwrap_or(0).to_string());
        line("vcpus", self.vcpus.to_string());
        line("priority", self.priority.to_string());
        line("command_line", quoted(&self.command_line));
        if let Some(initrd) = &self.initrd {
            line("initrd", quoted(initrd));
        }
        if let Some(kind) = &self.protect {
            line("protect", quoted(kind));
        }
        if let Some(address) = &self.address {
            line("nic", format!("[{{ address = {} }}]", quoted(address)));
        } else if self.nic {
            line("nic", "[{}]".into());
        }
        let disks = self
            .disks
            .iter()
            .map(|disk| format!("{{ image = {} }}", quoted(disk)));
        line(
            "disk",
            format!("[{}]", disks.collect::<Vec<_>>().join(", ")),
        );
        let path = PathBuf::from("the command line");
        Ok(Source { path, text })
    }
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    arguments.target.change(|client| {
        let Source { path, text } = arguments.source()?;
        let request = CreateGuestRequest {
            table: text,
            origin: path,
            stopped: arguments.stopped,
            wait: arguments.wait.given(),
        };
        let created = run_plan(client, Planned::lossless(request))?;
        Ok(Output::of(&created).failed_if(created.complete == Some(false)))
    })
}
