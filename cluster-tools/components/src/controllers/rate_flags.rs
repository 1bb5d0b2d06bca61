//! The flags that limit the rate of requests to the API server.

use anyhow::{Result, ensure};
use controller_runtime::api::rate::RequestRate;
use controllers::Options;

use super::scheduler_flags::take_connection_flags;
use crate::flags::{Flag, GivenFlags, supported};

/// The values for a flag that is missing beside the other. *Source*: Kubernetes' defaults.
const CONTROLLER_RATE: RequestRate = RequestRate { qps: 20.0, burst: 30 };
const SCHEDULER_RATE: RequestRate = RequestRate { qps: 50.0, burst: 100 };

pub(crate) const RATE_FLAGS: &[Flag] = &[
    supported(
        "kube-api-qps",
        "the requests per second of each controller and of the scheduler (no limit)",
    ),
    supported(
        "kube-api-burst",
        "the requests that may exceed that rate at once (30; 100 for the scheduler)",
    ),
];

/// Reads the rates into `options`. The scheduler's `clientConnection` overrides the flags.
pub(super) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    let (rates, others): (Vec<_>, Vec<_>) = take_connection_flags(&mut options.scheduler)?
        .into_iter()
        .partition(|arg| RATE_FLAGS.iter().any(|it| arg.starts_with(&format!("--{}=", it.name))));
    if !others.is_empty() {
        let warning = "--scheduler-config: only qps and burst of clientConnection take effect";
        given.warnings.push(warning.to_owned());
    }
    let of_file = GivenFlags::read(&rates, &[RATE_FLAGS])?;
    options.rate = read_rate(given, CONTROLLER_RATE)?;
    options.scheduler_rate =
        read_rate(if rates.is_empty() { given } else { &of_file }, SCHEDULER_RATE)?;
    Ok(())
}

/// Compat: 0 counts as not given, and a negative rate turns the limit off.
fn read_rate(given: &GivenFlags, default: RequestRate) -> Result<Option<RequestRate>> {
    let qps = given.parsed::<f64>("kube-api-qps")?.filter(|qps| *qps != 0.0);
    ensure!(qps.is_none_or(f64::is_finite), "--kube-api-qps must be a finite number");
    if qps.is_some_and(f64::is_sign_negative) {
        return Ok(None);
    }
    let burst = given.parsed::<u32>("kube-api-burst")?.filter(|burst| *burst != 0);
    let rate =
        RequestRate { qps: qps.unwrap_or(default.qps), burst: burst.unwrap_or(default.burst) };
    Ok((qps.is_some() || burst.is_some()).then_some(rate))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_rates(line: &str, connection: &str) -> Result<[Option<(f64, u32)>; 2]> {
        let head = "apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration";
        let file = format!("{{{head}, clientConnection: {{{connection}}}}}");
        let mut options =
            Options { scheduler: scheduler::SchedulerConfig::parse(&file)?, ..Options::default() };
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        read(&mut GivenFlags::read(&args, &[RATE_FLAGS])?, &mut options)?;
        Ok([options.rate, options.scheduler_rate].map(|rate| rate.map(|it| (it.qps, it.burst))))
    }

    #[test]
    fn requests_are_limited_only_by_a_flag_or_by_the_file_of_the_scheduler() {
        for (line, connection, rates) in [
            ("", "qps: 0", [None, None]),
            ("--kube-api-qps=0.5", "", [Some((0.5, 30)), Some((0.5, 100))]),
            ("--kube-api-burst=7", "qps: -1", [Some((20.0, 7)), None]),
            ("", "qps: 9, burst: 8, kubeconfig: a", [None, Some((9.0, 8))]),
        ] {
            assert_eq!(read_rates(line, connection).expect(line), rates);
        }
        for line in ["--kube-api-qps=NaN", "--kube-api-qps=x", "--kube-api-burst=-1"] {
            assert!(read_rates(line, "").is_err(), "{line}");
        }
    }
}
