//! Moves a cluster to another subnet.
//!
//! The plan rewrites the addresses in `cluster.toml`. An [upgrade](crate::upgrade) then gives the boards theirs, and
//! [`apply`](crate::apply) does the same for what the file describes. [`renumber_services`] and
//! [`renumber_guests`] change what commands have made.

mod mapping;

use std::net::Ipv4Addr;

use cluster_proto::manifest::Ipv4Net;
use cluster_proto::manifest::NicAddress;
use cluster_proto::state::types::{Definition, Manager, Operation};
use hearth_common::source::Source;
use hearth_pack::{FullClusterState, is_independent};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::visit_mut::{VisitMut, visit_table_like_kv_mut};
use toml_edit::{Formatted, Item, KeyMut};

use crate::cluster::submit::submit;
use crate::operations::load::{check_configuration, document_of};
use crate::operations::volumes::disks::hosts;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::workflows::create::configuration;
use crate::workflows::edit::{Edit, EditRequest, Settings, is_in_file, plan_edit};
use crate::workflows::kept_config;
use crate::workflows::server_guest;
use crate::{Client, Code, Plan as _, Planned, Result, Text};
use mapping::{Mapping, parse_subnet};

/// The keys whose values hold the addresses of the cluster itself. Those of repositories and the like do not follow it.
const ADDRESS_KEYS: [&str; 7] = [
    "address",
    "addresses",
    "gateway",
    "dns",
    "ntp",
    "command_line",
    "to",
];

/// Asks to move the cluster's addresses to another subnet. Each host keeps its number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RenumberRequest {
    /// The new subnet, such as `192.168.8.0/24`.
    pub to: String,
    /// The old one. The default is that of the configuration's first board.
    pub from: Option<String>,
    /// The new router, if its host number is not the old one's.
    pub gateway: Option<Ipv4Addr>,
}

/// Plans the change of the configuration file. The plan's request names the old subnet.
///
/// # Errors
/// An address has no place in the new subnet, or the file has mistakes.
pub fn plan_renumber(
    client: &mut Client,
    request: &RenumberRequest,
) -> Result<Planned<RenumberRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<RenumberRequest> => ());

impl RenumberRequest {
    fn mapping(&self, client: &Client) -> Result<Mapping> {
        let first = client.outline.used().find_map(|it| it.address);
        let from = match (&self.from, first) {
            (Some(from), _) => parse_subnet(from)?,
            (None, Some(first)) => first.net().network(),
            (None, None) => return Err(refusal(Code::Configuration, "no board has an address")),
        };
        let to = parse_subnet(&self.to)?;
        if let Some(gateway) = self.gateway.filter(|it| !to.contains(*it)) {
            return Err(refusal(
                Code::InvalidRequest,
                format!("the gateway {gateway} is not in {to}"),
            ));
        }
        let of_guests = first.and_then(|it| {
            client
                .outline
                .nic_address(it.address(), it.prefix())
                .gateway
        });
        let old = first
            .and_then(|it| it.gateway())
            .or(of_guests.map(Ipv4Addr::from));
        Ok(Mapping {
            from,
            to,
            gateway: old.zip(self.gateway),
        })
    }
}

impl Request for RenumberRequest {
    type Found = (Source, Ipv4Net);
    type Output = ();

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (mapping, view) = (self.mapping(client)?, client.view()?);
        kept_config::check_current(client, &view)?;
        let source = Source::read(&client.config().path)?;
        let mut document = document_of(&source)?;
        let mut rewriter = Rewriter {
            mapping: &mapping,
            is_address: false,
            changes: Ok(Vec::new()),
        };
        rewriter.visit_document_mut(&mut document);
        let changes = rewriter.changes.map_err(|it| refusal(it.code, it))?;
        let absent = hosts(&view)
            .into_iter()
            .find(|it| view.report(*it).is_none());
        if let Some(board) = absent.filter(|_| !changes.is_empty()) {
            let board = view.board_name(board);
            let why = format!(
                "{board} does not answer, and would be left in the old subnet: bring it back first"
            );
            return Err(refusal(Code::Unreachable, why));
        }
        let mut steps = Vec::from_iter(changes.into_iter().map(Text::from));
        let unmanaged = [
            service_changes(&view.state, &mapping)?,
            guest_changes(client, &view.state, &mapping)?,
        ];
        steps.extend(unmanaged.into_iter().flatten().map(|it| it.text));
        let edited = configuration::with_text(&source, document.to_string());
        check_configuration(client, &edited)?;
        Ok((Effects::steps(steps), (edited, mapping.from)))
    }

    fn pin(&mut self, _: &Client, (_, from): &Self::Found) {
        self.from = Some(from.to_string());
    }

    fn run(&self, client: &mut Client, (edited, _): Self::Found, _: &Effects) -> Result<()> {
        configuration::write(&edited)?;
        client.reconnect()
    }
}

/// Replaces the addresses in a document's strings, and keeps its comments.
struct Rewriter<'a> {
    mapping: &'a Mapping,
    /// True inside the value of one of [`ADDRESS_KEYS`].
    is_address: bool,
    changes: Result<Vec<String>>,
}

impl VisitMut for Rewriter<'_> {
    fn visit_table_like_kv_mut(&mut self, key: KeyMut<'_>, item: &mut Item) {
        self.is_address = ADDRESS_KEYS.contains(&key.get());
        visit_table_like_kv_mut(self, key, item);
    }

    fn visit_string_mut(&mut self, string: &mut Formatted<String>) {
        let (true, Ok(changes)) = (self.is_address, &mut self.changes) else {
            return;
        };
        match self.mapping.text(string.value()) {
            Ok(new) if new == *string.value() => {}
            Ok(new) => {
                changes.push(format!("{} becomes {new}", string.value()));
                let decor = string.decor().clone();
                *string = Formatted::new(new);
                *string.decor_mut() = decor;
            }
            Err(error) => self.changes = Err(error),
        }
    }
}

/// A new address for something that the file does not describe.
struct UnmanagedChange {
    text: Text,
    action: Action,
}

enum Action {
    Submit(Box<Operation>),
    Edit(Box<EditRequest>),
    /// The text says what the operator has to do.
    Advise,
}

impl UnmanagedChange {
    /// Kubernetes would undo the `action`, so its objects only get advice.
    fn new(text: Text, manager: Manager, action: Action) -> Self {
        match manager {
            Manager::Kubernetes => Self {
                text: text!("{text}, once you change that in Kubernetes"),
                action: Action::Advise,
            },
            _ => Self { text, action },
        }
    }
}

fn guest_changes(
    client: &Client,
    state: &FullClusterState,
    mapping: &Mapping,
) -> Result<Vec<UnmanagedChange>> {
    let mut all = Vec::new();
    let mut add = |text, manager, action| all.push(UnmanagedChange::new(text, manager, action));
    for (id, _, guest) in state.guests().filter(|it| is_independent(state, it.0)) {
        if state.manager(id) == Manager::Trial || is_in_file(client, &guest.name)? {
            continue;
        }
        let (name, newest) = (&guest.name, state.newest_definition(id));
        if let Some((text, settings)) = guest_change(newest, mapping)? {
            let request = EditRequest {
                guest: name.to_string(),
                edit: Edit::Set {
                    settings,
                    kernel: None,
                    initrd: None,
                    env_file: None,
                },
                restart: true,
            };
            add(
                text!("guest {name} restarts with {text}"),
                state.manager(id),
                Action::Edit(request.into()),
            );
        }
        let further = newest
            .nics
            .iter()
            .skip(1)
            .filter_map(|it| it.address.as_ref());
        for old in further.filter(|it| mapping.from.contains(it.address.into())) {
            let old = Ipv4Addr::from(old.address);
            let text = text!(
                "guest {name} keeps {old} on a further NIC: `hearth guest nic` replaces that"
            );
            add(text, Manager::Command, Action::Advise);
        }
    }
    Ok(all)
}

fn service_changes(state: &FullClusterState, mapping: &Mapping) -> Result<Vec<UnmanagedChange>> {
    let mut all = Vec::new();
    let mut add = |text, manager, action| all.push(UnmanagedChange::new(text, manager, action));
    for (group, entry) in state
        .groups()
        .filter(|it| it.1.spec.manager != Manager::File)
    {
        let mut spec = entry.spec.clone();
        if let Some(range) = spec
            .addresses
            .as_mut()
            .filter(|it| mapping.from.contains(it.first.address.into()))
        {
            range.first = nic_address(&range.first, mapping)?;
            let (name, first) = (spec.name.clone(), Ipv4Addr::from(range.first.address));
            let text = text!(
                "new members of group {name} get addresses from {first} on. `hearth group {name} --restart` replaces \
                 the others"
            );
            add(
                text,
                spec.manager,
                Action::Submit(Box::new(Operation::UpdateGroup {
                    group,
                    spec,
                    original: None,
                })),
            );
        }
    }
    for (service, entry) in state
        .services()
        .filter(|it| it.1.spec.manager != Manager::File)
    {
        let mut spec = entry.spec.clone();
        let (old, new) = (
            Ipv4Addr::from(spec.address),
            mapping.address(spec.address.into())?,
        );
        if new != old {
            spec.address = new.octets();
            let text = text!("service {}: {old} becomes {new}", spec.name);
            add(
                text,
                spec.manager,
                Action::Submit(Box::new(Operation::UpdateService { service, spec })),
            );
        }
    }
    Ok(all)
}

/// The settings of a guest that change, and the same in words.
fn guest_change(definition: &Definition, mapping: &Mapping) -> Result<Option<(String, Settings)>> {
    let mut settings = Settings::default();
    if let Some(old) = definition
        .nics
        .first()
        .and_then(|it| it.address.as_ref())
        .filter(|it| mapping.from.contains(it.address.into()))
    {
        settings = Settings::for_nic(&nic_address(old, mapping)?);
    }
    let old = definition.command_line.as_str();
    settings.command_line = Some(mapping.text(old)?).filter(|it| it != old);
    let text = settings.address.clone().or(settings.command_line.clone());
    Ok(text.map(|it| (it, settings)))
}

fn nic_address(old: &NicAddress, mapping: &Mapping) -> Result<NicAddress> {
    let mut new = NicAddress {
        prefix: mapping.to.prefix,
        ..old.clone()
    };
    for address in [&mut new.address]
        .into_iter()
        .chain(&mut new.gateway)
        .chain(&mut new.dns)
    {
        *address = mapping.address((*address).into())?.octets();
    }
    Ok(new)
}

/// Gives the groups and services that commands have made their new addresses. `request` is that of the plan. Returns
/// what is left for the operator.
///
/// It comes before the guests restart, since a back end in the new subnet fails the checks of a service in the old one.
///
/// # Errors
/// The cluster refuses an address.
pub fn renumber_services(client: &mut Client, request: &RenumberRequest) -> Result<Vec<Text>> {
    let changes = service_changes(&client.view()?.state, &request.mapping(client)?)?;
    carry_out(client, changes)
}

/// Does the same for the guests that the file lacks, and restarts them. A server guest is told where the boards are.
///
/// # Errors
/// The cluster refuses an address, or a guest does not start again.
pub fn renumber_guests(client: &mut Client, request: &RenumberRequest) -> Result<Vec<Text>> {
    let view = client.view()?;
    let changes = guest_changes(client, &view.state, &request.mapping(client)?)?;
    let mut left = carry_out(client, changes)?;
    left.extend(server_guest::refresh(client));
    Ok(left)
}

fn carry_out(client: &mut Client, changes: Vec<UnmanagedChange>) -> Result<Vec<Text>> {
    let mut left = Vec::new();
    for UnmanagedChange { text, action } in changes {
        client.step(&text);
        match action {
            Action::Submit(mut operation) => {
                match &mut *operation {
                    Operation::UpdateService { spec, .. } => {
                        spec.mac = client.outline.service_mac(spec.address.into(), spec.vlan);
                    }
                    _ => left.push(text),
                }
                submit(client, *operation)?;
            }
            Action::Edit(request) => _ = plan_edit(client, &request)?.execute(client)?,
            Action::Advise => left.push(text),
        }
    }
    Ok(left)
}
