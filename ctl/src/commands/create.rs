//! `hearth guest create`.

use std::fmt::Write as _;
use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;
use std::time::Duration;

use clap::ArgGroup;
use cluster_proto::manifest::DEFAULT_PRIORITY;
use hearth_client::compose::{ComposeProject, wait_for_services};
use hearth_client::containers::{DEFAULT_HEALTH_TIMEOUT_S, wait_healthy};
use hearth_client::create::{
    ContainerGuestRequest, CreateGuestRequest, CreatedFromImage, ImageGuestRequest,
    plan_from_container, plan_from_image,
};
use hearth_client::why::{self, Explanation};
use hearth_client::{Client, Code, Plan, Planned, Result, Wait};
use hearth_common::report::EXIT_CODES;
use hearth_common::source::Source;
use hearth_common::units::Unit;
use hearth_pack as pack;

use super::applied;
use super::confirm::{Prompt, confirmed, show};
use super::container::options::{ContainerOptions, DockerOptions};
use super::execute::run_plan;
use super::policy::PolicyOptions;
use super::{Output, Target, WaitOptions, cancel_on_interrupt};
use crate::render;

const ABOUT: &str = "\
With --image or --iso the guest is called NAME, and boots that disk by UEFI:

  hearth guest create nas --image debian-12-genericcloud-arm64.qcow2 --size 16G --ssh-key ~/.ssh/id_ed25519.pub

It gets 1G of memory, a NIC, and a new thin volume NAME-root with two copies where the cluster can. The command prints \
what it chose, and offers to add the guest to cluster.toml. Ctrl-C removes what it has created.

With --container it runs a container image, from a registry or an archive:

  hearth guest create db --container postgres:17 --memory 512M --size 8G --env POSTGRES_DB=shop --env-file db.env

It gets 256M of memory, a NIC, and a thin volume NAME-data of 4G. The command waits up to 5 minutes until the \
container is healthy, and shows its last lines if it exits.

With --compose it runs Docker, and starts the Compose project in that folder (`hearth compose --help`):

  hearth guest create apps --compose ./paperless --memory 2G --size 32G

Otherwise FILE has a [[guest]] table as in cluster.toml (`hearth pack --help`); or the options describe the \
guest. Its images are uploaded to one board. A second board fetches a copy, and others do when they have to start \
the guest. With --wait the command returns when the guest runs.

Boards with a disk keep the guest through a power cut. Without disks, add it to cluster.toml too, or it may be \
lost then.";

/// Create a guest in a running cluster.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group = ArgGroup::new("described").args(["name", "image", "iso", "container", "compose"]).multiple(true))]
#[command(group = ArgGroup::new("containerised").args(["container", "compose"]).multiple(true))]
#[command(mut_group("PolicyOptions", |it| it.requires("described")))]
#[command(mut_group("ContainerOptions", |it| it.requires("containerised").conflicts_with_all(["name", "image", "iso"])))]
// Otherwise `guest create -- FILE` would take the file for a container's command.
#[command(mut_arg("command", |it| it.last(false)))]
pub struct Arguments {
    /// With --image, --iso, --container or --compose, the guest's name; otherwise a file with its table.
    #[arg(value_name = "NAME|FILE", required_unless_present = "name", conflicts_with_all = ["name", "kernel"])]
    file: Option<PathBuf>,
    /// The name of a guest with --kernel.
    #[arg(long, requires_all = ["kernel", "memory"])]
    name: Option<String>,
    /// Its kernel: an arm64 Image, which may be compressed, an ELF file or a flat binary.
    #[arg(long, value_name = "FILE")]
    kernel: Option<String>,
    /// Its initrd.
    #[arg(long, value_name = "FILE")]
    initrd: Option<String>,
    /// Its memory, such as 2G; a bare number is MiB.
    #[arg(long, value_name = "SIZE", value_parser = mib, requires = "described")]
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
    /// A disk over an image, fresh at every start; may be given several times. It needs --ephemeral.
    #[arg(long = "disk", value_name = "FILE")]
    disks: Vec<String>,
    /// Accept that each --disk loses its writes at every start.
    #[arg(long, requires = "disks")]
    ephemeral: bool,
    /// A NIC, with a MAC address derived from the cluster's and the guest's name.
    #[arg(long)]
    nic: bool,
    /// A NIC whose DHCP requests the board answers with this address, and with the cluster's gateway and dns.
    #[arg(long, value_name = "ADDRESS/PREFIX", requires = "described")]
    address: Option<String>,
    /// How its memory is protected against the loss of its board (`hearth protect --help`).
    #[arg(long, value_name = "KIND", requires = "described", num_args = 0..=1, default_missing_value = "memory")]
    #[arg(value_parser = pack::protect::KINDS.map(pack::protect::name))]
    protect: Option<String>,
    /// Do not start it yet.
    #[arg(long)]
    stopped: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    source: ImageOptions,
    #[command(flatten)]
    container: ContainerOptions,
    #[command(flatten)]
    _docker: DockerOptions,
    #[command(flatten)]
    policy: PolicyOptions,
}

/// The options of a guest that is made from a disk image or a container image.
#[derive(clap::Args)]
#[group(requires = "source", conflicts_with_all = ["name", "kernel", "initrd", "command_line", "disks"])]
#[command(next_help_heading = "Images")]
#[command(group = ArgGroup::new("source").args(["image", "iso", "container", "compose"]).multiple(true))]
struct ImageOptions {
    /// The container image to run: a reference such as nginx:1.27, an OCI archive, or a file of `docker save`.
    #[arg(long, value_name = "IMAGE")]
    #[arg(conflicts_with_all = ["image", "iso", "checksum", "raw", "ssh_keys", "packages", "user_data", "firmware"])]
    container: Option<String>,
    /// The folder of a Compose project to run; may be given several times. The guest gets 1G and a volume of 16G by
    /// default, and --container can name the engine's archive.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["entrypoint", "volumes", "command", "user"])]
    #[arg(conflicts_with_all = ["image", "iso", "checksum", "raw", "ssh_keys", "packages", "user_data", "firmware"])]
    compose: Vec<PathBuf>,
    /// The disk to boot: a file, an http(s) URL, or a template of `hearth image`.
    #[arg(long, value_name = "FILE|URL|TEMPLATE")]
    image: Option<String>,
    /// An installer, which starts while the disk has nothing to boot.
    #[arg(long, value_name = "FILE|URL")]
    iso: Option<String>,
    /// For a URL: the file's SHA-256 or SHA-512 digest, or the URL of a checksum list such as SHA512SUMS.
    #[arg(long, visible_aliases = ["sha256", "sha512"], value_name = "DIGEST|URL")]
    checksum: Option<String>,
    /// Take the file byte for byte, even if it seems to be compressed or truncated.
    #[arg(long)]
    raw: bool,
    /// The size of its disk, such as 16G; by default the image's, 16G with --iso alone, or 4G with --container.
    #[arg(long, value_parser = mib)]
    size: Option<u32>,
    /// A public key that may log in; may be given several times.
    #[arg(long = "ssh-key", value_name = "FILE|KEY")]
    ssh_keys: Vec<String>,
    /// The user that cloud-init creates; by default hearth. With --container, it replaces the image's USER.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A package that cloud-init installs; may be given several times.
    #[arg(long = "package", value_name = "NAME")]
    packages: Vec<String>,
    /// cloud-init's whole user data.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["ssh_keys", "packages"])]
    user_data: Option<PathBuf>,
    /// The board for the first copy of its volumes; by default the one with the most free memory.
    #[arg(long)]
    board: Option<String>,
    /// On how many boards its volumes are kept.
    #[arg(long, value_name = "1..3")]
    copies: Option<u8>,
    /// Firmware other than Debian's EDK2.
    #[arg(long, value_name = "FILE")]
    firmware: Option<PathBuf>,
    /// Add the guest to cluster.toml without asking.
    #[arg(long)]
    save: bool,
    /// Do not add it, and do not ask. That is the default without a terminal.
    #[arg(long, conflicts_with = "save")]
    no_save: bool,
}

pub(super) fn mib(text: &str) -> Result<u32, String> {
    Unit::MIB.parse_option(text)
}

impl ImageOptions {
    fn wants_saving(&self) -> Result<bool> {
        let prompt = Prompt {
            question: "Add the guest to cluster.toml once it is created?",
            unattended: "give --save",
        };
        Ok(self.save
            || (!self.no_save && stdin().is_terminal() && confirmed(&[""; 0], prompt, false)?))
    }
}

impl Arguments {
    fn image_request(&self) -> Result<ImageGuestRequest> {
        let source = &self.source;
        let name = self.file.as_ref().map(|it| it.display().to_string());
        Ok(ImageGuestRequest {
            name: name.unwrap_or_default(),
            image: source.image.clone(),
            template: None,
            policy: self.policy.given(),
            iso: source.iso.clone(),
            sha256: source.checksum.clone(),
            raw: source.raw,
            memory_mib: self.memory,
            size_mib: source.size,
            vcpus: Some(self.vcpus),
            priority: Some(self.priority).filter(|it| *it != DEFAULT_PRIORITY.0),
            protect: self.protect.clone(),
            address: self.address.clone(),
            board: source.board.clone(),
            copies: source.copies,
            firmware: source.firmware.clone(),
            user: source.user.clone(),
            ssh_keys: source.ssh_keys.clone(),
            packages: source.packages.clone(),
            user_data: source.user_data.clone(),
            save: source.wants_saving()?,
            stopped: self.stopped,
            wait: self.wait.given(),
        })
    }

    fn container_request(&self, client: &Client) -> Result<ContainerGuestRequest> {
        let projects = self
            .source
            .compose
            .iter()
            .map(|it| ComposeProject::read(client, it));
        let projects = projects.collect::<Result<Vec<_>>>()?;
        let common = self.image_request()?;
        let mut request = ContainerGuestRequest::new(
            &common.name,
            self.source.container.clone().unwrap_or_default(),
        );
        request.compose = Some(projects).filter(|it| !it.is_empty());
        (request.memory_mib, request.vcpus) = (common.memory_mib, common.vcpus);
        (request.size_mib, request.copies) = (common.size_mib, common.copies);
        (request.board, request.address) = (common.board, common.address);
        (request.priority, request.protect) = (common.priority, common.protect);
        (request.save, request.stopped) = (common.save, common.stopped);
        (request.user, request.policy) = (common.user, self.policy.given());
        // The wait for its health includes its start.
        request.wait = Some(Wait::No);
        self.container.add_to(&mut request)?;
        Ok(request)
    }

    /// The guest's table.
    fn source(&self) -> Result<Source> {
        if let Some(path) = &self.file {
            return Ok(Source::read(path)?);
        }
        // A JSON string is also a valid TOML string.
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        if !self.disks.is_empty() && !self.ephemeral {
            return Err(Code::InvalidRequest.error(
                text!(
                    "a --disk would lose its writes at every start. Add --ephemeral to accept that. To keep them, \
                     leave it out, and run `hearth guest disk add GUEST --image FILE` afterwards"),
            ));
        }
        let mut text = format!("[[guest]]\n{}", self.policy.given().to_toml());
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
        if self.policy.given().check.as_deref() == Some("agent") {
            line("agent", "true".into());
        }
        if let Some(address) = &self.address {
            line("nic", format!("[{{ address = {} }}]", quoted(address)));
        } else if self.nic {
            line("nic", "[{}]".into());
        }
        let table = |disk: &String| format!("{{ image = {}, ephemeral = true }}", quoted(disk));
        let disks: Vec<_> = self.disks.iter().map(table).collect();
        line("disk", format!("[{}]", disks.join(", ")));
        let path = PathBuf::from("the command line");
        Ok(Source { path, text })
    }
}

fn run_from_image(client: &mut Client, request: &ImageGuestRequest) -> Result<Output> {
    // Planning may download and unpack the image.
    cancel_on_interrupt()?;
    let plan = plan_from_image(client, request)?;
    let answer = show_and_run(client, plan, request.save)?;
    Ok(Output::of(&answer).failed_if(answer.created.complete == Some(false)))
}

fn run_from_container(
    client: &mut Client,
    request: &ContainerGuestRequest,
    wait: Wait,
) -> Result<Output> {
    cancel_on_interrupt()?;
    let plan = plan_from_container(client, request)?;
    let mut answer = show_and_run(client, plan, request.save)?;
    let (name, created) = (&request.name, &mut answer.created);
    if let Some(projects) = &request.compose {
        for project in projects {
            let started = wait_for_services(client, name, project.name(), Some(wait))?;
            created.complete = started
                .complete
                .map(|it| it && created.complete != Some(false));
            created.done += &format!("\n{}", render::text(&started).trim_end());
        }
        if let Ok(Explanation::Guest(explanation)) = why::query(client, name) {
            created.explanation = Some(*explanation);
        }
    } else if wait.waits() && !request.stopped {
        let health = wait_healthy(client, name, wait.timeout().unwrap_or(Duration::MAX));
        (created.complete, created.explanation) = (Some(health.is_ok()), None);
        if let Err(why) = health {
            created.done += text!(
                ", but is not healthy: {why}\nThe cluster keeps trying. `hearth guest set` with --restart changes its \
                 settings, and `hearth guest stop {name}` stops it"
            );
        } else if let Ok(Explanation::Guest(explanation)) = why::query(client, name) {
            created.explanation = Some(*explanation);
        }
    }
    Ok(Output::of(&answer).failed_if(answer.created.complete == Some(false)))
}

fn show_and_run(
    client: &mut Client,
    plan: impl Plan<Output = CreatedFromImage>,
    save: bool,
) -> Result<CreatedFromImage> {
    show(&plan.preview().steps);
    match save {
        true => applied::saving(client, |client| run_plan(client, plan)),
        false => run_plan(client, plan),
    }
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    arguments.target.change(|client| {
        if arguments.source.container.is_some() || !arguments.source.compose.is_empty() {
            let wait = arguments
                .wait
                .resolve(Wait::Seconds(DEFAULT_HEALTH_TIMEOUT_S));
            let request = arguments.container_request(client)?;
            return run_from_container(client, &request, wait);
        }
        if arguments.source.image.is_some() || arguments.source.iso.is_some() {
            return run_from_image(client, &arguments.image_request()?);
        }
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
