//! The waiting options of a command whose work this process does itself, so that it cannot return early.

#[derive(clap::Args, Default)]
pub struct AlwaysWaits {
    /// Wait until it is done. This is the default and the only choice, because this program does the work itself.
    #[arg(long)]
    wait: bool,
    #[arg(long, hide = true, value_parser = refuse_no_wait)]
    no_wait: bool,
}

fn refuse_no_wait(is_set: &str) -> Result<bool, &'static str> {
    match is_set {
        "false" => Ok(false),
        _ => Err(
            "this program does the work itself, so it cannot return early; run it in the \
             background instead",
        ),
    }
}
