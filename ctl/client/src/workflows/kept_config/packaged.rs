//! The configuration from a board's boot package. It stands in for the kept one until `hearth apply` has stored that.

use cluster_proto::manifest::Digest;
use cluster_proto::service::diagnostics::Request;
use hearth_pack::packaged_configuration;

use super::references::{self, Role};
use super::{Bundle, Kept, KeptFile, parse};
use crate::cluster::connection::template_name;
use crate::operations::boards::diagnostics;
use crate::{Client, ClusterView, Code, Result};

/// Reads the newest undamaged configuration of the boards that answer.
pub(super) fn fetch(client: &mut Client, view: &ClusterView) -> Result<Option<Kept>> {
    let hosts = view
        .state
        .boards()
        .filter(|it| !it.1.witness && view.answers(it.0));
    let mut newest: Option<Kept> = None;
    for (board, _) in hosts {
        let request = |from| Request::Configuration { from };
        let entry = match diagnostics::read_pages(client, board, request) {
            Err(error) if error.code == Code::Unreachable => continue,
            entry => entry?,
        };
        if let Some(json) = packaged_configuration(&entry) {
            let kept = Kept::decode(json.into())?;
            newest = newest
                .filter(|it| it.edition() >= kept.edition())
                .or(Some(kept));
        }
    }
    if let Some(kept) = &mut newest {
        add_images(&mut kept.bundle, view)?;
    }
    Ok(newest)
}

/// Adds the digests of the boot images that the text names, which the cluster state has for each guest and group.
fn add_images(bundle: &mut Bundle, view: &ClusterView) -> Result<()> {
    let mut document = parse(&bundle.configuration)?;
    let names = |key| {
        let tables = (0..).map_while(|at: usize| document.get(key)?.get(at));
        Vec::from_iter(tables.map(|it| {
            it.get("name")
                .and_then(|name| name.as_str())
                .unwrap_or_default()
                .to_owned()
        }))
    };
    let mut machines = names("guest");
    machines.extend(names("group").iter().map(|it| template_name(it)));
    references::for_each(&mut document, |position, role, value| {
        let mut guests = view.state.guests();
        let guest = guests.find(|it| {
            machines
                .get(position)
                .is_some_and(|name| it.2.name == **name)
        });
        let digest = guest.and_then(|(id, ..)| match role {
            Role::Kernel => Some(view.state.definition(id).kernel),
            Role::Initrd => Some(view.state.definition(id).initrd),
            Role::Disk(at) => Some(view.state.volumes_of(id).nth(at)?.image),
            Role::Text | Role::Secret => None,
        });
        if let Some((written, digest)) = value.as_str().zip(digest) {
            bundle
                .files
                .insert(written.into(), KeptFile::Image(Digest(digest).to_string()));
        }
    });
    Ok(())
}
