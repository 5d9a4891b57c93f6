//! Reads a configuration and the images that it names, and reports the progress to the client's sink.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use cluster_proto::state::types::GuestPolicy;
use hearth_common::source::Source;
use hearth_pack as pack;
use hearth_pack::{GuestFiles, Lock};

use crate::operations::firmware::pins;
use crate::{CancelToken, Client, Error, Meter, Result};

/// Reads the client's configuration file. Remarks on its images are left in the result, because an operation reads it
/// for the plan and again for the execution, and should report them once.
///
/// Guests keep the firmware and UUID that they have in the cluster, unless the file names others.
pub fn load_configuration(client: &mut Client) -> Result<(pack::Plan, Lock)> {
    let pinned = client.view().and_then(|view| pins::record(client, &view));
    // The file's mistakes are reported even if no board answers.
    let loaded = check_configuration(client, &Source::read(&client.config().path)?)?;
    pinned.map(|()| loaded)
}

/// Reads a text for the client's configuration file.
pub fn check_configuration(client: &Client, source: &Source) -> Result<(pack::Plan, Lock)> {
    let observer: Arc<dyn pack::Observer> = Collector::new(client);
    Ok(pack::load_source(source, &observer)?)
}

/// Reads a single `[[guest]]` table. Also returns the remarks on its images.
pub fn load_guest(
    client: &Client,
    source: Source,
) -> Result<(GuestFiles, GuestPolicy, Vec<String>)> {
    let collector = Collector::new(client);
    let observer: Arc<dyn pack::Observer> = collector.clone();
    let folder = source.path.parent().unwrap_or(Path::new(""));
    let (files, policy) = pack::load_guest_with_policy(&source, folder, &client.outline, &observer)
        .map_err(|problems| Error::configuration(source, problems))?;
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
