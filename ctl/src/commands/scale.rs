//! `hearth scale`.

use cluster_proto::limits::WEIGHT_MAX;
use hearth_client::scheduling::scale::{self, AutoCap, ScaleRequest, Scaled};
use hearth_client::{Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, execute};

const ABOUT: &str = "\
A cap is in percent of one core, so a guest with two vCPUs can have up to 200. It limits the guest over every ten \
milliseconds, even on an idle board. It is also a guarantee: the guest can have that much when all guests on its \
board are busy.
A weight counts when guests want more than there is: a vCPU with weight 300 gets three times as much as one with the \
default of 100.
If its board cannot guarantee the new share, or would break its guarantee to another guest, the guest migrates to a \
board that can. The command waits for that, and sets the share only if the guest arrives; --no-wait sets it at once. \
If no board can, nothing is changed, and each board's reason is shown. A stopped guest gets its share when it \
starts.
With --auto the cap follows the guest's demand within your bounds: up within seconds, and down after five quiet \
minutes. If its board has too little for a minute, the guest migrates. `hearth why` shows which guests limit it, and \
--cpu-cap fixes the cap again.";

/// Change a guest's CPU cap or weight.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The cap in percent of one core, for all its vCPUs together; `none` removes it.
    #[arg(long, value_name = "PERCENT", group = "what", value_parser = cap)]
    cpu_cap: Option<u16>,
    /// The scheduling weight of each of its vCPUs, 1 to 10,000; guests start with 100.
    #[arg(long, value_name = "WEIGHT", group = "what",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(WEIGHT_MAX)))]
    weight: Option<u16>,
    /// Let the cap follow the guest's demand within these bounds, such as 50..200; `none` freezes it.
    #[arg(long, value_name = "LEAST..MOST", group = "what", conflicts_with = "cpu_cap", value_parser = limits)]
    auto: Option<AutoCap>,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

fn limits(text: &str) -> Result<AutoCap, String> {
    let percent = |text: &str| text.trim_end_matches('%').parse().ok();
    match text
        .split_once("..")
        .and_then(|(least, most)| percent(least).zip(percent(most)))
    {
        _ if text == "none" => Ok(AutoCap::Off),
        Some((least @ 1.., most)) if least <= most => Ok(AutoCap::Between { least, most }),
        _ => Err("two numbers of percent, as in 50..200, or `none`".into()),
    }
}

fn cap(text: &str) -> Result<u16, String> {
    match text.trim_end_matches('%').parse() {
        _ if text == "none" => Ok(0),
        Ok(percent @ 1..) => Ok(percent),
        _ => Err("a number of percent, or `none`".into()),
    }
}

/// Changes a guest's share of the cores.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let request = ScaleRequest {
        guest: arguments.guest.clone(),
        cpu_cap: arguments.cpu_cap,
        weight: arguments.weight,
        auto: arguments.auto,
        wait: arguments.wait.resolve(Wait::Unlimited),
    };
    arguments.target.change(|client| {
        let plan = scale::plan_scale(client, &request)?;
        Ok(match execute(client, plan, request.wait)? {
            Scaled::NotMigrated(report) => Output::of(&*report).failed_if(true),
            Scaled::Done(done) => Output::done(&done),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read() {
        let between = |least, most| Ok(AutoCap::Between { least, most });
        assert_eq!(limits("50..200"), between(50, 200));
        assert_eq!(limits("50%..50%"), between(50, 50));
        assert_eq!(limits("none"), Ok(AutoCap::Off));
        for wrong in ["", "50", "0..50", "60..50", "50..", "50...90", "-1..5"] {
            assert!(limits(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn caps_are_read() {
        assert_eq!(cap("none"), Ok(0));
        assert_eq!((cap("150"), cap("30%")), (Ok(150), Ok(30)));
        for wrong in ["0", "", "-1", "many", "70000"] {
            assert!(cap(wrong).is_err(), "{wrong}");
        }
    }
}
