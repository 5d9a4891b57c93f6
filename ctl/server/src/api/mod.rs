//! The routes. Each module lists its own, with the role that it takes.
//!
//! Most are a few lines that pass a request of the client library to its `plan_…` function. Where that request names a
//! file, the API has a type of its own that names an image instead.

mod boards;
mod cluster;
mod console;
mod create;
mod guests;
mod images;
mod services;
mod session;
mod status;
mod stream;
mod tasks;
mod volumes;

use hearth_client::Wait;

use crate::http::Route;

/// How long a task waits for something that usually takes seconds, unless its request says otherwise.
const SHORT_WAIT: Wait = Wait::Seconds(120);
/// The same for something that may copy guests' memory.
const LONG_WAIT: Wait = Wait::Seconds(1_800);

pub fn routes() -> Vec<Route> {
    let subjects = [
        session::routes,
        status::routes,
        stream::routes,
        tasks::routes,
        guests::routes,
        create::routes,
        console::routes,
        boards::routes,
        volumes::routes,
        images::routes,
        services::routes,
        cluster::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
