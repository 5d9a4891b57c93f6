//! Reads a configuration and the images that it names, and reports the progress to the client's sink.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use cluster_proto::manifest::{Digest, Image};
use cluster_proto::state::types::{self, GuestPolicy};
use hearth_common::source::Source;
use hearth_pack as pack;
use hearth_pack::container::KnownContainer;
use hearth_pack::{FullClusterState, GuestFiles, Lock};
use toml_edit::{ArrayOfTables, DocumentMut, Table};

use crate::operations::firmware::pins;
use crate::operations::{disk_pins, lock};
use crate::plan::executor::refusal;
use crate::{CancelToken, Client, ClusterView, Code, Error, Meter, Result};

/// The tables of `cluster.toml` that a guest's own depends on.
const CLUSTER_TABLES: [&str; 3] = ["cluster", "board", "witness"];

/// Reads the client's configuration file. Remarks on its images are left in the result, because an operation reads it
/// for the plan and again for the execution, and should report them once.
///
/// Guests keep the firmware, UUID and disks that they have in the cluster, unless the file names others. Those pins are
/// only in the returned lock, so that a plan leaves `cluster.lock` alone. Its execution calls [`record_pins`].
pub fn load_configuration(client: &mut Client) -> Result<(pack::Plan, Lock)> {
    let source = Source::read(&client.config().path)?;
    let mut lock = Lock::read(&source.path)?.unwrap_or_default();
    let was_missing = lock.boards.is_empty();
    let pinned = client.view().and_then(|view| {
        update_pins(client, &view, &source, &mut lock)?;
        if was_missing {
            // If it has been rebuilt, it must not stay without its pins.
            lock::store(&source.path, &lock)?;
        }
        pins::fetch_named(client, &view, &source.text)
    });
    // The file's mistakes are reported even if no board answers.
    let plan = check_with_lock(client, &source, &lock)?;
    pinned.map(|()| (plan, lock))
}

/// Writes the pins of [`load_configuration`] to `cluster.lock`, for whatever reads it without the cluster.
pub fn record_pins(client: &mut Client) -> Result<()> {
    let (source, view) = (Source::read(&client.config().path)?, client.view()?);
    lock::edit(client, |client, lock| {
        update_pins(client, &view, &source, lock)
    })
}

fn update_pins(
    client: &mut Client,
    view: &ClusterView,
    source: &Source,
    lock: &mut Lock,
) -> Result<()> {
    pins::update(client, view, lock)?;
    match lock.boards.is_empty() {
        true => Ok(()),
        false => disk_pins::update(client, view, &source.text, lock),
    }
}

/// Reads a configuration with this lock instead of the one beside it.
pub fn check_with_lock(client: &Client, source: &Source, lock: &Lock) -> Result<pack::Plan> {
    let observer: Arc<dyn pack::Observer> = Collector::new(client);
    Ok(pack::load_held(source, lock, &[], &observer)?)
}

/// Reads a text for the client's configuration file.
pub fn check_configuration(client: &Client, source: &Source) -> Result<(pack::Plan, Lock)> {
    let observer: Arc<dyn pack::Observer> = Collector::new(client);
    Ok(pack::load_source(source, &observer)?)
}

/// Reads a configuration that is not the client's file, with pins that are taken from the cluster and not stored.
pub fn check_unstored(
    client: &mut Client,
    view: &ClusterView,
    source: &Source,
) -> Result<pack::Plan> {
    let mut lock = Lock::read(&source.path)?.unwrap_or_default();
    disk_pins::update(client, view, &source.text, &mut lock)?;
    check_with_lock(client, source, &lock)
}

/// Reads a text for the client's configuration file with this lock. A file that is named after the digest of an image
/// in `state` stands for that image. What is `known` of a container guest counts instead of its pins.
pub fn check_known(
    client: &Client,
    source: &Source,
    lock: &Lock,
    state: &FullClusterState,
    known: Option<&KnownContainer>,
) -> Result<pack::Plan> {
    let image = |it: &types::Image| Image {
        digest: Digest(it.digest),
        length: u32::try_from(it.size).unwrap_or(u32::MAX),
        // Only a package needs it.
        crc32c: 0,
    };
    let held = Vec::from_iter(state.images.iter().map(image));
    let observer: Arc<dyn pack::Observer> = Collector::new(client);
    Ok(pack::load_known(source, lock, &held, known, &observer)?)
}

/// A configuration as a document that can be edited.
pub fn document_of(source: &Source) -> Result<DocumentMut> {
    let mistakes = |_| Code::Configuration.error(format!("{} has mistakes", source.path.display()));
    source.text.parse().map_err(mistakes)
}

/// A configuration that has the client's cluster and boards, and this guest.
pub fn with_only_guest(client: &Client, guest: Table) -> Result<Source> {
    let source = Source::read(&client.config().path)?;
    let mut document = document_of(&source)?;
    document.retain(|key, _| CLUSTER_TABLES.contains(&key));
    document["guest"] = ArrayOfTables::from_iter([guest]).into();
    Ok(Source {
        text: document.to_string(),
        ..source
    })
}

/// The lines of a configuration that nobody has written would only confuse.
pub fn without_lines(error: Error) -> Error {
    if error.problems.is_empty() {
        return error;
    }
    let problems = error.problems.iter();
    let texts = problems.map(|it| format!("{}: {}", it.message, it.help));
    refusal(Code::InvalidRequest, Vec::from_iter(texts).join("; "))
}

/// Reads a single `[[guest]]` table. Also returns the remarks on its images.
pub fn load_guest(
    client: &mut Client,
    source: Source,
    known: Option<&KnownContainer>,
) -> Result<(GuestFiles, GuestPolicy, Vec<String>)> {
    let mut outline = client.outline.clone();
    // The guest is new, whatever had its name before.
    outline.lock.set_disk_pins(&pack::DiskPins::new());
    let asked = (client.view())
        .and_then(|view| disk_pins::update(client, &view, &source.text, &mut outline.lock));
    let collector = Collector::new(client);
    let observer: Arc<dyn pack::Observer> = collector.clone();
    let folder = source.path.parent().unwrap_or(Path::new(""));
    let (files, policy) = pack::load_known_guest(&source, folder, &outline, known, &observer)
        .map_err(|problems| Error::configuration(source, problems))?;
    // The table's mistakes are reported even if no board answers.
    asked?;
    Ok((
        files,
        policy,
        collector
            .notes
            .lock()
            .map(|it| it.clone())
            .unwrap_or_default(),
    ))
}

/// The kernel, initrd and command line that this tool gives a new container guest.
pub fn newest_runtime(client: &Client) -> Result<pack::container::RuntimePin> {
    let runtime = pack::container_runtime::find(&*Collector::new(client))?;
    let sha256 = |path: &Path| {
        pack::FoundImage::plain(path)
            .map(|it| it.image.digest.to_string())
            .map_err(|why| why.into_failure(path))
    };
    Ok(pack::container::RuntimePin {
        kernel: sha256(&runtime.kernel)?,
        initrd: sha256(&runtime.initrd)?,
        command_line: pack::container_runtime::COMMAND_LINE.into(),
    })
}

struct Collector {
    meter: Meter,
    cancel: CancelToken,
    notes: Mutex<Vec<String>>,
}

impl Collector {
    fn new(client: &Client) -> Arc<Self> {
        Arc::new(Self {
            meter: client.meter("reading images"),
            cancel: client.cancel_token(),
            notes: Mutex::default(),
        })
    }
}

impl pack::Observer for Collector {
    fn status(&self, text: fmt::Arguments<'_>) {
        self.meter.status(text.to_string());
    }

    fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled()
    }

    fn note(&self, text: &str) {
        if let Ok(mut notes) = self.notes.lock() {
            notes.push(text.into());
        }
    }
}
