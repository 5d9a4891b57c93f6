//! A model of a site's cluster, with one board. It has the real table of generations.

use std::collections::BTreeMap;

use hearth_client::ids::{BoardState, GuestState, ManagerId};
use hearth_client::managed::{
    BackupReference, BoardReport, GuestTemplate, ObservedGuest, ObservedService, PlacementStage,
    ServiceReport, SitePlacement, SiteReport, Subject, VolumeCopies,
};
use hearth_client::services::ServiceState;
use hearth_client::{Code, Result};
use hearth_fleet::site::{Action, Task};

/// A guest with this command line never comes up.
pub const BROKEN: &str = "broken";
const BOARD: &str = "alpha";
const SLOTS: usize = 16;

/// What a volume holds: which creation it stems from, and how often it has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Data {
    pub origin: usize,
    pub writes: u64,
}

/// A backup in the repository that all sites share.
#[derive(Clone)]
pub struct Backup {
    template: GuestTemplate,
    volumes: Vec<(String, Data)>,
    pub site: String,
    /// The guest's move count at that site, or 0.
    pub moves: u32,
}

impl Backup {
    /// True if it has fewer writes than `other` of a volume that both have.
    pub fn is_older_than(&self, other: &Self) -> bool {
        let mut pairs = self.volumes.iter().zip(&other.volumes);
        pairs.any(|((_, own), (_, theirs))| {
            own.origin == theirs.origin && own.writes < theirs.writes
        })
    }
}

/// What all sites share.
#[derive(Default)]
pub struct Outside {
    pub backups: Vec<Backup>,
    /// For each creation of a volume, how often it has been written anywhere.
    pub newest: Vec<u64>,
}

#[derive(Default)]
pub struct Cluster {
    pub name: String,
    /// True if its volumes have snapshots, so that a move leaves them behind.
    pub has_snapshots: bool,
    pub memory_mib: u32,
    pub volumes: BTreeMap<String, Data>,
    pub templates: BTreeMap<String, GuestTemplate>,
    /// It fails the actions for which this is true.
    pub fails: Option<fn(&Action) -> bool>,
    pub state: SiteReport,
}

impl Cluster {
    pub fn runs(&self, name: &str) -> bool {
        let guest = self.state.guests.get(name);
        guest.is_some_and(|it| it.report.state == GuestState::Running)
    }

    pub fn moves(&self, name: &str) -> u32 {
        self.state
            .placements
            .move_count(SitePlacement::guest_key(name))
    }

    fn free_memory_mib(&self) -> u32 {
        let running = self.templates.iter().filter(|it| self.runs(it.0));
        let used: u64 = running.map(|it| it.1.board_memory_mib()).sum();
        self.memory_mib.saturating_sub(used as u32)
    }

    fn is_used(&self, volume: &str) -> bool {
        let mut all = self.state.guests.values().flat_map(|it| &it.volumes);
        all.any(|it| it.name == volume)
    }

    pub fn report(&self) -> SiteReport {
        let board = BoardReport {
            name: BOARD.into(),
            state: BoardState::In,
            drained: false,
            memory_mib: self.memory_mib,
            free_memory_mib: self.free_memory_mib(),
            free_storage_mib: Some(1_024),
            free_guest_slots: SLOTS.saturating_sub(self.state.guests.len()) as u32,
        };
        let unused = self.volumes.keys().filter(|it| !self.is_used(it));
        SiteReport {
            boards: vec![board],
            unused_volumes: unused.cloned().collect(),
            ..self.state.clone()
        }
    }

    /// Running guests write to their volumes, and those that are shutting down then stop.
    pub fn tick(&mut self, outside: &mut Outside) {
        let guests = self.state.guests.iter_mut();
        for (name, guest) in guests.filter(|it| it.1.report.state == GuestState::Running) {
            for volume in &guest.volumes {
                let data = self.volumes.get_mut(&volume.name).expect("its volume");
                let newest = &mut outside.newest[data.origin];
                assert_eq!(data.writes, *newest, "{name} runs on old data");
                *newest += 1;
                data.writes = *newest;
            }
            if std::mem::take(&mut guest.is_stopping) {
                let report = &mut guest.report;
                (report.state, report.up, report.board) = (GuestState::Stopped, false, None);
            }
        }
    }

    /// Starts a guest, as an operator or somebody at the site would.
    pub fn start(&mut self, name: &str) -> Result<()> {
        let order = self.state.placements.get(SitePlacement::guest_key(name));
        let is_held = order.is_some_and(|it| it.stage != PlacementStage::Active);
        let guest = self.state.guests.get_mut(name);
        let guest = guest.ok_or_else(|| Code::NotFound.error("no such guest"))?;
        if guest.report.state != GuestState::Running {
            if is_held && guest.manager == ManagerId::Kubernetes {
                return Err(Code::Conflict.error("it is held"));
            }
            guest.report.epoch += 1;
        }
        guest.is_stopping = false;
        let report = &mut guest.report;
        (report.state, report.board) = (GuestState::Running, Some(BOARD.into()));
        report.up = self.templates[name].command_line.as_deref() != Some(BROKEN);
        Ok(())
    }

    /// Creates a stopped guest, or changes one.
    pub fn define(&mut self, name: &str, template: &GuestTemplate, outside: &mut Outside) {
        let volumes = template.volumes().map(|it| VolumeCopies {
            name: it.volume_name(name),
            boards: vec![BOARD.into()],
        });
        let volumes: Vec<_> = volumes.collect();
        for volume in &volumes {
            self.volumes.entry(volume.name.clone()).or_insert_with(|| {
                outside.newest.push(0);
                let origin = outside.newest.len() - 1;
                Data { origin, writes: 0 }
            });
        }
        let guest = self.state.guests.entry(name.into()).or_insert_with(|| {
            let mut guest = ObservedGuest::default();
            (guest.manager, guest.report.state) = (ManagerId::Kubernetes, GuestState::Stopped);
            guest
        });
        guest.volumes = volumes;
        let earlier = self.templates.insert(name.into(), template.clone());
        guest.report.epoch += u64::from(earlier.is_some_and(|it| it != *template));
    }

    /// Records an order, which is the first half of a task.
    pub fn claim(&mut self, order: &SitePlacement, moves: u32) -> Result<()> {
        let recorded = self.state.placements.record_with_moves(order, moves);
        recorded
            .map(drop)
            .map_err(|_| Code::StalePlan.error("superseded"))
    }

    /// The second half of a task.
    pub fn act(&mut self, task: &Task, outside: &mut Outside) -> Result<Option<BackupReference>> {
        if self.fails.is_some_and(|it| it(&task.action)) {
            return Err(Code::Failed.error("the site fails"));
        }
        let backup = match &task.subject {
            Subject::Guest(name) => self.act_on_guest(name, &task.action, outside)?,
            Subject::Service(name) => {
                self.act_on_service(name, &task.action);
                None
            }
        };
        if task.completes && task.order.stage == PlacementStage::Leaving {
            let stage = PlacementStage::Departed;
            self.claim(
                &SitePlacement {
                    stage,
                    ..task.order
                },
                0,
            )?;
        }
        Ok(backup)
    }

    fn act_on_guest(
        &mut self,
        name: &str,
        action: &Action,
        outside: &mut Outside,
    ) -> Result<Option<BackupReference>> {
        let (runs, guest) = (self.runs(name), self.state.guests.get_mut(name));
        match (action, guest) {
            (Action::Record | Action::Check(..), _) | (Action::Release, None) => {}
            (Action::Adopt, Some(guest)) => guest.manager = ManagerId::Kubernetes,
            (Action::Release, Some(guest)) => guest.manager = ManagerId::Command,
            (Action::ShutDown(_), Some(guest)) => guest.is_stopping = runs,
            (Action::Start, _) => self.start(name)?,
            (
                Action::Apply {
                    template,
                    had_volumes,
                    start,
                },
                _,
            ) => {
                let is_lost = |it: &VolumeCopies| !self.volumes.contains_key(&it.name);
                if had_volumes.iter().any(is_lost) {
                    return Err(Code::NotFound.error("its volume is gone"));
                }
                self.define(name, template, outside);
                if *start {
                    self.start(name)?;
                }
            }
            (Action::BackUp, Some(guest)) => {
                let names = guest.volumes.iter().map(|it| &it.name);
                let volumes = names.map(|it| (it.clone(), self.volumes[it])).collect();
                outside.backups.push(Backup {
                    template: self.templates[name].clone(),
                    volumes,
                    site: self.name.clone(),
                    moves: self.moves(name),
                });
                return Ok(Some(BackupReference {
                    cluster: String::new(),
                    number: outside.backups.len() as u32 - 1,
                    id: String::new(),
                }));
            }
            (Action::Restore(backup), None) => {
                let Backup {
                    template, volumes, ..
                } = outside.backups[backup.number as usize].clone();
                for (volume, data) in volumes {
                    // What has its name is renamed.
                    if let Some(earlier) = self.volumes.insert(volume.clone(), data) {
                        let kept = format!("{volume}-{}", self.volumes.len());
                        self.volumes.insert(kept, earlier);
                    }
                }
                self.define(name, &template, outside);
            }
            (
                Action::Remove {
                    volumes,
                    keep_snapshots,
                },
                _,
            ) if !runs => {
                self.state.guests.remove(name);
                self.templates.remove(name);
                if !(*keep_snapshots && self.has_snapshots) {
                    self.volumes
                        .retain(|name, _| volumes.iter().all(|it| it.name != *name));
                }
            }
            _ => return Err(Code::Conflict.error(format!("{name} is not ready for {action}"))),
        }
        Ok(None)
    }

    fn act_on_service(&mut self, name: &str, action: &Action) {
        match action {
            Action::ApplyService(template, _) => {
                let is_here = |it: &&String| self.state.guests.contains_key(*it);
                let service = ObservedService {
                    manager: ManagerId::Kubernetes,
                    backends: template.guests.iter().filter(is_here).cloned().collect(),
                    report: ServiceReport {
                        state: ServiceState::Serving,
                        board: Some(BOARD.into()),
                        why: template.address.to_string(),
                    },
                };
                self.state.services.insert(name.into(), service);
            }
            Action::Remove { .. } => drop(self.state.services.remove(name)),
            _ => {}
        }
    }
}
