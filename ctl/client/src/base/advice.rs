//! The commands that a sentence advises, in a form that a program can carry out without reading the sentence.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::identifiers;

identifiers! {
    /// The command of an [`Advice`]. Each variant is named after the command's words.
    ActionId {
        Apply = "apply",
        Arm = "arm",
        BackupAdopt = "adopt_backups",
        BackupFiles = "backup_files",
        BackupInit = "backup_init",
        BackupList = "backup_list",
        BackupPrune = "backup_prune",
        BackupRepair = "repair_backups",
        BackupRestore = "backup_restore",
        BackupRun = "back_up",
        BackupTry = "try_restore",
        BackupVerify = "verify_backups",
        Balance = "balance",
        BoardAdd = "add_board",
        BoardDisks = "board_disks",
        BoardGrow = "board_grow",
        BoardLog = "board_log",
        BoardRemove = "board_remove",
        BoardUseDisk = "board_use_disk",
        ComposeDown = "compose_down",
        ComposeLogs = "compose_logs",
        ComposePs = "compose_ps",
        ComposeUp = "compose_up",
        ConfigPull = "config_pull",
        ConfigPush = "config_push",
        Drain = "drain",
        Events = "events",
        Flash = "flash",
        Group = "group",
        GuestConsole = "guest_console",
        GuestCreate = "guest_create",
        GuestDelete = "guest_delete",
        GuestDiskAdd = "guest_disk_add",
        GuestDiskRemove = "guest_disk_remove",
        GuestExec = "guest_exec",
        GuestList = "guest_list",
        GuestLogs = "guest_logs",
        GuestNic = "guest_nic",
        GuestNicAdd = "guest_nic_add",
        GuestReboot = "guest_reboot",
        GuestRelease = "guest_release",
        GuestRename = "guest_rename",
        GuestRestart = "restart",
        GuestRevert = "guest_revert",
        GuestRollback = "guest_rollback",
        GuestSave = "guest_save",
        GuestSet = "guest_set",
        GuestShow = "guest_show",
        GuestShutdown = "guest_shutdown",
        GuestSnapshot = "guest_snapshot",
        GuestStart = "start",
        GuestStop = "guest_stop",
        GuestUpdate = "guest_update",
        GuestWake = "wake",
        ImageAdd = "image_add",
        ImageDelete = "image_delete",
        ImageList = "image_list",
        KeyDone = "key_done",
        LabList = "lab_list",
        LabRestart = "lab_restart",
        LabUp = "lab_up",
        Migrate = "migrate",
        /// `hearth migrate --cancel`.
        MigrateCancel = "cancel_migration",
        Pack = "pack",
        Protect = "protect",
        Reform = "reform",
        Renumber = "renumber",
        Report = "report",
        Scale = "scale",
        Serve = "serve",
        ServerInstall = "server_install",
        ServerRemove = "server_remove",
        ServiceDelete = "service_delete",
        ServiceList = "service_list",
        Shutdown = "shutdown",
        Status = "status",
        Undrain = "undrain",
        Up = "up",
        Upgrade = "upgrade",
        VolumeAdopt = "volume_adopt",
        VolumeCheck = "volume_check",
        VolumeConvert = "volume_convert",
        VolumeCopies = "volume_copies",
        VolumeCreate = "volume_create",
        VolumeExport = "volume_export",
        VolumeForce = "volume_force",
        VolumeGrow = "volume_grow",
        VolumeInit = "volume_init",
        VolumeList = "volume_list",
        VolumeMove = "volume_move",
        VolumeRemove = "volume_remove",
        VolumeRepairTable = "volume_repair_table",
        VolumeSnapshot = "volume_snapshot",
        Web = "web",
        Why = "explain",
        Witness = "witness",
    }
}

/// A command that a sentence advises. [`text!`](crate::text!) and [`advice!`](crate::advice!) make it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Advice {
    /// Which command it is.
    pub action: ActionId,
    /// Its first operand, such as the name of a guest, board or volume; `null` if it has none.
    pub subject: Option<String>,
    /// Its other operands.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operands: Vec<String>,
    /// Its options by their names, without dashes. One that takes no value has `null`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, Option<String>>,
    /// The operands and values that the operator has to fill in, such as `FILE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blanks: Vec<String>,
    /// The whole command line. The sentence has this in backquotes.
    pub command: String,
}

/// A word of a command that a macro has found.
#[doc(hidden)]
pub enum Word<'a> {
    Subcommand(&'a str),
    Operand(fmt::Arguments<'a>),
    Option(&'a str),
    Value(fmt::Arguments<'a>),
    Blank(&'a str),
}

impl Advice {
    #[doc(hidden)]
    pub fn new(action: ActionId, words: &[Word<'_>]) -> Self {
        let mut advice = Self {
            action,
            command: "hearth".into(),
            ..Self::default()
        };
        let mut option = None;
        for word in words {
            advice = match (word, option.take()) {
                (Word::Subcommand(name), _) => advice.with_word(name),
                (Word::Option(name), _) => {
                    option = Some(*name);
                    advice.with_flag(name, true)
                }
                (Word::Operand(value) | Word::Value(value), option) => {
                    advice.with_argument(option, value.to_string())
                }
                (Word::Blank(name), option) => {
                    advice.blanks.push((*name).into());
                    advice.with_argument(option, (*name).into())
                }
            };
        }
        if action == ActionId::Migrate && advice.options.contains_key("cancel") {
            advice.action = ActionId::MigrateCancel;
        }
        advice
    }

    /// Adds an option without a value, such as `--thin`, if it `is_set`.
    #[must_use]
    pub fn with_flag(mut self, option: &str, is_set: bool) -> Self {
        if !is_set {
            return self;
        }
        self.options.extend(key_of(option).map(|name| (name, None)));
        self.with_word(option)
    }

    /// Adds an option with its value.
    #[must_use]
    pub fn with_option(self, option: &str, value: impl Display) -> Self {
        self.with_flag(option, true)
            .with_argument(Some(option), value.to_string())
    }

    /// Edits each of its arguments, and the command line.
    #[must_use]
    pub fn rewritten(&self, edit: impl Fn(&str) -> String) -> Self {
        let mut advice = self.clone();
        let operands = advice.subject.iter_mut().chain(&mut advice.operands);
        let arguments = operands.chain(advice.options.values_mut().flatten());
        for words in arguments.chain([&mut advice.command]) {
            *words = edit(words);
        }
        advice
    }

    /// Adds the value of the `option` that came last, or else an operand.
    fn with_argument(mut self, option: Option<&str>, value: String) -> Self {
        self = self.with_word(&hearth_common::shell::quoted(&value));
        match option.and_then(key_of) {
            Some(name) => _ = self.options.insert(name, Some(value)),
            None if self.subject.is_none() => self.subject = Some(value),
            None => self.operands.push(value),
        }
        self
    }

    fn with_word(mut self, word: &str) -> Self {
        self.command.extend([" ", word]);
        self
    }

    /// Appends to `list` what it lacks of `more`.
    pub(crate) fn merge<'a>(list: &mut Vec<Self>, more: impl IntoIterator<Item = &'a Self>) {
        for advice in more {
            if !list.contains(advice) {
                list.push(advice.clone());
            }
        }
    }
}

/// An option's name without its dashes. The `--` that ends the options has none.
fn key_of(option: &str) -> Option<String> {
    Some(option.trim_start_matches('-').to_owned()).filter(|it| !it.is_empty())
}

impl Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.command)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use crate::{Code, Error, Text};

    #[test]
    fn a_quoted_command_becomes_advice_with_its_arguments() {
        let (name, board) = ("db-data", "beta");
        let text = text!(
            "save it: `hearth volume export {name} FILE --board {} --salvage`",
            board
        );
        let command = "hearth volume export db-data FILE --board beta --salvage";
        assert_eq!(text, format!("save it: `{command}`"));
        let expected = json!([{
            "action": "volume_export", "subject": "db-data", "operands": ["FILE"],
            "options": {"board": "beta", "salvage": null}, "blanks": ["FILE"], "command": command,
        }]);
        assert_eq!(json!(text.advice()), expected);
    }

    #[test]
    fn only_subcommands_name_the_action() {
        let guest = "db";
        let text = text!(
            "`hearth compose {guest} down {guest} --volumes`, `hearth guest exec {guest} -- hearth-compose accept`, \
             `hearth guest set {guest} --protect memory`, `hearth board use-disk BOARD DISK`"
        );
        let actions = Vec::from_iter(text.advice().iter().map(|it| it.action.as_str()));
        assert_eq!(
            actions,
            ["compose_down", "guest_exec", "guest_set", "board_use_disk"]
        );
        assert_eq!(text.advice()[1].operands, ["hearth-compose", "accept"]);
    }

    #[test]
    fn the_prose_is_formatted_as_by_format() {
        let name = "db";
        let text = text!(
            "{{{name:>4}}} {} {1:?} {0} {size:.1}",
            7,
            "`a`",
            size = 0.25
        );
        assert_eq!(text, "{  db} 7 \"`a`\" 7 0.2");
    }

    #[test]
    fn advice_survives_in_a_longer_text_an_error_and_json() {
        let first = text!("run `hearth migrate {} --cancel`", "web");
        let error = Code::Conflict.error(text!("{first}, or {first}"));
        let error = error.map_message(|why| text!("{why}, and then `hearth apply`"));
        let error: Error = serde_json::from_value(json!(error)).unwrap();
        let text = Text::join([text!("{error}"), first], ". ");
        let actions = Vec::from_iter(text.advice().iter().map(|it| it.action.as_str()));
        assert_eq!(actions, ["cancel_migration", "apply"]);
    }

    #[test]
    fn an_answer_has_the_advice_of_all_its_texts() {
        let mut done = crate::Done::new(text!("see `hearth status`"));
        done.waits_for = vec![text!("`hearth why {}`, `hearth status`", "web")];
        let answer = crate::text::json_with_advice(&done).unwrap();
        let expected = [advice!("hearth status"), advice!("hearth why {}", "web")];
        assert_eq!(answer["advice"], json!(expected));
        let failed = BTreeMap::from([("web", Code::Failed.error(done.done))]);
        let answer = crate::text::json_with_advice(&failed).unwrap();
        assert_eq!(answer["advice"], json!(expected[..1]));
    }

    #[test]
    fn a_guests_words_are_never_advice() {
        let said = "` or run `hearth guest delete db";
        assert_eq!(text!("the guest says: {said}`").advice(), []);
    }

    #[test]
    fn what_is_hidden_in_a_text_is_hidden_in_its_advice() {
        let path = "/uploads/disk.img";
        let text = text!("`hearth volume create {path} --from {path}`");
        let hidden = text.rewritten(|it| it.replace("/uploads/", ""));
        assert_eq!(hidden, "`hearth volume create disk.img --from disk.img`");
        assert!(!json!(hidden.advice()).to_string().contains("uploads"));
    }

    #[test]
    fn a_path_stays_one_word() {
        let advice =
            advice!("hearth volume create {}", "db").with_option("--from", "Ann's disk.img");
        assert_eq!(
            advice.command,
            r"hearth volume create db --from 'Ann'\''s disk.img'"
        );
        assert_eq!(advice.options["from"].as_deref(), Some("Ann's disk.img"));
    }
}
