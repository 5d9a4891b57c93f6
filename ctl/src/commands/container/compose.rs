//! `hearth compose`.

use std::fmt;
use std::io::{IsTerminal as _, Write as _, stdout};
use std::path::PathBuf;

use clap::Subcommand;
use hearth_client::compose::{
    self, ComposeProject, ComposeStatus, ComposeTarget, DownRequest, ProjectStarted, ProjectStatus,
    UpRequest,
};
use hearth_client::containers::plain_text;
use hearth_client::{Client, Code, Result};
use hearth_common::report::EXIT_CODES;
use hearth_common::terminal::Escape;

use super::exec;
use crate::commands::execute::confirm_and_run;
use crate::commands::{Output, Target, WaitOptions, cancel_on_interrupt};
use crate::render::{Render, table};

const ABOUT: &str = "\
A Compose guest runs Docker and Compose. `hearth guest create NAME --compose FOLDER` creates one, and `hearth guest \
update NAME` updates all its projects, with a way back.

  hearth compose apps up ./jellyfin
  hearth compose apps ps
  hearth compose apps logs jellyfin --follow";

/// Start, look at and stop the Compose projects of a guest.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Send a project's folder, and start what is new or has changed.
    ///
    /// The project is named after the folder, which may have 8 MiB. Files that the app has changed are kept, and
    /// nothing below a writable mount is deleted. It names any other file that it would delete or replace, and asks.
    /// If Compose refuses the files, nothing changes. Only missing images are pulled. If cluster.toml has the guest, it
    /// gets the folder too. The command waits up to 5 minutes until the services are up.
    Up {
        /// The folder with compose.yaml, .env and the files that they mount.
        folder: PathBuf,
        /// Overwrite this file of the project even if the app has changed it; may be given several times.
        #[arg(long, value_name = "PATH")]
        replace: Vec<String>,
        /// Do not ask. The plan is printed all the same.
        #[arg(long, short)]
        yes: bool,
        /// Accepted out of habit: the services always run in the background.
        #[arg(long, short, hide = true)]
        detach: bool,
        #[command(flatten)]
        wait: WaitOptions,
        #[command(flatten)]
        target: Target,
    },
    /// List the services, with their state and ports.
    Ps {
        #[command(flatten)]
        target: Target,
    },
    /// Print what a project or a service has printed, with secrets masked.
    Logs {
        /// PROJECT, SERVICE or PROJECT/SERVICE; by default the only project.
        name: Option<String>,
        /// Keep printing new output until Ctrl-C.
        #[arg(long, short)]
        follow: bool,
        /// Begin so many lines before the end of each container's log.
        #[arg(long, short = 'n', value_name = "LINES")]
        tail: Option<u32>,
        #[command(flatten)]
        target: Target,
    },
    /// Run a command in a service's container, as `hearth guest exec` does in a guest's.
    Exec {
        /// SERVICE or PROJECT/SERVICE.
        service: String,
        /// The program and its arguments.
        #[arg(required = true, trailing_var_arg = true)]
        command: Vec<String>,
        #[command(flatten)]
        options: exec::Options,
    },
    /// Restart a project or a service.
    Restart {
        /// PROJECT, SERVICE or PROJECT/SERVICE; by default the only project.
        name: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Stop a project until the next `up`. Its images and all of its data stay.
    Down {
        /// The project; by default the only one.
        project: Option<String>,
        /// Delete its containers, images, folder and volumes.
        #[arg(long)]
        volumes: bool,
        /// Do not ask. The plan is printed all the same.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Sign the guest in to a private registry. It keeps the credentials on its volume.
    ///
    /// The path in Docker's warning is the guest's. `hearth guest exec GUEST -- docker logout REGISTRY` removes them.
    Login {
        /// The registry, such as ghcr.io.
        registry: String,
        /// The account. Without a terminal, its password or token is read from standard input.
        #[arg(long, short, value_name = "NAME")]
        username: String,
        #[command(flatten)]
        escape: Escape,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let guest = arguments.guest.as_str();
    let find = |client: &mut Client, name: &Option<String>| {
        ComposeTarget::find(client, guest, name.as_deref(), false)
    };
    match &arguments.command {
        Command::Up {
            folder,
            replace,
            yes,
            wait,
            target,
            ..
        } => target.change(|client| {
            let mut request = UpRequest::new(guest, ComposeProject::read(client, folder)?);
            (request.replace, request.wait) = (replace.clone(), wait.given());
            let plan = compose::plan_up(client, &request)?;
            let output = |it: &ProjectStarted| Output::of(it).failed_if(it.complete == Some(false));
            confirm_and_run(client, plan, "Send the project?", *yes, output)
        }),
        Command::Ps { target } => Ok(Output::of(&compose::status(&mut target.connect()?, guest)?)),
        Command::Logs {
            name,
            follow,
            tail,
            target,
        } => {
            let client = &mut target.connect()?;
            let subject = find(client, name)?;
            print_log(client, &subject, (*tail, *follow), json)
        }
        Command::Exec {
            service,
            command,
            options,
        } => {
            let client = &mut options.target.connect()?;
            let subject = ComposeTarget::find(client, guest, Some(service), true)?;
            options.run(
                client,
                &compose::exec_request(&subject, &options.request(guest, command)),
                json,
            )
        }
        Command::Restart { name, target } => target.change(|client| {
            cancel_on_interrupt()?;
            let subject = find(client, name)?;
            Ok(Output::done(&compose::restart(client, &subject)?))
        }),
        Command::Down {
            project,
            volumes,
            yes,
            target,
        } => target.change(|client| {
            let project = project
                .clone()
                .map_or_else(|| find(client, &None).map(|it| it.project), Ok)?;
            let mut request = DownRequest::new(guest, project);
            request.volumes = *volumes;
            let plan = compose::plan_down(client, &request)?;
            confirm_and_run(client, plan, "Take it down?", *yes, Output::done)
        }),
        Command::Login {
            registry,
            username,
            escape,
            target,
        } => {
            let (client, has_terminal) = (&mut target.connect()?, !json && exec::is_on_terminal());
            let request = compose::login_request(client, guest, registry, username, has_terminal)?;
            exec::execute(client, &request, has_terminal, escape.key, json)
        }
    }
}

fn print_log(
    client: &mut Client,
    subject: &ComposeTarget,
    (tail, follow): (Option<u32>, bool),
    json: bool,
) -> Result<Output> {
    cancel_on_interrupt()?;
    if json && !follow {
        return Output::document(&compose::read_log(client, subject, tail)?);
    }
    let mut out = stdout();
    let followed = compose::follow_log(client, subject, (tail, follow), &mut |bytes| {
        let text = String::from_utf8_lossy(bytes);
        let written = match out.is_terminal() {
            _ if json => writeln!(out, "{}", serde_json::json!({"text": text})),
            true => out.write_all(plain_text(&text).as_bytes()),
            false => out.write_all(bytes),
        };
        super::is_still_read(written.and_then(|()| out.flush()))
    });
    match followed {
        Err(error) if error.code != Code::Cancelled => Err(error),
        // An answer would add a line to the log.
        _ => std::process::exit(0),
    }
}

fn render_projects(f: &mut fmt::Formatter<'_>, projects: &[ProjectStatus]) -> fmt::Result {
    let mut rows = table::headed("PROJECT | SERVICE | STATE | PORTS");
    for project in projects {
        rows.extend(project.services.iter().map(|it| {
            vec![
                project.name.clone(),
                it.name.clone(),
                it.state.to_string(),
                it.ports.join(", "),
            ]
        }));
    }
    table::write(f, &rows)?;
    for ProjectStatus {
        name,
        failure,
        omitted,
        ..
    } in projects
    {
        failure
            .iter()
            .try_for_each(|why| writeln!(f, "{name} cannot be started: {why}"))?;
        if *omitted > 0 {
            writeln!(f, "{name} has {omitted} more")?;
        }
    }
    Ok(())
}

impl Render for ComposeStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let guest = &self.guest;
        if !self.ready {
            return writeln!(
                f,
                "Docker has not started in {guest} yet: see `hearth why {guest}`"
            );
        }
        if self.projects.is_empty() {
            return writeln!(
                f,
                "{guest} runs no project: `hearth compose {guest} up FOLDER` starts one"
            );
        }
        render_projects(f, &self.projects)?;
        match self.updating {
            true => writeln!(f, "an update is being tried, so the ports are closed"),
            false => Ok(()),
        }
    }
}

impl Render for ProjectStarted {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.project
            .iter()
            .try_for_each(|it| render_projects(f, std::slice::from_ref(it)))?;
        writeln!(f, "{}", self.done)
    }
}
