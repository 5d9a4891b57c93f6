//! `hearth down`: shuts a lab's guests down, and ends the lab.

use std::fmt;

use hearth_client::power::{Readiness, UncleanGuest, prepare_power_cut};
use hearth_client::{Code, Done, Result, WithCode as _};
use hearth_common::report::EXIT_CODES;
use hearth_lab as lab;
use serde::Serialize;

use super::{Output, Target, cancel_on_interrupt};
use crate::render::Render;

const ABOUT: &str = "\
If a running guest has a writable volume, the cluster first shuts down as with `hearth shutdown`. The next `hearth up` \
starts the same guests again. Ctrl-C ends only the waiting.
If the cluster cannot shut down, as without a quorum or on a standalone board, the lab ends all the same. The answer \
then says that the plugs were pulled.";

/// Shut the guests down, and end the lab that `up` started.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Pull all plugs at once. Guests lose what they have not flushed.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

/// The answer of `hearth down`.
#[derive(Debug, Serialize)]
struct Ended {
    #[serde(flatten)]
    done: Done,
    /// The guests that were asked to shut down, and did not.
    unclean: Vec<UncleanGuest>,
    /// Why the cluster could not shut down, if it could not.
    #[serde(skip_serializing_if = "Option::is_none")]
    plugs_pulled: Option<String>,
}

/// Ends a lab.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let name = lab_name(&arguments.target)?;
    let mut ended = Ended {
        done: Done::new(format!("lab {name} is down")),
        unclean: Vec::new(),
        plugs_pulled: None,
    };
    if !arguments.force {
        match shut_down(&arguments.target, &name)? {
            Readiness::NothingToLose => {}
            Readiness::ShutDown(unclean) => ended.unclean = unclean,
            Readiness::NotShutDown(why) => ended.plugs_pulled = Some(why.into()),
            Readiness::Cancelled => return Ok(interrupted(&name)),
        }
    }
    lab::down(&name).code(Code::Failed)?;
    Ok(Output::of(&ended))
}

fn lab_name(target: &Target) -> Result<String> {
    let named = match &target.lab {
        Some(name) => Some(name.clone()),
        None => target
            .lab_of(&target.config()?.outline)
            .code(Code::InvalidRequest)?,
    };
    named.ok_or_else(|| {
        Code::NotFound.error(text!(
            "no lab with these boards is up; `hearth lab list` shows all"
        ))
    })
}

fn shut_down(target: &Target, name: &str) -> Result<Readiness> {
    let contents = lab::contents(name).code(Code::Failed)?;
    if !contents.is_on {
        return Ok(Readiness::NothingToLose);
    }
    // A lab can be named from any folder, which may have no configuration or that of another cluster.
    let mut files = contents.cluster.iter().chain([&target.cluster]);
    let Some(cluster) = files.find(|it| it.exists()) else {
        return match &contents.cluster {
            Some(path) => Err(Code::NotFound.error(format!(
                "lab {name} stays up, since its configuration {} is gone. Name it with --cluster; {}",
                path.display(),
                force_advice(name)
            ))),
            None => Ok(Readiness::NotShutDown("the lab has no configuration".into())),
        };
    };
    let target = Target {
        cluster: cluster.clone(),
        lab: Some(name.into()),
        ..target.clone()
    };
    if target.source().require_cluster().is_err() {
        return Ok(Readiness::NotShutDown(
            "a standalone board answers no tool".into(),
        ));
    }
    // A mistake in the file or the wrong tool is soon corrected, so it must not cost the guests their data.
    let prepared = target.connect_despite_mistakes().and_then(|mut client| {
        cancel_on_interrupt()?;
        prepare_power_cut(&mut client)
    });
    prepared.inspect_err(|_| {
        eprintln!(
            "note: lab {name} stays up, since its guests cannot be asked to shut down. {}",
            force_advice(name)
        );
    })
}

fn force_advice(name: &str) -> String {
    format!("`hearth down --force --lab {name}` pulls all plugs")
}

fn interrupted(name: &str) -> Output {
    Output::done(&Done {
        complete: Some(false),
        code: Some(Code::Cancelled),
        ..Done::new(format!(
            "lab {name} is still up, and a shutdown that has begun continues. Repeat the command to wait for it; {}",
            force_advice(name)
        ))
    })
}

impl Render for Ended {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.render(f)?;
        for it in &self.unclean {
            writeln!(f, "  {} did not end cleanly: {}", it.guest, it.why)?;
        }
        self.plugs_pulled
            .iter()
            .try_for_each(|why| writeln!(f, "  all plugs were pulled: {why}"))
    }
}
