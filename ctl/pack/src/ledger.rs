//! Whether the cluster's ledger can hold what is packed: boards begin with it, and it is their first state.

use std::ops::Range;
use std::path::Path;

use cluster_proto::first_ledger::{FirstError, first_ledger};
use cluster_proto::ids::GuestId;
use cluster_proto::ledger::Ledger;
use cluster_proto::ledger::types::Terms;
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::manifest::{
    Board, BoardNumber, Group, Guest, Image, MAX_MANIFEST_BYTES, ManifestView, Workload,
    encode_workload,
};
use cluster_proto::pace::Pace;
use cluster_proto::package::{MAX_SETTINGS_BYTES, Settings};
use hearth_common::report::Failure;
use hearth_common::source::Problem;

use super::images::digest;
use super::lock::Lock;
use super::planned::Plan;

/// The ledger of a cluster of default capacity.
pub type FullLedger = Ledger<BOARDS, GUESTS, VOLUMES>;

impl Plan {
    /// The manifest of the package, the key's checksum in it.
    ///
    /// # Errors
    /// There is too much in it.
    pub fn manifest(&self, key: Option<u32>) -> Result<Vec<u8>, String> {
        let guests: Vec<Guest> = self.machines().map(|it| it.guest.clone()).collect();
        let templates = (0..=u16::MAX).map(GuestId).skip(self.guests.len());
        let specs = self.groups.iter().map(|it| it.spec.clone());
        let groups: Vec<_> = specs
            .zip(templates)
            .map(|(spec, template)| Group { spec, template })
            .collect();
        let workload = Workload {
            guests: &guests,
            groups: &groups,
            services: &self.services,
        };
        let images: Vec<Image> = self.images.iter().map(|found| found.image).collect();
        let mut summary = self.summary.clone();
        summary.key = key;
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        let bytes = encode_workload(summary, &self.boards, &images, workload, &mut buffer);
        Ok(bytes.map_err(|error| error.to_string())?.to_vec())
    }

    /// The ledger with which a cluster of this description begins.
    ///
    /// # Errors
    /// It does not hold all of it.
    pub fn first_ledger(&self) -> Result<Box<FullLedger>, String> {
        let manifest = self.manifest(None)?;
        let view = ManifestView::parse(&manifest).map_err(|error| error.to_string())?;
        let mut ledger = Box::new(FullLedger::new());
        ledger.terms = Terms::first(self.settings.pace);
        first_ledger(&view, &mut ledger).map_err(|error| error.to_string())?;
        Ok(ledger)
    }

    /// Takes note in `lock`, which is kept beside `description`, of what is described here, and in the package of which edition it is. A cluster whose lock nobody
    /// has made counts none.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn keep(&mut self, lock: &mut Lock, description: &Path) -> Result<(), Failure> {
        let before = lock.clone();
        self.count(lock)?;
        if *lock != before {
            lock.write(description)?;
        }
        Ok(())
    }

    /// The same, and leaves the file as it is.
    ///
    /// # Errors
    /// There is too much in the description.
    pub fn count(&mut self, lock: &mut Lock) -> Result<(), Failure> {
        if *lock == Lock::default() {
            return Ok(());
        }
        lock.allow(self.settings.pace);
        for planned in &self.guests {
            let name = planned.guest.name.as_str();
            if let (Some(former), None) = (&planned.former, lock.names.get(name)) {
                let first = lock.seed(former.as_str()).to_string();
                lock.names.insert(name.into(), first);
                if let Some(pinned) = lock.addresses.get(former.as_str()).cloned() {
                    lock.addresses.entry(name.into()).or_insert(pinned);
                }
            }
        }
        // Every board's package is of the same edition.
        let mut plan = self.summary.clone();
        plan.board = BoardNumber(0);
        let summary = core::mem::replace(&mut self.summary, plan);
        let manifest = self.manifest(None);
        self.summary = summary;
        let mut room = [0; MAX_SETTINGS_BYTES];
        let settings = Settings {
            edition: 0,
            former_pace: Pace::USUAL,
            former_key: None,
            ..self.settings
        };
        let length = settings.encode(&mut room);
        let mut bytes = manifest.map_err(Failure::Trouble)?;
        bytes.extend(&room[..length]);
        let name = |board: &Board| match board.is_unused() {
            true => String::new(),
            false => board.name.to_string(),
        };
        lock.follow(
            digest(&bytes).to_string(),
            self.boards.iter().map(name).collect(),
        );
        let package = self.first_ledger().map_err(Failure::Trouble)?;
        lock.package = Some(format!("{:016x}", package.package_digest()));
        self.settings.edition = lock.edition;
        self.settings.former_pace = lock.pace();
        Ok(())
    }
}

/// What the ledger does not hold of `plan`, whose guests, groups and services stand at `tables`, in that order.
pub fn check_ledger(plan: &Plan, tables: &[Range<usize>]) -> Option<Problem> {
    let manifest = match plan.manifest(None) {
        Ok(manifest) => manifest,
        Err(error) => return Some(Problem::in_arguments(error, "describe a smaller cluster")),
    };
    let view = ManifestView::parse(&manifest);
    let made = match &view {
        Ok(view) => first_ledger(view, &mut Box::new(FullLedger::new())),
        Err(error) => {
            let help = "this is a mistake of hearth's own; please report it with cluster.toml";
            return Some(Problem::in_arguments(format!("the manifest {error}"), help));
        }
    };
    let error = made.err()?;
    let (table, help) = match error {
        FirstError::Disk(guest, _) => (
            Some(usize::from(guest)),
            format!(
                "a cluster has at most {VOLUMES} disks in all; give this guest or those before it fewer"
            ),
        ),
        FirstError::Guest(guest, _) | FirstError::NoImage(guest) => (
            Some(usize::from(guest)),
            "describe it otherwise".to_string(),
        ),
        FirstError::Group(group, _) => (
            Some(plan.guests.len() + usize::from(group)),
            format!("lower its `size`: a cluster has at most {GUESTS} guests and {VOLUMES} disks"),
        ),
        FirstError::Service(service, _) => (
            Some(plan.machines().count() + usize::from(service)),
            "give it another name or address".into(),
        ),
        FirstError::Boards | FirstError::Image(_) => (None, "describe a smaller cluster".into()),
    };
    let message = format!("the cluster's ledger cannot hold this: {error}");
    let span = table.and_then(|at| tables.get(at));
    Some(match span {
        Some(span) => Problem::at(span.clone(), message, help),
        None => Problem::in_arguments(message, help),
    })
}
