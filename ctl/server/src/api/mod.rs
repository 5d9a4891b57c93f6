//! The routes. Each module lists its own, with the role that it takes.
//!
//! Most are a few lines that pass a request of the client library to its `plan_…` function. Where that request names
//! a file, the API has a type of its own that names an image instead.

mod backup_files;
pub mod backups;
mod boards;
mod cluster;
mod compose;
mod console;
mod containers;
mod create;
mod edit;
mod exec;
mod guests;
mod images;
mod notifications;
mod services;
mod session;
mod settings;
mod status;
mod stream;
mod tasks;
mod tokens;
mod volumes;

use hearth_client::Wait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::Route;

/// How long a task waits for something that usually takes seconds, unless its request says otherwise.
const SHORT_WAIT: Wait = Wait::Seconds(120);
/// The same for something that may copy guests' memory.
const LONG_WAIT: Wait = Wait::Seconds(1_800);

/// The body of a request that takes none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Nothing {}

pub fn routes() -> Vec<Route> {
    let subjects = [
        session::routes,
        tokens::routes,
        status::routes,
        stream::routes,
        notifications::routes,
        tasks::routes,
        guests::routes,
        create::routes,
        edit::routes,
        console::routes,
        containers::routes,
        compose::routes,
        exec::routes,
        boards::routes,
        volumes::routes,
        backups::routes,
        backup_files::routes,
        images::routes,
        services::routes,
        cluster::routes,
        settings::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");
    const TABLE_HEAD: &str = "| route | does | role | limited token |\n|---|---|---|---|\n";

    #[test]
    fn the_reference_lists_every_route() {
        let page = fs::read_to_string(PAGE).unwrap();
        let mut current = format!("{}{TABLE_HEAD}", page.split(TABLE_HEAD).next().unwrap());
        for (path, operations) in crate::openapi()["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let limited = match operation["x-hearth-scope"].as_str() {
                    Some("guest") => "their guest",
                    Some("own") => "their own",
                    _ => "",
                };
                current += &format!(
                    "| `{} {}` | {} | {} | {limited} |\n",
                    method.to_uppercase(),
                    path.trim_start_matches(crate::http::API_PREFIX),
                    operation["summary"].as_str().unwrap(),
                    operation["x-hearth-role"].as_str().unwrap_or("no token"),
                );
            }
        }
        if env::var_os("HEARTH_UPDATE_DOCS").is_some() {
            return fs::write(PAGE, current).unwrap();
        }
        assert!(
            page == current,
            "run `HEARTH_UPDATE_DOCS=1 cargo test -p hearth-server`"
        );
    }
}
