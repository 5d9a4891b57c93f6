//! Returns a guest that was created again to the services that it has served.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::state::types::{Backends, Operation, ServiceSpec};
use hearth_client::submit::submit;
use hearth_client::{Client, Result};

/// The names of those services that list `guest` as a back end.
pub fn served_by<'a>(
    services: impl Iterator<Item = &'a ServiceSpec>,
    guest: GuestId,
) -> impl Iterator<Item = String> {
    let lists_it = move |it: &&ServiceSpec| matches!(it.backends, Backends::Guests { guests } if guests.has(guest));
    services.filter(lists_it).map(|it| it.name.to_string())
}

/// Makes a guest a back end of these services. It is restored all the same if that fails.
pub fn rejoin(client: &mut Client, guest: &str, services: &[String]) {
    for service in services {
        if let Err(why) = join(client, guest, service) {
            client.note(text!(
                "{guest} has not returned to service {service}: {why}"
            ));
        }
    }
}

fn join(client: &mut Client, guest: &str, name: &str) -> Result<()> {
    let view = client.view()?;
    let guest = view.guest_named(guest)?;
    if let Some((service, present)) = view.state.services().find(|it| it.1.spec.name == name)
        && let Backends::Guests { guests } = present.spec.backends
        && !guests.has(guest)
    {
        let backends = Backends::Guests {
            guests: guests | GuestSet::of(guest),
        };
        let spec = ServiceSpec {
            backends,
            ..present.spec.clone()
        };
        submit(client, Operation::UpdateService { service, spec })?;
    }
    Ok(())
}
