//! The attached devices, the scan that brings their list up to date, and who may use which disk.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::enumerate::{Role, enumerate};
use super::hub::Hub;
use super::probe::probe;
use super::transport::Transport;
use super::xhci::{Arena, Controller, Device};
use super::{DiskId, DiskInfo, Error, Port};
use crate::device::Host;
use crate::disk::usb::BounceBuffer;
use crate::dma::Page;
use crate::pci::Board;
use crate::tree::PciHost;

/// How often one scan resets a device that fails its enumeration. Before the last attempt it cycles the port's power.
const ATTEMPTS: usize = 3;
/// How long a disk may stay unusable before it is reset. One that takes 10 s to start is left alone, and one that is
/// stuck has time to come back within the 20 s that a boot waits.
const START_TIMEOUT_US: u64 = 12_000_000;

/// A device with a slot.
struct Node<H> {
    device: Device<H>,
    role: Role<H>,
    info: DiskInfo,
    attached_at: u64,
    /// An open disk holds a clone.
    lease: Arc<()>,
    /// The buffer of its last user, which the controller may still access if the device has failed.
    bounce: Option<Arc<BounceBuffer>>,
}

impl<H> Node<H> {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.lease) > 1
    }
}

/// The exclusive use of a disk.
pub struct Claim<H> {
    pub transport: Transport<H>,
    pub info: DiskInfo,
    pub bounce: Arc<BounceBuffer>,
    pub lease: Arc<()>,
    /// Another attached disk has the same ID.
    pub has_twin: bool,
}

pub struct Topology<B: Board> {
    board: B,
    tree: PciHost,
    arena: Arena,
    bounces: Vec<Arc<BounceBuffer>>,
    root: Option<Hub<B::Host>>,
    /// A hub comes before what is plugged into it.
    nodes: Vec<Node<B::Host>>,
    /// The ports at which the last scan has failed.
    failures: Vec<DiskInfo>,
}

impl<B: Board> Topology<B> {
    pub fn new(board: B, tree: PciHost, pages: &'static mut [Page]) -> Self {
        Self {
            arena: Arena::new(pages, tree.inbound),
            board,
            tree,
            bounces: Vec::new(),
            root: None,
            nodes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Starts the controller unless it runs, and returns its ports.
    pub async fn start(&mut self) -> Result<Hub<B::Host>, Error> {
        if let Some(root) = self
            .root
            .as_ref()
            .filter(|it| it.controller.check().is_ok())
        {
            return Ok(root.clone());
        }
        self.nodes.clear();
        let controller = Controller::start(&self.board, &self.tree, &mut self.arena).await?;
        Ok(self.root.insert(Hub::start_root(controller).await?).clone())
    }

    /// Visits every port. Devices that work stay as they are.
    pub async fn scan(&mut self, root: &Hub<B::Host>) -> Result<(), Error> {
        self.failures.clear();
        self.reset_stuck_disks(|it| matches!(it.unusable, Some(Error::NotReady | Error::NoMedium)));
        let mut hubs = alloc::vec![root.clone()];
        while let Some(hub) = hubs.pop() {
            for number in 1..=hub.ports {
                let Some(port) = hub.port().child(number) else {
                    break;
                };
                if let Err(error) = self.visit(&hub, number, port).await {
                    root.controller.check()?;
                    self.note_hub_failure(hub.port(), error);
                    break;
                }
                let Some(node) = self.nodes.iter_mut().find(|it| it.info.port == port) else {
                    continue;
                };
                let is_in_use = node.is_in_use();
                match &mut node.role {
                    Role::Hub(hub) => hubs.push(hub.clone()),
                    // Probing a disk in use would take away the unit attentions that its user has to see.
                    Role::Disk(transport) if !is_in_use => {
                        node.info.unusable = probe(transport, &mut node.info).await.err();
                        if let Some(
                            Error::Timeout | Error::Stall | Error::Transfer(_) | Error::Protocol,
                        ) = node.info.unusable
                        {
                            node.device.mark_failed();
                        }
                    }
                    Role::Refused(error) => node.info.unusable = Some(*error),
                    Role::Disk(_) | Role::Other => {}
                }
            }
        }
        root.controller.check()
    }

    /// Has the next scan reset the hub, unless that would cut off a disk in use.
    fn note_hub_failure(&mut self, port: Port, error: Error) {
        let is_needed = self
            .nodes
            .iter()
            .any(|it| it.is_in_use() && is_at_or_behind(it.info.port, port));
        if let Some(hub) = self.nodes.iter().find(|it| it.info.port == port) {
            if !is_needed {
                hub.device.mark_failed();
            }
            self.failures.push(DiskInfo {
                unusable: Some(error),
                ..hub.info.clone()
            });
        }
    }

    /// Removes what has left a port or has failed, and attaches what is there. An error is the hub's.
    async fn visit(&mut self, hub: &Hub<B::Host>, number: u8, port: Port) -> Result<(), Error> {
        let status = hub.take_status(number).await?;
        let works = |it: &Node<_>| it.info.port == port && it.device.check().is_ok();
        if status.has_same_device() && self.nodes.iter().any(works) {
            return Ok(());
        }
        while let Some(index) = self
            .nodes
            .iter()
            .rposition(|it| is_at_or_behind(it.info.port, port))
        {
            self.nodes.remove(index).device.remove().await;
        }
        let mut info = DiskInfo::unknown(port);
        if status.has_over_current() {
            info.unusable = Some(Error::OverCurrent);
        } else if !status.is_powered {
            return hub.power(number).await;
        } else if !status.is_occupied() {
            return Ok(());
        } else {
            for attempt in 1..=ATTEMPTS {
                if attempt == ATTEMPTS {
                    // The device is not to blame for the driver's limits.
                    if matches!(info.unusable, Some(Error::TooManyDevices | Error::Memory)) {
                        break;
                    }
                    hub.cycle_power(number).await?;
                }
                let Err(error) = self.attach(hub, number, &mut info).await else {
                    return Ok(());
                };
                info.unusable = Some(error);
                hub.disable(number, status).await?;
            }
        }
        self.failures.push(info);
        Ok(())
    }

    async fn attach(
        &mut self,
        hub: &Hub<B::Host>,
        number: u8,
        info: &mut DiskInfo,
    ) -> Result<(), Error> {
        let route = hub
            .reset(number, info.port, info.unusable.is_some())
            .await?;
        (info.speed, info.unusable) = (route.speed, None);
        let device = Device::new(hub.controller.clone(), route).await?;
        let role = enumerate(&device, route, &mut info.id).await;
        if role.is_err() {
            device.remove().await;
        }
        self.nodes.push(Node {
            device,
            role: role?,
            info: info.clone(),
            attached_at: self.board.now(),
            lease: Arc::new(()),
            bounce: None,
        });
        Ok(())
    }

    /// The disks and the failed devices, by their ports.
    pub fn list(&self) -> Vec<DiskInfo> {
        let disks = self
            .nodes
            .iter()
            .filter(|it| matches!(it.role, Role::Disk(_) | Role::Refused(_)));
        let disks = disks.map(|it| DiskInfo {
            is_in_use: it.is_in_use(),
            ..it.info.clone()
        });
        let mut list = Vec::<DiskInfo>::new();
        for info in disks.chain(self.failures.iter().cloned()) {
            list.insert(list.partition_point(|it| it.port < info.port), info);
        }
        list
    }

    /// Claims the disk with this ID. It has to be at `port` if it has a twin, or if the caller `knows_of_twin`.
    pub fn claim(
        &mut self,
        id: &DiskId,
        port: Option<Port>,
        knows_of_twin: bool,
    ) -> Result<Claim<B::Host>, Error> {
        let is_match = |it: &Node<_>| it.info.id == *id && it.device.check().is_ok();
        let matches = self.nodes.iter().filter(|it| is_match(it)).count();
        let has_twin = knows_of_twin || matches > 1;
        let is_wanted = |it: &DiskInfo| it.id == *id && (!has_twin || Some(it.port) == port);
        let usable = self
            .nodes
            .iter()
            .enumerate()
            .find_map(|(index, it)| match &it.role {
                Role::Disk(transport)
                    if is_match(it) && is_wanted(&it.info) && it.info.unusable.is_none() =>
                {
                    Some((index, transport.clone()))
                }
                _ => None,
            });
        let Some((index, transport)) = usable else {
            self.reset_stuck_disks(|it| (it.id.vendor, it.id.product) == (id.vendor, id.product));
            let error = self
                .list()
                .into_iter()
                .filter(is_wanted)
                .find_map(|it| it.unusable);
            return Err(error.unwrap_or(if matches > 1 {
                Error::Ambiguous
            } else {
                Error::NotFound
            }));
        };
        if self.nodes[index].is_in_use() {
            return Err(Error::InUse);
        }
        let info = self.nodes[index].info.clone();
        let bounce = self.free_bounce_buffer(transport.device.host())?;
        self.nodes[index].bounce = Some(bounce.clone());
        Ok(Claim {
            transport,
            info,
            bounce,
            lease: self.nodes[index].lease.clone(),
            has_twin,
        })
    }

    /// A bridge that has started before its disk may lack its serial number, or stay unready, until it is reset.
    fn reset_stuck_disks(&self, is_suspect: impl Fn(&DiskInfo) -> bool) {
        for node in self
            .nodes
            .iter()
            .filter(|it| matches!(it.role, Role::Disk(_)) && !it.is_in_use())
        {
            if is_suspect(&node.info) && self.board.now() > node.attached_at + START_TIMEOUT_US {
                node.device.mark_failed();
            }
        }
    }

    fn free_bounce_buffer(&mut self, host: &impl Host) -> Result<Arc<BounceBuffer>, Error> {
        for node in &mut self.nodes {
            if !node.is_in_use() && node.device.check().is_ok() {
                node.bounce = None;
            }
        }
        if let Some(free) = self.bounces.iter().find(|it| Arc::strong_count(it) == 1) {
            return Ok(free.clone());
        }
        let new = Arc::new(BounceBuffer::new(host, &mut self.arena)?);
        self.bounces.push(new.clone());
        Ok(new)
    }
}

fn is_at_or_behind(port: Port, other: Port) -> bool {
    port.numbers().starts_with(other.numbers())
}
