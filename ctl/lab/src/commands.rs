//! The commands of `hearth lab`, as requests to a lab and what is printed of the answers.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use data_encoding::HEXLOWER_PERMISSIVE;
use hearth_common::report::{Answer, Failure};
use hearth_common::terminal::Escape;
use hearth_common::wire::Wire as _;
use serde::de::DeserializeOwned;

use super::datagrams::LabWire;
use super::drill::view::Viewer;
use super::misbehave::{Faults, Link};
use super::protocol::{
    Ask, ConsoleLog, Done, Echo, Found, LabState, LinksState, Request, SdCardChange, SdCardState,
};
use super::show::{Answered, Captures, Forwarded, Labs};
use super::switch::faults::duration;
use super::{absolute, attach, client, up};

/// Run emulated boards on this machine, and inject faults.
#[derive(Args)]
#[command(after_long_help = EXAMPLE)]
pub struct Arguments {
    /// Which lab; needed where several are up, and what `up` calls a new one.
    #[arg(env = "HEARTH_LAB", long, global = true, value_name = "LAB")]
    name: Option<String>,
    #[command(subcommand)]
    verb: LabCommand,
}

const EXAMPLE: &str = "\
A lab is one process that needs no privileges and leaves nothing behind, however it ends. For example:
  hearth lab up cluster.toml
  hearth lab forward 127.0.0.1:6379 web:6379
  hearth lab faults alpha --loss 20% --delay 5ms
  hearth lab kill alpha
  hearth lab down";

/// What to do with a lab.
#[derive(Subcommand)]
enum LabCommand {
    Up(Box<up::Arguments>),
    /// End the lab at once, like a power cut; `hearth down` shuts its guests down first.
    Down,
    /// Show labs: their boards, forwards and captures.
    List,
    /// Kill a board at once, like pulling its plug.
    Kill(Board),
    /// Stop a board; its clock runs on, as in a machine that stalls.
    Pause(Board),
    /// Resume a paused board.
    Resume(Board),
    Restart(up::Restart),
    /// Show what has happened: faults, starts and ends of boards, and where guests were heard.
    Events,
    /// Show links with their faults, traffic and stations.
    Links,
    Faults(Box<Faults>),
    /// Remove the faults of one link, or of all.
    Heal(Link),
    SdCard(SdCard),
    /// Unplug a board's USB disk. It stays unplugged if the board restarts.
    UnplugDisk(Board),
    /// Plug a board's USB disk in again.
    PlugDisk(Board),
    Capture(Capture),
    Forward(Forward),
    /// Ping a guest from the lab's own link.
    Ping(Ping),
    Send(Send),
    /// Sleep for this long by the lab's clock.
    Sleep(Sleep),
    Console(Console),
    /// Print a board's console output.
    Log(LogArguments),
    /// Type on a board's console.
    Type(Type),
    Wait(Wait),
    /// The lab's process, which `up` starts.
    #[command(hide = true)]
    Supervise,
}

/// A board.
#[derive(Args)]
struct Board {
    /// Its name.
    board: String,
}

/// Stall a board's SD card or make it worn, and show its counters.
///
/// The board needs a disk, and `profile = "pi4"` or `sd_card` under [lab].
#[derive(Args)]
struct SdCard {
    /// The board.
    board: String,
    #[command(flatten)]
    change: SdCardChange,
}

/// Write frames to a file that Wireshark and tcpdump read.
///
/// A capture of the whole switch has each frame once. That of a link has what the board sends before faults apply, and
/// what it receives after.
#[derive(Args)]
struct Capture {
    /// The file; with --end, which capture ends, or all.
    #[arg(required_unless_present = "end")]
    file: Option<PathBuf>,
    /// Only this link's frames.
    #[arg(long)]
    link: Option<String>,
    /// End it.
    #[arg(long, conflicts_with = "link")]
    end: bool,
}

/// Forward a port of this machine to a guest's port, wherever the guest runs.
///
/// The lab is a station of its own network: it finds the guest by ARP, and speaks TCP with it. Connections survive when
/// the guest migrates to another board.
#[derive(Args)]
struct Forward {
    /// This machine's end, a loopback address: 127.0.0.1:6379; port 0 takes a free one.
    listen: SocketAddr,
    /// The other end: 10.0.0.5:6379, or web:6379 for a service or a guest whose address is configured or was heard.
    #[arg(required_unless_present = "end")]
    to: Option<String>,
    /// End it, and its connections.
    #[arg(long, conflicts_with = "to")]
    end: bool,
}

/// Whom to ask.
#[derive(Args)]
struct Ping {
    /// An IPv4 address, or the name of a service or of a guest whose address is configured or was heard.
    who: String,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    timeout: Duration,
}

/// How long.
#[derive(Args)]
struct Sleep {
    /// 2s, 500ms.
    #[arg(value_name = "TIME", value_parser = duration)]
    time: Duration,
}

/// Send a datagram from the lab's own link, and print what comes back first.
#[derive(Args)]
struct Send {
    /// The destination: an IPv4 address and a UDP port.
    to: SocketAddrV4,
    /// The payload; \n, \r, \t, \\ and \xNN are bytes.
    text: String,
    /// TEXT is any bytes, two hexadecimal digits each; colons and spaces between them do not count.
    #[arg(long)]
    hex: bool,
    /// How long to wait for an answer.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    timeout: Duration,
}

/// Attach this terminal to the console of a board, or of a guest.
///
/// Ctrl-\ x leaves (--escape chooses another key; with ] behind it, that is a Ctrl-] for the board). A guest's console
/// is its board's (docs/reference/console.md), and shows that guest at once if the lab has one board. With several,
/// press Ctrl-] n until the guest appears. `hearth guest console` shows a cluster's guest alone.
#[derive(Args)]
struct Console {
    /// A board's name, or a guest's.
    who: String,
    /// On which board to look for the guest; by default where it was last heard.
    #[arg(long)]
    board: Option<String>,
    /// How many lines of earlier output to show first.
    #[arg(long, value_name = "N", default_value_t = 50)]
    lines: usize,
    #[command(flatten)]
    escape: Escape,
}

/// What to print.
#[derive(Args)]
struct LogArguments {
    /// The board.
    board: String,
    /// How many lines, from the end; by default all that is kept (1 MiB).
    #[arg(long, value_name = "N")]
    lines: Option<usize>,
}

/// What to type.
#[derive(Args)]
struct Type {
    /// The board.
    board: String,
    /// The text; \n, \r, \t, \\ and \xNN are what they are in C.
    text: String,
}

/// Wait until a text appears on a board's console.
#[derive(Args)]
struct Wait {
    /// The board.
    board: String,
    /// The text to wait for.
    #[arg(long = "for", value_name = "TEXT")]
    text: String,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    timeout: Duration,
    /// Only after this offset on the console, such as the `at` of an earlier wait.
    #[arg(long, value_name = "PLACE")]
    after: Option<u64>,
}

/// Does what the operator asks for.
///
/// # Errors
/// Whatever the lab refuses, and why.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    if let LabCommand::Restart(restart) = &arguments.verb {
        restart.check_image()?;
    }
    let name = arguments.name.as_deref();
    let answer = match &arguments.verb {
        LabCommand::Up(command) => return up::run(name, command),
        LabCommand::Supervise => up::supervise().map(|()| Done::new("the lab has ended").into()),
        LabCommand::List => list(name).map(Answer::from),
        command => client::choose(name).and_then(|lab| ask(&lab, command)),
    };
    answer.map_err(Failure::Trouble)
}

/// Makes a request whose answer is a `T`, and is printed as it is.
fn relay<T: DeserializeOwned + Into<Answer>>(
    lab: &str,
    request: Request,
) -> Result<Answer, String> {
    client::get(lab, request).map(T::into)
}

/// The commands that are one request.
fn ask(lab: &str, command: &LabCommand) -> Result<Answer, String> {
    let done = |request| relay::<Done>(lab, request);
    let links = |request| relay::<LinksState>(lab, request);
    match command {
        LabCommand::Down => done(Request::Down),
        LabCommand::Kill(Board { board }) => done(Request::Kill {
            board: board.clone(),
        }),
        LabCommand::Pause(Board { board }) => done(Request::Pause {
            board: board.clone(),
        }),
        LabCommand::Resume(Board { board }) => done(Request::Resume {
            board: board.clone(),
        }),
        LabCommand::Restart(command) => {
            let restart = command.request()?;
            command.enlargement().map(done).transpose()?;
            done(restart)
        }
        LabCommand::Events => super::events(lab, 0).map(Answer::from),
        LabCommand::Links => links(Request::Links),
        LabCommand::Faults(faults) => links(faults.request()?),
        LabCommand::Heal(link) => links(Request::Heal {
            link: link.link.clone(),
            direction: link.direction(),
            switch: link.switch,
        }),
        LabCommand::SdCard(SdCard { board, change }) => {
            let (board, change) = (board.clone(), *change);
            relay::<SdCardState>(lab, Request::SdCard { board, change })
        }
        LabCommand::UnplugDisk(Board { board }) => done(Request::Plug {
            board: board.clone(),
            is_plugged: false,
        }),
        LabCommand::PlugDisk(Board { board }) => done(Request::Plug {
            board: board.clone(),
            is_plugged: true,
        }),
        LabCommand::Capture(command) => capture(lab, command),
        LabCommand::Forward(command) => forward(lab, command),
        LabCommand::Ping(command) => {
            let request = Request::Ping {
                who: resolve(lab, &command.who),
                timeout_ms: millis(command.timeout),
            };
            relay::<Echo>(lab, request)
        }
        LabCommand::Sleep(command) => done(Request::Sleep {
            time_ms: millis(command.time),
        }),
        LabCommand::Send(command) => send(lab, command).map(Answer::from),
        LabCommand::Console(command) => {
            let request = Request::Console {
                who: command.who.clone(),
                board: command.board.clone(),
                lines: command.lines,
            };
            attach::attach(client::ask(lab, request)?, command.escape.key)?;
            Ok(Done::new("").into())
        }
        LabCommand::Log(command) => {
            let request = Request::Log {
                board: command.board.clone(),
                lines: command.lines.unwrap_or(usize::MAX),
            };
            relay::<ConsoleLog>(lab, request)
        }
        LabCommand::Type(command) => done(Request::Type {
            board: command.board.clone(),
            text: unescape(&command.text)?,
        }),
        LabCommand::Wait(command) => {
            let request = Request::Wait {
                board: command.board.clone(),
                text: command.text.clone(),
                after: command.after,
                timeout_ms: millis(command.timeout),
            };
            relay::<Found>(lab, request)
        }
        LabCommand::Up(_) | LabCommand::List | LabCommand::Supervise => {
            Err("this command cannot be sent to a running lab".into())
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The lab of that name, or all.
fn list(name: Option<&str>) -> Result<Labs, String> {
    let state = |lab: &str| client::get::<LabState>(lab, Request::List);
    let labs = match name {
        Some(name) => vec![state(name)?],
        // One that ends just now is not there any more.
        None => client::labs()?
            .iter()
            .filter_map(|lab| state(lab).ok())
            .collect(),
    };
    Ok(Labs { labs })
}

fn send(lab: &str, command: &Send) -> Result<Answered, String> {
    let broken = |error: std::io::Error| format!("lab {lab} is gone: {error}");
    let mut wire = LabWire::connect(lab, Ask::default())?;
    let bytes = match command.hex {
        true => hexadecimal(&command.text)?,
        false => unescape(&command.text)?.into_bytes(),
    };
    wire.send(command.to, &bytes).map_err(broken)?;
    let answer = wire.receive(command.timeout).map_err(broken)?;
    let (from, bytes) = answer.ok_or_else(|| format!("{} does not answer", command.to))?;
    Ok(Answered {
        from,
        text: bytes.escape_ascii().to_string(),
    })
}

fn capture(lab: &str, command: &Capture) -> Result<Answer, String> {
    let file = command.file.as_deref().map(absolute).transpose()?;
    if command.end {
        return relay::<Captures>(lab, Request::EndCapture { file });
    }
    let request = Request::Capture {
        file: file.ok_or("give the file")?,
        link: command.link.clone(),
    };
    relay::<Done>(lab, request)
}

/// Replaces a name that only the cluster knows, such as a service's, by its address. The lab explains other failures.
fn resolve(lab: &str, who: &str) -> String {
    let from_cluster = || Viewer::of_lab(lab).ok()??.address_of(who);
    let is_unknown = client::ask(lab, Request::Resolve { who: who.into() }).is_err();
    let address = is_unknown.then(from_cluster).flatten();
    address.map_or_else(|| who.into(), |address| address.to_string())
}

fn forward(lab: &str, command: &Forward) -> Result<Answer, String> {
    let listen = command.listen;
    let Some(to) = &command.to else {
        return relay::<Done>(lab, Request::EndForward { listen });
    };
    let to = match to.rsplit_once(':') {
        Some((who, port)) => format!("{}:{port}", resolve(lab, who)),
        None => to.clone(),
    };
    relay::<Forwarded>(lab, Request::Forward { listen, to })
}

/// The bytes that pairs of digits stand for.
fn hexadecimal(text: &str) -> Result<Vec<u8>, String> {
    let digits = text.replace([':', ' '], "");
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).map_err(|_| {
        format!("`{text}` is not bytes of two hexadecimal digits each: ff:ff:00 or ffff00")
    })
}

/// Replaces what stands for keys that are hard to type.
fn unescape(text: &str) -> Result<String, String> {
    let mut keys = String::new();
    let mut rest = text.chars();
    while let Some(letter) = rest.next() {
        if letter != '\\' {
            keys.push(letter);
            continue;
        }
        keys.push(match rest.next() {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('\\') => '\\',
            Some('x') => {
                let digits: String = rest.by_ref().take(2).collect();
                let code = u8::from_str_radix(&digits, 16).ok();
                let code = code.filter(|code| {
                    code.is_ascii() && digits.len() == 2 && !digits.starts_with('+')
                });
                char::from(code.ok_or_else(|| {
                    format!("`\\x{digits}` is not a valid escape: use \\x00 to \\x7f")
                })?)
            }
            other => {
                return Err(format!(
                    "`\\{}` is not a valid escape: use \\n, \\r, \\t, \\\\ or \\xNN",
                    other.map_or(String::new(), String::from)
                ));
            }
        });
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_are_written_in_digits() {
        assert_eq!(hexadecimal("ff:80 00Ab").unwrap(), [0xff, 0x80, 0, 0xab]);
        for wrong in ["f", "ff8", "+1", "0x10", "é"] {
            assert!(hexadecimal(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn keys_are_typed_as_in_c() {
        assert_eq!(unescape(r"ls\r\x1d2\\").unwrap(), "ls\r\x1d2\\");
        for wrong in [r"\", r"\q", r"\x8", r"\x80", r"\x+1"] {
            assert!(unescape(wrong).is_err(), "{wrong}");
        }
    }
}
