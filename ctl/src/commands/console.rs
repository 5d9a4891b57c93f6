//! `hearth guest console`.

use std::io::{Write as _, stdout};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use hearth_client::clock::Deadline;
use hearth_client::guests::console::{self, Console};
use hearth_client::{Client, Code, Result, WithCode as _};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::EXIT_CODES;
use hearth_common::terminal::{Escape, EscapeKey, Raw, type_keys};

use super::{Output, Target};

/// How long queued input gets to reach the guest when the operator leaves.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

const ABOUT: &str = "\
Every key goes to the guest, as fast as it reads, including Ctrl-C and Tab. Ctrl-\\ x leaves; --escape chooses \
another key.
The console follows the guest when it migrates or fails over.
With --json or --once, the output that the board has kept is printed, and nothing is typed.";

/// Attach to a guest's serial console.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Print the output that the board has kept, and exit.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    escape: Escape,
    #[command(flatten)]
    target: Target,
}

/// Prints a guest's output, or attaches this terminal to its console.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let (mut client, name) = (arguments.target.connect()?, &arguments.guest);
    if json || arguments.once {
        return Ok(Output::of(&console::read(&mut client, name)?));
    }
    let mut console = Console::open(&mut client, name)?;
    let interrupt = Interrupt::catch_all().code(Code::Failed)?;
    let _raw = Raw::console_of(name, arguments.escape.key);
    relay(&mut client, &mut console, &interrupt, arguments.escape.key)?;
    let unsent = match console.pending_input() {
        0 => String::new(),
        bytes => format!("; it had not taken the last {bytes} bytes of input"),
    };
    Ok(Output::message(format!(
        "\nleft the console of {name}{unsent}"
    )))
}

/// Copies keys to the guest and its output to the terminal, until the operator leaves.
fn relay(
    client: &mut Client,
    console: &mut Console,
    interrupt: &Interrupt,
    escape: EscapeKey,
) -> Result<()> {
    // One sender stays here, so that `recv_timeout` still waits after the end of the input.
    let (sender, typed) = sync_channel(1);
    keyboard(sender.clone(), escape);
    let mut leaving: Option<Deadline> = None;
    while !interrupt.wait(Duration::ZERO) {
        let is_flushed = |it: &Deadline| console.pending_input() == 0 || it.has_passed();
        if leaving.as_ref().is_some_and(is_flushed) {
            break;
        }
        if console.is_input_full() {
            interrupt.wait(console.poll_delay());
        } else {
            match typed.recv_timeout(console.poll_delay()) {
                Ok(Typed::Keys(keys)) => console.push(&keys),
                Ok(Typed::Left) => leaving = Some(client.deadline(FLUSH_TIMEOUT)),
                Err(_) => {}
            }
        }
        let update = console.poll(client)?;
        for notice in update.notices {
            eprint!("\r\n[{notice}]\r\n");
        }
        let mut out = stdout();
        let written = out.write_all(&update.output).and_then(|()| out.flush());
        if written.is_err() {
            break;
        }
    }
    Ok(())
}

/// What comes from the keyboard.
enum Typed {
    Keys(Vec<u8>),
    /// The operator leaves.
    Left,
}

/// Starts a thread that reads the keyboard.
fn keyboard(to: SyncSender<Typed>, escape: EscapeKey) {
    std::thread::spawn(move || {
        if type_keys(escape, |keys| to.send(Typed::Keys(keys)).is_ok()) {
            // The receiver may have ended already.
            let _ = to.send(Typed::Left);
        }
    });
}
