//! Gives the server this machine's network, boot files and lab.

use std::io::{Write as _, stderr};
use std::path::Path;

use hearth_client::upgrade::UpgradeHost;
use hearth_client::{Client, Code, Environment, Result, WithCode as _};
use hearth_lab as lab;
use hearth_server::{Host, Lab, LabAction, LabBoard};

use crate::commands::target::environment_for;
use crate::commands::upgrade::BootFiles;
use crate::commands::{Target, applied};
use crate::image::BoardImage;

pub struct ThisMachine {
    target: Target,
    lab: Option<NamedLab>,
}

struct NamedLab(String);

impl ThisMachine {
    pub fn new(target: Target, lab: Option<String>) -> Self {
        Self {
            target,
            lab: lab.map(NamedLab),
        }
    }

    fn lab_name(&self) -> Option<String> {
        self.lab.as_ref().map(|it| it.0.clone())
    }
}

impl Host for ThisMachine {
    fn environment(&self) -> Environment {
        environment_for(self.lab_name())
    }

    fn upgrade_host(&self, image: Option<&Path>) -> Result<Box<dyn UpgradeHost>> {
        Ok(Box::new(BootFiles {
            target: self.target.clone(),
            firmware: None,
            image: BoardImage::find(image)?,
            lab: self.lab_name(),
        }))
    }

    fn log(&self, line: &str) {
        // A closed log must not stop the server.
        let _ = writeln!(stderr(), "{line}");
    }

    fn lab(&self) -> Option<&dyn Lab> {
        self.lab.as_ref().map(|it| it as &dyn Lab)
    }
}

impl Lab for NamedLab {
    fn boards(&self) -> Result<Vec<LabBoard>> {
        let plugs = lab::plugs(&self.0).code(Code::Unreachable)?;
        let board = |it: lab::Plugs| LabBoard {
            name: it.board,
            powered: it.has_power,
            cut: it.is_cut,
        };
        Ok(plugs.into_iter().map(board).collect())
    }

    fn act(&self, board: &str, action: LabAction) -> Result<()> {
        let done = match action {
            LabAction::Kill => lab::kill(&self.0, board),
            LabAction::Restart => lab::restart(&self.0, board),
            LabAction::Cut => lab::set_cut(&self.0, board, true),
            LabAction::Heal => lab::set_cut(&self.0, board, false),
        };
        done.code(Code::Refused)
    }

    fn record_applied(&self, client: &Client, digest: &str) {
        applied::record(client, digest);
    }

    fn record_edit(&self, client: &Client, before: &str) {
        applied::record_edit(client, before);
    }
}
